package state

import (
	"slices"
	"time"

	"github.com/tidewire/tidewire/bridge/internal/mapping"
	"github.com/tidewire/tidewire/bridge/internal/state/keyindex"
	"github.com/tidewire/tidewire/bridge/internal/state/rowfile"
)

// A note describes the saved indexes and rows of a table. It is in the file, and comes before an index
// that is sent to an edge node. Other releases read it as JSON, so no field may be renamed, here or in
// the types that it contains.
type note struct {
	Format int `json:"Format"` // keyindex.Format
	// SchemaKeys and Records are KeysWithSchema and Name of the table's decoding. Another decoding may give
	// other keys, and the file has only the newest record of each key as it was decoded then.
	SchemaKeys bool   `json:"SchemaKeys"`
	Records    string `json:"Records,omitempty"`
	// Revised is table.isRevised. KnowsRevision means that the writer has looked: see revision.go.
	KnowsRevision bool `json:"KnowsRevision,omitempty"`
	Revised       bool `json:"Revised,omitempty"`
	// Followed is a time up to which the file, or the index that is sent, has all that Kafka had.
	Followed time.Time `json:"Followed"`
	// Age is the time since Followed. An edge node goes by this, because it has another clock.
	Age   time.Duration `json:"Age,omitempty"`
	Keeps time.Duration `json:"Keeps"` // the topic's delete.retention.ms: see table.keeps
	Saved time.Time     `json:"Saved"` // what Followed was when the indexes were saved
	Swept time.Time     `json:"Swept"` // the file has no row that was replaced before this time
	// Holes means that runs with holes were fetched from Kafka and appended since the indexes were saved.
	Holes      bool `json:"Holes"`
	Strays     bool `json:"Strays"`     // the topic may have a stray
	Partitions int  `json:"Partitions"` // how many partitions the topic had
	// Bytes is the memory of an index that is sent, so that an edge node without room can say how much it lacks.
	Bytes   int64                `json:"Bytes,omitempty"`
	Schemas []schemaUse          `json:"Schemas"`
	Indexes map[string]indexNote `json:"Indexes"` // by their names; nil before the first save
}

// An indexNote has the fields of an index that are saved beside its keys.
type indexNote struct {
	Settings uint64          `json:"Settings"`
	Places   []rowfile.Place `json:"Places"`
	Doubt    doubt           `json:"Doubt"`
	Unlisted mapping.Tally   `json:"Unlisted,omitzero"`
	Unread   unread          `json:"Unread,omitzero"`
}

// lacksUnread reports whether an earlier release has indexed records without noting those that it could not read.
func (n *note) lacksUnread() bool {
	for _, saved := range n.Indexes {
		if !saved.Unread.Known {
			return true
		}
	}
	return false
}

// newNote describes the table as it is now. snapshotFor adds the indexes and their schemas.
func (r *round) newNote() *note {
	return &note{
		Format:        keyindex.Format,
		SchemaKeys:    r.decoding.KeysWithSchema,
		Records:       r.decoding.Name,
		KnowsRevision: r.mayBeRevised(),
		Revised:       r.isRevised(),
		Followed:      *r.followed.Load(),
		Keeps:         time.Duration(r.keeps.Load()),
		Partitions:    len(r.parts),
		Strays:        r.strays.Load(),
		Indexes:       make(map[string]indexNote),
	}
}

// snapshotFor returns the keys as they are now, and adds the places, the doubt and the schemas of the same
// moment to a note. An earlier list of schemas could lack one that these keys have missed.
func (x *index) snapshotFor(n *note) *keyindex.Snapshot {
	x.mu.Lock()
	defer x.mu.Unlock()
	n.Indexes[x.name] = indexNote{
		Settings: x.settingsIf(n.Revised),
		Places:   slices.Clone(x.places),
		Doubt:    x.doubt,
		Unlisted: x.tally.Snapshot(),
		Unread:   x.unread.clone(),
	}
	n.Schemas = x.table.schemas.list()
	return x.keys.Snapshot()
}

// refreshNote implements copyOwner.
func (t *table) refreshNote(n *note) {
	n.Keeps = time.Duration(t.keeps.Load())
	for _, x := range t.indexes {
		if saved, ok := n.Indexes[x.name]; ok {
			saved.Doubt = x.currentDoubt()
			n.Indexes[x.name] = saved
		}
	}
}
