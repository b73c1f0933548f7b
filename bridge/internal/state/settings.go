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

// This file detects changes of the settings that shape a state: the mapping, the record format and the projection of
// fields. With other settings, the same positions stand for another state. So if clients may have got their lists under
// other settings, on this node or on another, the resync point is opened.

// settingsHash returns a hash of the settings that determine what clients see of a Kafka topic, or of its mapping m if
// that is not nil. The hash is saved and compared across releases. If it changed for the same settings, an upgrade
// would rebuild every index and make every client resync.
func (s *Service) settingsHash(topic string, m *mapping.Mapping) uint64 {
	h := fnv.New64a()
	name := topic
	if m != nil {
		name = m.Name
		fmt.Fprint(h, m.Fingerprint(), m.Revision())
	}
	fmt.Fprint(h, s.cfg.Encoder.Settings(name))
	d := s.replica.Decoder(topic)
	fmt.Fprint(h, d.ValuesWithSchema, d.KeysWithSchema, d.Name+d.AuthorsMark())
	return h.Sum64()
}

// resyncIfSettingsUnknown opens the resync point of each index for which no manifest says under which settings clients
// got their lists before this node started.
func (g *generation) resyncIfSettingsUnknown() {
	for _, x := range g.indexes {
		// The releases without a disk store could not project fields. So if there is a projection now, the settings
		// have changed.
		presumedSame := g.svc.upgradedWithoutStore && !g.svc.replica.Cuts(x.name)
		if !x.settingsChecked && !presumedSame && g.clusterPredatesNode() {
			x.openResyncPoint()
		}
		x.settingsChecked = true
	}
}

// clusterPredatesNode reports whether the cluster was already consuming the topic before this node started.
func (g *generation) clusterPredatesNode() (older bool) {
	g.partitions[0].View(func(l *ledger.Ledger) { older = l.Epochs().OpenedBefore(g.svc.startedAt) })
	return older
}

// policySetting is the name under which the topic's cleanup.policy is saved among the settings hashes of the indexes.
// No index can have this name.
const policySetting = "/policy"

// saveSettingsHashes writes the settings hashes to a small file outside the disk store, and opens the resync points if
// that file shows that they have changed. The manifest is not enough, because it gets the hashes only when the indexes
// are saved. A node may serve lists under new settings, and be restarted with the old ones before any save.
func (t *table) saveSettingsHashes() {
	hashes := make(map[string]uint64)
	for _, x := range t.indexes {
		hashes[x.name] = x.settingsHash
	}
	t.savedPolicy = cleanupPolicy(t.policy.Load())
	if t.savedPolicy != policyNotReported {
		hashes[policySetting] = uint64(t.savedPolicy)
	}
	// The error is ignored, because the disk store reports a failing disk.
	changed, _ := t.svc.dir.SaveSettings(t.topic, hashes)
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

// compareSettings reports this node's settings to the leader of Raft group 0. It opens the resync point of each index
// for which other nodes have, or have had, different settings.
func (s *Service) compareSettings(ctx context.Context) {
	indexes := make(map[string]*index)
	own := port.StateSettings{Hashes: make(map[string]uint64), Changed: make(map[string]int64)}
	for _, x := range s.allIndexes() {
		indexes[x.name] = x
		own.Hashes[x.name] = x.settingsHash
		x.table.noteExtensions()
		if s.peersLackExtensions.Load() && x.table.hasExtensions.Load() {
			own.Hashes[x.name] += extensionsMark
		}
		// Nodes of one release need not have met the same records, so they do not compare their tables' revisions.
		if s.peersDecodeDifferently.Load() {
			own.Hashes[x.name] += revisionMark(x.table.revision.Load())
		}
		own.Changed[x.name] = x.currentResyncPoint().SettingsChangedAt
	}
	if len(indexes) == 0 {
		return
	}
	for _, sentinel := range sentinels {
		own.Hashes[sentinel] = 1
	}
	others, answered := s.reportSettings(ctx, own)
	if answered {
		s.peersLackExtensions.Store(others.Changed[extensionsSentinel] == 0)
		s.peersDecodeDifferently.Store(others.Changed[decoderSentinel] == 0)
	}
	for _, name := range others.Differ {
		if x := indexes[name]; x != nil {
			x.openResyncPointForSettings()
		}
	}
	for name, changed := range others.Changed {
		x := indexes[name]
		// The saved resync point is not loaded yet, and may already cover this change.
		if x == nil || x.table.loadedAt.Load() == 0 {
			continue
		}
		x.update(func(*keyindex.Index) {
			missed := x.resync.noteSettingsChange(changed, x.table.loadedAt.Load())
			if missed && x.table.serving() != nil { // Clients may have resumed here that should have resynced.
				s.invalidations.addAll(name)
			}
		})
	}
}

// reportSettings sends this node's settings to the settingsTracker on the leader of Raft group 0, and returns the
// comparison. answered is false if the leader cannot be asked now.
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
	ctx, cancel := context.WithTimeout(ctx, watchInterval/2)
	defer cancel()
	answer, err := s.cfg.Peers.CompareSettings(ctx, leader, own)
	return answer, err == nil
}
