package state

import (
	"slices"
	"time"

	"github.com/tidewire/tidewire/bridge/internal/mapping"
	"github.com/tidewire/tidewire/bridge/internal/state/keyindex"
	"github.com/tidewire/tidewire/bridge/internal/state/rowfile"
)

// A manifest describes the saved indexes and rows of a table. It is in the file, and comes before an index
// that is sent to an edge node. Other releases read it as JSON, so no field may be renamed, here or in
// the types that it contains.
type manifest struct {
	Format int `json:"Format"` // keyindex.Format
	// SchemaKeys and Records are KeysWithSchema and Name of the table's decoding. Another decoding may give
	// other keys, and the file has only the newest record of each key as it was decoded then.
	SchemaKeys   bool   `json:"SchemaKeys"`
	RecordFormat string `json:"Records,omitempty"`
	// Revised is table.isRevised. KnowsRevision means that the writer has looked: see revision.go.
	KnowsRevision bool `json:"KnowsRevision,omitempty"`
	Revised       bool `json:"Revised,omitempty"`
	// SyncedAt is a time up to which the file, or the index that is sent, has all that Kafka had.
	SyncedAt time.Time `json:"Followed"`
	// Age is the time since Followed. An edge node goes by this, because it has another clock.
	Age             time.Duration `json:"Age,omitempty"`
	DeleteRetention time.Duration `json:"Keeps"` // the topic's delete.retention.ms: see table.keeps
	SyncedAtSave    time.Time     `json:"Saved"` // what Followed was when the indexes were saved
	CompactedAt     time.Time     `json:"Swept"` // the file has no row that was replaced before this time
	// HasOffsetGaps means that runs with holes were fetched from Kafka and appended since the indexes were saved.
	HasOffsetGaps  bool `json:"Holes"`
	Mispartitioned bool `json:"Strays"`     // the topic may have a stray
	Partitions     int  `json:"Partitions"` // how many partitions the topic had
	// Bytes is the memory of an index that is sent, so that an edge node without room can say how much it lacks.
	Bytes   int64                    `json:"Bytes,omitempty"`
	Schemas []schemaUse              `json:"Schemas"`
	Indexes map[string]indexManifest `json:"Indexes"` // by their names; nil before the first save
}

// An indexManifest has the fields of an index that are saved beside its keys.
type indexManifest struct {
	SettingsHash uint64               `json:"Settings"`
	Checkpoints  []rowfile.Checkpoint `json:"Places"`
	Resync       resyncPoint          `json:"Doubt"`
	Unmapped     mapping.Tally        `json:"Unlisted,omitzero"`
	Unread       unread               `json:"Unread,omitzero"`
}

// lacksUnread reports whether an earlier release has indexed records without noting those that it could not read.
func (m *manifest) lacksUnread() bool {
	for _, saved := range m.Indexes {
		if !saved.Unread.Known {
			return true
		}
	}
	return false
}

// newManifest describes the table as it is now. snapshotFor adds the indexes and their schemas.
func (g *generation) newManifest() *manifest {
	return &manifest{
		Format:          keyindex.Format,
		SchemaKeys:      g.decoding.KeysWithSchema,
		RecordFormat:    g.decoding.Name,
		KnowsRevision:   g.mayBeRevised(),
		Revised:         g.isRevised(),
		SyncedAt:        *g.syncedAt.Load(),
		DeleteRetention: time.Duration(g.deleteRetention.Load()),
		Partitions:      len(g.partitions),
		Mispartitioned:  g.mispartitioned.Load(),
		Indexes:         make(map[string]indexManifest),
	}
}

// snapshotFor returns the keys as they are now, and adds the places, the doubt and the schemas of the same
// moment to a note. An earlier list of schemas could lack one that these keys have missed.
func (x *index) snapshotFor(m *manifest) *keyindex.Snapshot {
	x.mu.Lock()
	defer x.mu.Unlock()
	m.Indexes[x.name] = indexManifest{
		SettingsHash: x.settingsHashFor(m.Revised),
		Checkpoints:  slices.Clone(x.checkpoints),
		Resync:       x.resync,
		Unmapped:     x.tally.Snapshot(),
		Unread:       x.unread.clone(),
	}
	m.Schemas = x.table.schemas.list()
	return x.keys.Snapshot()
}

// refreshManifest implements storeOwner.
func (t *table) refreshManifest(m *manifest) {
	m.DeleteRetention = time.Duration(t.deleteRetention.Load())
	for _, x := range t.indexes {
		if saved, ok := m.Indexes[x.name]; ok {
			saved.Resync = x.currentResyncPoint()
			m.Indexes[x.name] = saved
		}
	}
}
