package replica

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"sync"
	"time"

	"github.com/rs/zerolog"

	"github.com/tidewire/tidewire/bridge/internal/ledger"
	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/internal/atomicfile"
)

// saveTimeIndexesEvery is how often the time indexes are written if they have changed.
const saveTimeIndexesEvery = 10 * time.Second

// timeIndexes has the ledger.TimeIndex of each partition, and keeps them in a file, because a failover usually
// follows a restart. Without the file a failover is still correct, but readers get more records twice.
type timeIndexes struct {
	file string // file is empty if the indexes are not saved.
	log  zerolog.Logger
	// saveNow asks for a save before its time.
	saveNow chan struct{}

	mu         sync.Mutex // mu is taken under a partition's lock.
	indexes    map[port.TopicPartition]*ledger.TimeIndex
	hasChanged bool
}

func loadTimeIndexes(file string, log zerolog.Logger) *timeIndexes {
	t := &timeIndexes{file: file, log: log, saveNow: make(chan struct{}, 1), indexes: make(map[port.TopicPartition]*ledger.TimeIndex)}
	if file == "" {
		return t
	}
	var indexes map[port.TopicPartition]*ledger.TimeIndex
	content, err := os.ReadFile(file)
	if err == nil {
		indexes, err = ledger.DecodeTimeIndexes(content)
	}
	switch {
	case err == nil:
		t.indexes = indexes
	case !errors.Is(err, fs.ErrNotExist):
		log.Warn().Err(err).Str("file", file).Msg("cannot read the time index, and starts a new one: after a failover to a mirror, clients may get more records twice")
	}
	return t
}

// add counts records that a ledger has just read, from an offset on.
func (t *timeIndexes) add(tp port.TopicPartition, l *ledger.Ledger, from port.Offset, records []port.Record, now time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.toChange(tp).Add(l, from, records, now)
}

// toChange returns the index of a partition, which the next save then writes. The caller holds mu.
func (t *timeIndexes) toChange(tp port.TopicPartition) *ledger.TimeIndex {
	x := t.indexes[tp]
	if x == nil {
		x = new(ledger.TimeIndex)
		t.indexes[tp] = x
	}
	t.hasChanged = true
	return x
}

// KeepMatches calls ledger.TimeIndex.KeepMatches after a partition has moved.
func (b *Replica) KeepMatches(p *Partition, matches []ledger.Match) {
	p.View(func(l *ledger.Ledger) {
		b.timeIndexes.mu.Lock()
		defer b.timeIndexes.mu.Unlock()
		b.timeIndexes.toChange(p.TP).KeepMatches(l, matches)
	})
	// After a crash the Raft log brings back the other samples, but not these.
	select {
	case b.timeIndexes.saveNow <- struct{}{}:
	default:
	}
}

// TimeIndex returns this node's encoded time index of a partition, or nil.
func (b *Replica) TimeIndex(tp port.TopicPartition) []byte {
	t := b.timeIndexes
	t.mu.Lock()
	defer t.mu.Unlock()
	x := t.indexes[tp]
	if x == nil {
		return nil
	}
	return ledger.EncodeTimeIndexes(map[port.TopicPartition]*ledger.TimeIndex{tp: x})
}

// Samples returns a copy of a partition's ledger, and the samples of the voter that has counted most of its records.
// So it does not matter which voter plans a failover, which one coordinates it, and whether these have a new disk.
func (b *Replica) Samples(ctx context.Context, p *Partition) (l *ledger.Ledger, best []ledger.Sample) {
	var encoded [][]byte
	if b.cfg.Peers != nil {
		encoded = b.cfg.Peers.TimeIndexes(ctx, p.TP)
	}
	p.View(func(current *ledger.Ledger) { l, encoded = current.Clone(), append(encoded, b.TimeIndex(p.TP)) })
	for _, content := range encoded {
		samples := samplesIn(content, p.TP, l)
		if len(best) == 0 || len(samples) > 0 && samples[0].Following >= best[0].Following {
			best = samples
		}
	}
	return l, best
}

// run saves the indexes regularly, and once more when ctx ends.
func (t *timeIndexes) run(ctx context.Context) {
	isFailing := false
	for hasEnded := t.file == ""; !hasEnded; {
		select {
		case <-ctx.Done():
			hasEnded = true
		case <-t.saveNow:
		case <-time.After(saveTimeIndexesEvery):
		}
		err := t.save()
		if err != nil && !isFailing {
			t.log.Warn().Err(err).Msg("cannot save the time index, will try again")
		}
		isFailing = err != nil
	}
}

func (t *timeIndexes) save() error {
	t.mu.Lock()
	if !t.hasChanged {
		t.mu.Unlock()
		return nil
	}
	t.hasChanged = false
	// The indexes are encoded without the lock, because records would wait for it.
	copies := make(map[port.TopicPartition]*ledger.TimeIndex, len(t.indexes))
	for tp, x := range t.indexes {
		copies[tp] = x.Clone()
	}
	t.mu.Unlock()

	err := atomicfile.Write(t.file, ledger.EncodeTimeIndexes(copies))
	if err != nil {
		t.mu.Lock()
		t.hasChanged = true
		t.mu.Unlock()
	}
	return err
}
