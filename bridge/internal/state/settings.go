package state

import (
	"context"
	"fmt"
	"hash/fnv"
	"math"

	"github.com/tidewire/tidewire/bridge/internal/ledger"
	"github.com/tidewire/tidewire/bridge/internal/mapping"
	"github.com/tidewire/tidewire/bridge/internal/state/keyindex"
	"github.com/tidewire/tidewire/bridge/port"
)

// With another mapping, format or list of fields, the same positions stand for another state. This file
// notices that clients may have got their lists with other settings, here or on another node, and
// raises the doubts.

// settingsHash returns a hash of the settings that decide what clients see of a topic in Kafka, or of its
// mapping m if that is not nil. It is saved and compared between releases: if it changes for the same
// settings, an upgrade builds every index again and sends every client its whole state.
func (s *Service) settingsHash(topic string, m *mapping.Mapping) uint64 {
	h := fnv.New64a()
	name := topic
	if m != nil {
		name = m.Name
		fmt.Fprint(h, mapping.Fingerprint(m), mapping.Revision(m))
	}
	if e, ok := s.cfg.Encoder.(interface{ Settings(topic string) string }); ok {
		fmt.Fprint(h, e.Settings(name))
	}
	d := s.replica.Decoding(topic)
	fmt.Fprint(h, d.ValuesWithSchema, d.KeysWithSchema, d.Name)
	return h.Sum64()
}

// resyncIfSettingsUnknown raises the doubt of each index for which no note says with which settings clients
// got their lists before.
func (g *generation) resyncIfSettingsUnknown() {
	for _, x := range g.indexes {
		// The releases that kept no files could not hide fields. So if fields are hidden now, the settings
		// have changed.
		presumedSame := g.svc.upgraded && !g.svc.replica.Cuts(x.name)
		if !x.settingsChecked && !presumedSame && g.clusterIsOlder() {
			x.openResyncPoint()
		}
		x.settingsChecked = true
	}
}

// clusterIsOlder reports whether the cluster read the topic before this node started.
func (g *generation) clusterIsOlder() (older bool) {
	g.partitions[0].View(func(l *ledger.Ledger) { older = l.Epochs().OpenedBefore(g.svc.startedAt) })
	return older
}

// policySetting is the name under which the topic's cleanup.policy is saved among the settings of the
// indexes. No index can have it.
const policySetting = "/policy"

// saveSettings writes the settings to a small file beside the copy, and raises the doubts if that file
// shows a change of them. The note is not enough, because it is written only with the indexes: a node may
// serve lists with other settings, and be restarted with the old ones before it has saved anything.
func (t *table) saveSettings() {
	hashes := make(map[string]uint64)
	for _, x := range t.indexes {
		hashes[x.name] = x.settingsHash
	}
	t.savedPolicy = cleanupPolicy(t.policy.Load())
	if t.savedPolicy != policyNotReported {
		hashes[policySetting] = uint64(t.savedPolicy)
	}
	changed, _ := t.svc.dir.SaveSettings(t.topic, hashes) // the copy reports a disk that fails
	for _, x := range t.indexes {
		x.update(func(*keyindex.Index) { x.resync.noteSettingsChange(changed[x.name], math.MaxInt64) })
	}
}

// CompareSettings implements port.StateService.
func (s *Service) CompareSettings(own port.StateSettings) port.ComparedSettings {
	out := s.tracker.compare(own)
	out.WithState, out.Undecided = s.topicsWithState(own.Untold)
	return out
}

// compareSettings tells the leader of group 0 this node's settings, and raises the doubts of the indexes
// for which other nodes have, or have had, different ones.
func (s *Service) compareSettings(ctx context.Context) {
	indexes := make(map[string]*index)
	own := port.StateSettings{Hashes: make(map[string]uint64), Changed: make(map[string]int64)}
	for _, x := range s.allIndexes() {
		indexes[x.name] = x
		own.Hashes[x.name] = x.settingsHashFor(s.hasOlderPeers.Load() && x.table.isRevised())
		own.Changed[x.name] = x.currentResyncPoint().SettingsChangedAt
	}
	if len(indexes) == 0 {
		return
	}
	own.Hashes[revisionSentinel] = 1
	others, answered := s.reportSettings(ctx, own)
	if answered {
		s.hasOlderPeers.Store(others.Changed[revisionSentinel] == 0)
	}
	for _, name := range others.Differ {
		if x := indexes[name]; x != nil {
			x.openResyncPoint()
		}
	}
	for name, changed := range others.Changed {
		x := indexes[name]
		if x == nil || x.table.loadedAt.Load() == 0 { // its saved doubt is not loaded yet, and may know of this change
			continue
		}
		x.update(func(*keyindex.Index) {
			missed := x.resync.noteSettingsChange(changed, x.table.loadedAt.Load())
			if missed && x.table.serving() != nil { // clients have resumed here that should not have
				s.invalidations.addAll(name)
			}
		})
	}
}

// reportSettings compares settings on the board of the leader of group 0. The answer is empty if the leader
// cannot be asked now.
func (s *Service) reportSettings(ctx context.Context, own port.StateSettings) (answer port.ComparedSettings, answered bool) {
	if !isClosed(s.replica.Wired()) {
		return answer, false
	}
	leader, known := s.cfg.Replicator.Leader(0)
	if !known {
		return answer, false
	}
	if leader == s.cfg.Node {
		return s.CompareSettings(own), true
	}
	if peers, ok := s.cfg.Peers.(port.StatePeers); ok {
		ctx, cancel := context.WithTimeout(ctx, watchInterval/2)
		defer cancel()
		answer, err := peers.CompareSettings(ctx, leader, own) // an older build does not know the call
		return answer, err == nil
	}
	return answer, false
}
