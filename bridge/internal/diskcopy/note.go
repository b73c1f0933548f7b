package diskcopy

import (
	"time"

	"github.com/tidewire/tidewire/bridge/internal/doubt"
	"github.com/tidewire/tidewire/bridge/internal/schemaids"
	"github.com/tidewire/tidewire/bridge/internal/state/rowfile"
)

// A Note describes the indexes of a topic. It is in the file, and comes before an index that is sent to
// an edge node.
type Note struct {
	Format     int           // keyindex.Format
	SchemaKeys bool          // with other keys, other records would be the newest
	Records    string        `json:",omitempty"` // how records are read, which decides that too
	Followed   time.Time     // up to then the file has what Kafka had
	Age        time.Duration `json:",omitempty"` // of Followed, for another node: that has another clock
	Keeps      time.Duration // how long Kafka keeps deletions
	Saved      time.Time     // Followed, when the indexes were saved
	Swept      time.Time     // the file has no row that was replaced before
	// Holes: rows were appended since the indexes were saved, and Kafka had compacted them.
	Holes      bool
	Strays     bool
	Partitions int // that the topic had
	Schemas    []schemaids.Use
	Indexes    map[string]IndexNote
}

// An IndexNote describes one saved index.
type IndexNote struct {
	Settings uint64
	Places   []rowfile.Place
	Doubt    doubt.Doubt
}
