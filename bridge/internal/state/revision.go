package state

import (
	"errors"

	"github.com/tidewire/tidewire/bridge/internal/state/rowfile"
	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/internal/limiter"
)

// This file handles upgrades from release 01220a2f, which decoded some records of a record format wrongly, such as the
// keys of MongoDB. A table is "revised" if it has met a record that is now decoded differently. Compared with that
// release's files, a revised table then has another settings hash. So its indexes are rebuilt from the disk
// store, and its clients resync. Most tables are not revised, and their clients notice nothing of the upgrade.
//
// The flag does not affect the comparison of settings. Nodes need not agree on it, because one of them
// may have started after Kafka's log compaction had removed the record.

// revisionSentinel is a name that no index can have, used as a flag in the comparison of settings. Among the hashes
// that a node reports, it means that the node is newer than release 01220a2f. In the leader's response it means that
// all nodes are. Releases up to 0.10.0 make their clients resync beside a node that leaves it out.
const revisionSentinel = "/revision"

func (t *table) mayHaveRevisedRecords() bool { return t.decoder.Format.Revised != nil }

func (t *table) hasRevisedRecords() bool {
	return t.mayHaveRevisedRecords() && (t.hadRevisedRecords.Load() || t.decoder.Format.Revised())
}

// settingsHashFor returns the index's settings hash, which differs if the table is revised.
func (x *index) settingsHashFor(revised bool) uint64 {
	if revised {
		return x.settingsHash + 1
	}
	return x.settingsHash
}

// checkRevision examines a file that release 01220a2f wrote. It sets Revised in the manifest if a stored row is now
// decoded differently, or if rows are missing so that this cannot be ruled out. The settings hashes of the saved
// indexes then no longer match, so the indexes are rebuilt.
func (g *generation) checkRevision(f *rowfile.File, m *manifest) error {
	if m.KnowsRevision || m.Indexes == nil || !g.mayHaveRevisedRecords() {
		return nil
	}
	if f.Header().Chunks[g.topic] == 0 { // The disk store had an outage, and has no rows to check.
		m.Revised = true
		return nil
	}
	permit := limiter.Permit{Of: g.svc.scanPermits}
	defer permit.Release()
	for _, p := range g.partitions {
		topic := f.Header().Partitions[p.TP.Partition].Topic
		err := f.Scan(p.TP.Partition, 0, func(records []port.Record) error {
			if g.hasRevisedRecords() {
				return port.ErrStop
			}
			g.svc.replica.Schemas().Decode(g.ctx, p.Partition, topic, records)
			return permit.Acquire(g.ctx)
		})
		if errors.Is(err, port.ErrStop) || errors.Is(err, rowfile.ErrRowsMissing) {
			m.Revised = true
			return nil
		}
		if err != nil {
			return err
		}
	}
	m.Revised = g.hasRevisedRecords()
	return nil
}
