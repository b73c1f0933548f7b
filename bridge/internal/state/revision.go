package state

import (
	"errors"

	"github.com/tidewire/tidewire/bridge/internal/state/rowfile"
	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/internal/fairsem"
)

// Release 01220a2f read some records of a format wrongly, such as the keys of MongoDB. A table is revised if
// it has had such a record. Towards that release's files and nodes, it then counts as having other settings.
// So its indexes are built again from the copy, and clients get their whole lists. Most tables are not
// revised, and their clients notice nothing of an upgrade.
//
// Among newer nodes it makes no difference. They need not agree on it: one may have started after
// compaction had removed the record.

// revisionSentinel is a name that no index can have. Among the hashes that a node reports, it says that the node
// is newer than that release. Among the changes in an answer, it says that all nodes are.
const revisionSentinel = "/revision"

func (t *table) mayBeRevised() bool { return t.decoding.Format.Revised != nil }

func (t *table) isRevised() bool {
	return t.mayBeRevised() && (t.wasRevised.Load() || t.decoding.Format.Revised())
}

// settingsHashFor returns the hash of the index's settings, for a table that is revised or not.
func (x *index) settingsHashFor(revised bool) uint64 {
	if revised {
		return x.settingsHash + 1
	}
	return x.settingsHash
}

// checkRevision sets Revised in a note of that release, if the file's rows show it or some are missing.
// The saved indexes then do not match the note.
func (g *generation) checkRevision(f *rowfile.File, m *manifest) error {
	if m.KnowsRevision || m.Indexes == nil || !g.mayBeRevised() {
		return nil
	}
	if f.Header().Chunks[g.topic] == 0 { // the copy had an outage
		m.Revised = true
		return nil
	}
	permit := fairsem.Slot{Of: g.svc.scanPermits}
	defer permit.End()
	for _, p := range g.partitions {
		err := f.Scan(p.TP.Partition, 0, func(records []port.Record) error {
			if g.isRevised() {
				return port.ErrStop
			}
			g.svc.replica.Schemas().Decode(g.ctx, p.Partition, records)
			return permit.Next(g.ctx)
		})
		if errors.Is(err, port.ErrStop) || errors.Is(err, rowfile.ErrRowsMissing) {
			m.Revised = true
			return nil
		}
		if err != nil {
			return err
		}
	}
	m.Revised = g.isRevised()
	return nil
}
