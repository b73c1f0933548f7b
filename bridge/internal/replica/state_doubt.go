package replica

import (
	"context"
	"math"

	"github.com/tidewire/tidewire/bridge/internal/doubt"
	"github.com/tidewire/tidewire/bridge/internal/ledger"
	"github.com/tidewire/tidewire/bridge/internal/state/keyindex"
	"github.com/tidewire/tidewire/bridge/port"
)

// This file keeps the doubts of the indexes: see package doubt.

func (x *index) distrust() { x.change(func(*keyindex.Index) { x.doubt.Raise() }) }

func (x *index) doubted() doubt.Doubt {
	x.mu.Lock()
	defer x.mu.Unlock()
	return x.doubt
}

// settle closes the doubt of an index when its time is over.
func (r *round) settle(x *index) {
	isDue := func() bool { return x.doubt.IsDue() && r.ctx.Err() == nil }
	x.mu.Lock()
	due := isDue()
	x.mu.Unlock()
	if !due {
		return
	}
	heads := make([]port.Position, len(r.parts))
	for i, p := range r.parts {
		x.of(p).View(func(l *ledger.Ledger) {
			if l.Started() {
				heads[i] = l.Head()
			}
		})
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	if isDue() {
		x.doubt.Close(heads)
	}
}

// OnOutdated sets a function that is called when readers of a topic's state may hold something of these
// keys that no record will correct; nil: of any key. They must ask for the state again, with
// StateQuery.Held. Call it before Run.
func (b *Replica) OnOutdated(f func(topic string, keys [][]byte)) { b.states.outdated.Listener = f }

// noteSettings notes the settings on the disk, and doubts clients if the file lacks a change of them.
func (t *table) noteSettings() {
	hashes := make(map[string]uint64)
	for _, x := range t.indexes {
		hashes[x.name] = x.settings
	}
	if t.noted = policy(t.policy.Load()); t.noted != notTold {
		hashes[policySetting] = uint64(t.noted)
	}
	changed, _ := t.b.states.dir.RunsWith(t.topic, hashes) // the copy reports a disk that fails
	for _, x := range t.indexes {
		x.change(func(*keyindex.Index) { x.doubt.Learn(changed[x.name], math.MaxInt64) })
	}
}

// CompareSettings implements port.StateService.
func (b *Replica) CompareSettings(own port.StateSettings) port.ComparedSettings {
	out := b.states.board.Compare(own)
	out.WithState, out.Undecided = b.states.withState(own.Untold)
	return out
}

// compareSettings compares this node's settings with those of the others, if it can now.
func (ix *indexer) compareSettings(ctx context.Context) {
	indexes, own := make(map[string]*index), port.StateSettings{Hashes: make(map[string]uint64), Changed: make(map[string]int64)}
	for _, t := range ix.allTables() {
		for _, x := range t.indexes {
			indexes[x.name], own.Hashes[x.name], own.Changed[x.name] = x, x.settings, x.doubted().Changed
		}
	}
	select {
	case <-ix.b.wired:
	default:
		return
	}
	var others port.ComparedSettings
	leader, known := ix.b.cfg.Replicator.Leader(0)
	switch peers, ok := ix.b.cfg.Peers.(port.StatePeers); {
	case !known || len(indexes) == 0:
	case leader == ix.b.cfg.Node:
		others = ix.b.CompareSettings(own)
	case ok:
		ctx, cancel := context.WithTimeout(ctx, watchEvery/2)
		defer cancel()
		others, _ = peers.CompareSettings(ctx, leader, own) // an older build does not know the call
	}
	for _, name := range others.Differ {
		if x := indexes[name]; x != nil {
			x.distrust()
		}
	}
	for name, changed := range others.Changed {
		if x := indexes[name]; x != nil && x.t.loaded.Load() != 0 {
			x.change(func(*keyindex.Index) {
				if x.doubt.Learn(changed, x.t.loaded.Load()) && x.t.serving() != nil { // it has let clients resume
					ix.outdated.Add(name, nil)
				}
			})
		}
	}
}
