package state

import (
	"cmp"
	"slices"
	"time"

	"github.com/tidewire/tidewire/bridge/internal/mapping"
	"github.com/tidewire/tidewire/bridge/internal/state/keyindex"
	"github.com/tidewire/tidewire/bridge/internal/state/rowfile"
	"github.com/tidewire/tidewire/bridge/port"
)

// A manifest describes the saved indexes and rows of a table. It is stored in the disk store, and is also sent ahead of
// an index that a voter transfers to an edge node. Other releases read it as JSON, so the JSON names must not change,
// here or in the types that it contains.
type manifest struct {
	Format int `json:"Format"` // Format is the keyindex.Format of the saved indexes.
	// SchemaKeys and RecordFormat are KeysWithSchema and Name of the table's replica.Decoding. If they change, the file
	// is unusable: records may then decode to other keys, and the file has kept only the newest record of each old key.
	SchemaKeys   bool   `json:"SchemaKeys"`
	RecordFormat string `json:"Records,omitempty"`
	// KnowsRevision means that the writer has checked for revised records, and Revised that it has found some. See
	// revision.go.
	KnowsRevision bool `json:"KnowsRevision,omitempty"`
	Revised       bool `json:"Revised,omitempty"`
	// KnowsExtensions means that the writer gives clients the Protobuf extensions of values. See extensions.go.
	KnowsExtensions bool `json:"KnowsExtensions,omitempty"`
	// HasExtensions means that the saved settings hashes have extensionsMark. It is never set for an edge node.
	HasExtensions bool `json:"HasExtensions,omitempty"`
	// WriterRevision is the writer's port.CurrentRevision, and Revision that of the table: see decoder_revision.go.
	WriterRevision port.Revision `json:"WriterRevision,omitempty"`
	Revision       port.Revision `json:"Revision,omitempty"`
	// TracksSkipped means that the indexes were built by a release that sets Skipped. See skipped.go.
	TracksSkipped bool          `json:"TracksSkipped,omitempty"`
	Skipped       *skippedBatch `json:"Skipped,omitempty"`
	// SyncedAt is a time at which the file, or the transferred index, had all records that Kafka had.
	SyncedAt time.Time `json:"Followed"`
	// Age is the time since SyncedAt. An edge node uses this instead, because its clock may differ from the voter's.
	Age time.Duration `json:"Age,omitempty"`
	// DeleteRetention is the topic's delete.retention.ms: see table.deleteRetention.
	DeleteRetention time.Duration `json:"Keeps"`
	SyncedAtSave    time.Time     `json:"Saved"` // SyncedAtSave is the value that SyncedAt had when the indexes were saved.
	CompactedAt     time.Time     `json:"Swept"` // Compaction has removed every row that became obsolete before CompactedAt.
	// HasOffsetGaps means that batches with offset gaps were fetched from Kafka and appended since the indexes were
	// saved.
	HasOffsetGaps  bool `json:"Holes"`
	Mispartitioned bool `json:"Strays"`     // Mispartitioned is table.mispartitioned.
	Partitions     int  `json:"Partitions"` // Partitions is the number of partitions that the topic had.
	// Bytes is the memory of a transferred index, so that an edge node without room for it can report how much it
	// needs.
	Bytes   int64                    `json:"Bytes,omitempty"`
	Schemas []schemaUse              `json:"Schemas"`
	Indexes map[string]indexManifest `json:"Indexes"` // Indexes is keyed by index name. It is nil before the first save.
}

// An indexManifest has the fields of an index that are saved along with its keys.
type indexManifest struct {
	SettingsHash uint64                 `json:"Settings"`
	Checkpoints  []rowfile.Checkpoint   `json:"Places"`
	Resync       resyncPoint            `json:"Doubt"`
	Unmapped     mapping.UnmappedCounts `json:"Unlisted,omitzero"`
	Unreadable   unreadableRecords      `json:"Unread,omitzero"`
}

// lacksUnreadableTracking reports whether an index was built by an earlier release that did not track unreadable
// records.
func (m *manifest) lacksUnreadableTracking() bool {
	for _, saved := range m.Indexes {
		if !saved.Unreadable.Complete {
			return true
		}
	}
	return false
}

// newManifest returns a manifest for the table as it is now. snapshotFor adds the indexes and their schemas.
func (g *generation) newManifest() *manifest {
	m := &manifest{
		Format:          keyindex.Format,
		SchemaKeys:      g.decoder.KeysWithSchema,
		RecordFormat:    g.decoder.Name,
		KnowsExtensions: g.decoder.ShowsExtensions(),
		KnowsRevision:   g.mayHaveRevisedRecords(),
		Revised:         g.hasRevisedRecords(),
		TracksSkipped:   !g.mayLackOldFormats.Load(),
		Skipped:         g.skipped.Load(),
		SyncedAt:        *g.syncedAt.Load(),
		DeleteRetention: time.Duration(g.deleteRetention.Load()),
		Partitions:      len(g.partitions),
		Mispartitioned:  g.mispartitioned.Load(),
		Indexes:         make(map[string]indexManifest),
	}
	m.setRevision(g.updateRevision())
	return m
}

// snapshotFor returns a snapshot of the keys, and adds the index's metadata and the table's schemas to a manifest. It
// takes all of them under one lock, because an earlier list of schemas could lack one that these keys have missed.
func (x *index) snapshotFor(m *manifest) *keyindex.Snapshot {
	x.mu.Lock()
	defer x.mu.Unlock()
	m.Indexes[x.name] = indexManifest{
		SettingsHash: x.settingsHashIn(m),
		Checkpoints:  slices.Clone(x.checkpoints),
		Resync:       x.resync,
		Unmapped:     x.unmappedCounts.Snapshot(),
		Unreadable:   x.unreadable.clone(),
	}
	m.Schemas = x.table.schemas.list()
	return x.keys.Snapshot()
}

// refreshManifest implements storeOwner.
func (t *table) refreshManifest(m *manifest) {
	if t.loadedAt.Load() != 0 { // Until then the rows are not checked.
		m.setRevision(t.revision.Load())
	}
	m.Skipped = cmp.Or(m.Skipped, t.skipped.Load())
	m.DeleteRetention = time.Duration(t.deleteRetention.Load())
	for _, x := range t.indexes {
		if saved, ok := m.Indexes[x.name]; ok {
			saved.Resync = x.currentResyncPoint()
			m.Indexes[x.name] = saved
		}
	}
}
