package port

import (
	"context"
	"errors"
	"time"
)

// An edge node has no disk, so it gets the state from the voter that it follows: the index once, and
// records when a client asks for them.

// StatePeers calls other nodes about the state.
type StatePeers interface {
	// Index and Rows ask the voter that this node follows. On a voter they return ErrNoCopy.
	StateCopies
	// CompareSettings calls StateService.CompareSettings of a node.
	CompareSettings(ctx context.Context, node NodeID, own StateSettings) (ComparedSettings, error)
	// EndOffsets calls StateService.EndOffsets of a node. ErrNoCopy may also mean that its build lacks the call.
	EndOffsets(ctx context.Context, node NodeID, topic string) (EndOffsets, error)
}

// StateCopies gives what a voter has of the state of a topic. ErrNoCopy: it will not have it soon.
// After any other error it may.
type StateCopies interface {
	// Index calls emit with the chunks of the index of a topic or mapping, if it was made with these
	// settings.
	Index(ctx context.Context, topic string, settings uint64, emit func(chunk []byte) error) error
	// Rows returns records of a topic in Kafka: what it has for each of the wants, until they have
	// about so many bytes together.
	Rows(ctx context.Context, topic string, wants []RowsWanted, bytes int) ([]RowsFound, error)
}

// StateService answers the calls of StatePeers.
type StateService interface {
	StateCopies
	// CompareSettings compares a node's settings with those of the others. All nodes ask the leader of
	// group 0.
	CompareSettings(own StateSettings) ComparedSettings
	// EndOffsets returns what this node has last polled of a topic with state, or ErrNoCopy. It is for nodes that
	// cannot reach Kafka themselves.
	EndOffsets(topic string) (EndOffsets, error)
}

// StateSettings describes a node's settings of each topic with state.
type StateSettings struct {
	Hashes  map[string]uint64
	Changed map[string]int64 // the last change on any node that it knows of, in unix milliseconds
	Untold  []string         // topics of which Kafka does not tell it whether they are compacted
}

// ComparedSettings is the answer to StateSettings.
type ComparedSettings struct {
	Differ  []string         // topics for which nodes have lately named different hashes
	Changed map[string]int64 // where another node knows of a later change
	// WithState has those of Untold that have a state on the answering node. Undecided: it does not know
	// that of all yet.
	WithState []string
	Undecided bool
}

// ErrNoCopy means that a node cannot give what it was asked of the state.
var ErrNoCopy = errors.New("the node has no copy of this state")

// RowsWanted names records of a partition.
type RowsWanted struct {
	Partition int32
	Head      Position // of the asking node; the offsets are those of the log up to there
	Offsets   []Offset // rising
}

// RowsFound has the records that a node has at the first Looked of the wanted offsets.
type RowsFound struct {
	Looked int
	Rows   []byte // as rowfile.AppendRow writes them; the receiver owns the memory
}

// EndOffsets are the last stable offsets of a topic's partitions, as Kafka gave them to a node Age ago.
type EndOffsets struct {
	Offsets []Offset
	Age     time.Duration
}
