package replica

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/tidewire/tidewire/bridge/internal/diskcopy"
	"github.com/tidewire/tidewire/bridge/internal/ledger"
	"github.com/tidewire/tidewire/bridge/internal/state/keyindex"
	"github.com/tidewire/tidewire/bridge/internal/state/rowfile"
	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/internal/fairsem"
	"github.com/tidewire/tidewire/internal/mono"
)

// load gives each index the best that there is without Kafka: what it has from the last round, what
// the file has, or what the voter of an edge node has.
func (r *round) load() error {
	r.copy.Open()
	if r.void.Swap(false) {
		r.startAnew("")
	}
	for _, x := range r.indexes {
		if _, places := x.snapshot(); !r.holds(places) && r.ctx.Err() == nil {
			x.replace(nil, nil)
			x.survivors.Store(nil)
		}
	}
	if err := r.loadFile(); r.ctx.Err() != nil {
		return r.ctx.Err()
	} else if err != nil {
		r.startAnew(err.Error())
	}
	if r.schemaArrived(r.schemas.List()) {
		r.startAnew("records could not be decoded when they were indexed, and now can")
	}
	for _, x := range r.indexes {
		if err := r.loadFromVoter(x); err != nil {
			return err
		}
	}
	for _, x := range r.indexes {
		if !x.informed && (!r.b.states.upgraded || r.b.cfg.cuts(x.name)) && r.clusterIsOlder() { // clients may have got their states with other settings
			x.distrust()
		}
		x.informed = true
	}
	if r.loaded.CompareAndSwap(0, time.Now().UnixMilli()) && r.b.states.dir != nil {
		r.noteSettings()
	}
	if r.stale.Store(r.isStale()); r.followed.Load().IsZero() {
		// Raft's log may have brought records from before a long gap, and nothing says how old they are.
		r.each(func(p *Partition) { p.recent.Clear() })
	}
	for _, x := range r.indexes {
		r.fresh[x] = r.fresh[x] || x.isEmpty()
	}
	return r.ctx.Err()
}

// clusterIsOlder reports whether the cluster read the topic before this node started.
func (r *round) clusterIsOlder() (older bool) {
	r.parts[0].View(func(l *ledger.Ledger) { older = l.Epochs().OpenedBefore(r.b.began) })
	return older
}

func (x *index) isEmpty() bool {
	x.mu.Lock()
	defer x.mu.Unlock()
	return len(x.places) == 0
}

// startAnew empties the indexes and the copy. Clients may hold what these had wrong.
func (r *round) startAnew(why string) {
	if why != "" {
		r.log.Warn().Str("reason", why).Msg("cannot use the saved state of the topic: reading it from Kafka again")
	}
	for _, x := range r.indexes {
		x.replace(nil, nil)
		x.distrust()
	}
	r.lastRun.Store(nil)
	r.followed.Store(new(time.Time))
	r.schemas.Clear()
	r.copy.Empty()
}

// aheadWait is how long a ledger that has caught up may take to reach a place that is ahead of it.
const aheadWait = 5 * time.Second

// holds reports whether the partitions' logs are still the ones that were read up to these places.
func (r *round) holds(places []rowfile.Place) bool {
	if len(places) > len(r.parts) {
		return false
	}
	for i, place := range places {
		if !r.holdsIn(r.parts[i], place) {
			return false
		}
	}
	return true
}

func (r *round) holdsIn(p *Partition, place rowfile.Place) (ok bool) {
	for caughtUp := false; !caughtUp && r.ctx.Err() == nil; {
		caughtUp, _ = r.b.cfg.Replicator.CaughtUp()
		ctx, cancel := context.WithTimeout(r.ctx, aheadWait)
		err := p.Wait(ctx, func(l *ledger.Ledger) bool {
			ok = l.Started() && ledgerHolds(l, place)
			return !l.Started() || !place.At.After(l.Head())
		})
		if cancel(); err == nil {
			break
		}
	}
	return ok
}

func ledgerHolds(l *ledger.Ledger, place rowfile.Place) bool {
	if place.Next == 0 {
		return true
	}
	next, known := l.StateNext(place.At)
	return known && next >= place.Next && (l.Topic() == place.Topic || l.Topic().IsZero() || place.Topic.IsZero())
}

// loadFile gives the indexes what the file has: the saved indexes, then the rows after them. After an
// error neither can be used.
func (r *round) loadFile() error {
	f, n, err := r.copy.Read()
	if f == nil || err != nil {
		return err
	}
	if time.Until(n.Followed) > minKeeps { // the clock was set back, so the file may be of any age
		n.Followed = time.Unix(0, 0)
		if !n.Saved.IsZero() {
			n.Saved = n.Followed
		}
	}
	if n.Indexes != nil && (n.SchemaKeys != r.b.cfg.keysWithSchema(r.topic) || n.Records != r.b.cfg.reading(r.topic)) {
		return errors.New("its keys were decoded in another way")
	}
	for _, x := range r.indexes {
		if saved := n.Indexes[x.name]; x.isEmpty() && n.Indexes != nil && saved.Settings != x.settings {
			r.log.Info().Str("subjects", x.name).Msg("the settings have changed: clients that resume get the whole state")
			x.distrust()
		} else if x.isEmpty() {
			x.change(func(*keyindex.Index) { x.doubt.Merge(saved.Doubt) })
		}
	}
	for partition, part := range f.Head().Parts {
		if partition < 0 || int(partition) >= len(r.parts) || !r.holdsIn(r.parts[partition], part.Place) {
			if r.ctx.Err() == nil {
				r.log.Info().Msg("the topic's log is not the one that was saved: reading it from Kafka again")
				r.copy.Empty()
			}
			return r.ctx.Err()
		}
	}
	for _, x := range r.indexes {
		if !x.isEmpty() {
			continue
		}
		var keys *keyindex.Index
		if f.Head().Chunks[x.name] > 0 && r.matches(x, n) {
			if keys, err = keyindex.Decode(x.mapping != nil, f.Index(x.name)); err != nil {
				return fmt.Errorf("the index of %s: %w", x.name, err)
			}
		}
		if err := r.ctx.Err(); err != nil {
			return err
		}
		x.whole.CompareAndSwap(false, keys != nil)
		r.restore(x, n, keys)
		r.fresh[x] = keys == nil
	}
	if n.Holes && r.isStale() {
		return errors.New("it was not written for longer than delete.retention.ms")
	}
	return r.eachPart(func(ctx context.Context, p *Partition) error {
		part, from := f.Head().Parts[p.TP.Partition], r.next(p)
		if from >= part.Next {
			return nil
		}
		if from < part.Whole && !n.Saved.IsZero() { // the file lacks records: Kafka must give all since then
			r.followed.Store(&n.Saved)
			return nil
		}
		if from == 0 || n.Holes {
			r.holes.Store(p.TP.Partition, true)
		}
		turn := fairsem.Slot{Of: r.b.states.scans}
		defer turn.End()
		if err := turn.Next(ctx); err != nil {
			return err
		}
		run := rowfile.Run{Partition: p.TP.Partition, To: part.Place}
		err := f.Scan(run.Partition, from, func(records []port.Record) error {
			if run.Records = records; len(records) > 0 {
				r.learn(ctx, p, &run, records[len(records)-1].Offset+1)
			}
			return turn.Next(ctx)
		})
		if run.Records = nil; err == nil {
			r.learn(ctx, p, &run, part.Next)
		}
		return err
	})
}

// restore gives an empty index what a note says of it, and its keys unless they are nil.
func (r *round) restore(x *index, n *diskcopy.Note, keys *keyindex.Index) {
	x.change(func(*keyindex.Index) { x.doubt.Merge(n.Indexes[x.name].Doubt) })
	x.informed = x.informed || n.Indexes != nil
	if 0 < n.Keeps && n.Keeps < defaultKeeps { // Kafka may be away, and say it only after the gap was passed
		r.keeps.CompareAndSwap(int64(defaultKeeps), int64(n.Keeps))
	}
	if followed := r.followed.Load(); followed.IsZero() || n.Followed.Before(*followed) {
		r.followed.Store(&n.Followed)
	}
	if keys != nil {
		x.replace(keys, n.Indexes[x.name].Places)
		r.strays.CompareAndSwap(false, n.Strays || n.Partitions < len(r.parts))
		r.schemas.Merge(n.Schemas)
	}
}

// matches reports whether the index that a note describes can be used.
func (r *round) matches(x *index, n *diskcopy.Note) bool {
	saved := n.Indexes[x.name]
	return n.Format == keyindex.Format && saved.Settings == x.settings && r.holds(saved.Places)
}

// voterWait is how long an edge node waits for a voter that does not answer, before it reads from Kafka.
// It waits longer for one that says that it is still building the index, and while it has no Kafka itself.
const voterWait = time.Minute

// loadFromVoter gives an empty index of an edge node what the voter has.
func (r *round) loadFromVoter(x *index) error {
	peers, ok := r.b.cfg.Peers.(port.StatePeers)
	var broken time.Time // when the first transfer has failed
	for heard, blind := time.Now(), false; ok && x.isEmpty(); {
		var n *diskcopy.Note
		var bytes int64
		keys, err := keyindex.Decode(x.mapping != nil, func(emit func([]byte) error) error {
			ctx, cancel := context.WithCancel(r.ctx)
			defer cancel()
			silent := time.AfterFunc(voterWait, cancel)
			defer silent.Stop()
			return peers.Index(ctx, x.name, x.settings, func(chunk []byte) error {
				heard, bytes = time.Now(), bytes+int64(len(chunk))
				switch silent.Reset(voterWait); {
				case len(chunk) == 0: // it is still building
					return nil
				case n == nil:
					n = new(diskcopy.Note)
					return r.readNote(chunk, n)
				case bytes > r.b.cfg.Cache.Stats().Budget: // to take the rest could end the node
					r.b.states.refuse(x, bytes)
					return context.Canceled
				case n.Format != keyindex.Format:
					return fmt.Errorf("%w: it runs a release whose indexes have another format", port.ErrNoCopy)
				}
				return emit(chunk)
			})
		})
		if r.ctx.Err() != nil {
			return r.ctx.Err()
		}
		if err == nil && r.matches(x, n) {
			r.restore(x, n, keys)
			break
		}
		if err == nil {
			err = errors.New("its index is not of the log that this node has")
		}
		if n != nil && broken.IsZero() {
			broken = time.Now()
		}
		if time.Since(heard) >= voterWait {
			was := blind // when Kafka is back, the voter needs a moment
			if blind = !r.hasKafka(); blind || was {
				heard = time.Now()
			}
		}
		if errors.Is(err, port.ErrNoCopy) || time.Since(heard) >= voterWait || n != nil && time.Since(broken) >= voterWait {
			if err != port.ErrNoCopy { // which a voter says of itself
				r.log.Info().Err(err).Str("subjects", x.name).Msg("the voter does not give its index: reading the topic from Kafka")
			}
			break
		}
		if err := mono.Sleep(r.ctx, policyRetry); err != nil {
			return err
		}
	}
	return nil
}

// readNote reads the note with which a voter's index begins.
func (r *round) readNote(text []byte, n *diskcopy.Note) error {
	if err := json.Unmarshal(text, n); err != nil {
		return err
	}
	if n.Followed = time.Now().Add(-n.Age); r.schemaArrived(n.Schemas) {
		return errors.New("its index lacks records whose schema is known now")
	}
	return nil
}

// note describes the table now, but for the indexes.
func (r *round) note() *diskcopy.Note {
	t := r.table
	return &diskcopy.Note{
		Format: keyindex.Format, SchemaKeys: t.b.cfg.keysWithSchema(t.topic), Records: t.b.cfg.reading(t.topic), Followed: *t.followed.Load(),
		Keeps: time.Duration(t.keeps.Load()), Partitions: len(r.parts), Strays: t.strays.Load(), Schemas: t.schemas.List(), Indexes: make(map[string]diskcopy.IndexNote),
	}
}

// Refresh implements diskcopy.Owner.
func (t *table) Refresh(n *diskcopy.Note) {
	n.Keeps = time.Duration(t.keeps.Load())
	for _, x := range t.indexes {
		if saved, ok := n.Indexes[x.name]; ok {
			saved.Doubt = x.doubted()
			n.Indexes[x.name] = saved
		}
	}
}

// saved returns an index as it is now, and adds it to a note.
func (x *index) saved(n *diskcopy.Note) *keyindex.Snapshot {
	x.mu.Lock()
	defer x.mu.Unlock()
	n.Indexes[x.name] = diskcopy.IndexNote{Settings: x.settings, Places: slices.Clone(x.places), Doubt: x.doubt}
	return x.keys.Snapshot()
}
