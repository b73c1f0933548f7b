package port

import (
	"context"
	"encoding/binary"
	"errors"
	"hash"
)

// A StateQuery selects the newest record of a key, or of each key with a prefix, in one partition.
// A key that has records in several partitions is selected in the one that has its newest.
type StateQuery struct {
	TP     TopicPartition
	Key    []byte
	Prefix bool // all keys that begin with Key; an empty Key selects all
	// Within leaves out the keys beyond it.
	Within KeyRange
	// After is how far the reader has the state: it gets only later changes. Zero: it has nothing.
	After Position
	// Whole is the Head of the first State of a reader that started with nothing and has since read
	// up to After. Such a reader has no key that was deleted before Whole, so only later deletions
	// must be known, not all after After. Without Whole, a slow reader would start again and again.
	Whole Position
	// Most limits the number of keys. With more, State returns ErrTooManyKeys. A key of 256 bytes
	// counts as two, and so on, because a list uses as much memory as its keys.
	Most int
	// Again: the query continues a client's request that StatesServed has counted.
	Again bool
	// Borrow: the reader keeps nothing of the records after emit, so Read may use their memory again.
	Borrow bool

	// Held has the positions of a reader that comes back, by partition. It may have been on any node,
	// and was not told of what has happened to its keys without a record since.
	Held map[int32]Position
	// Cached: the cache has every change after After. If these are enough for the reader, the State is
	// empty and its Head is After.
	Cached bool
	// With is a State of the same keys in another partition. The new one is of the same moment.
	With *State
}

// A State lists the records that a query has found at one moment. Read reads them. Until then it
// needs little memory.
type State struct {
	// Head is the position up to which the state has everything. Later records are in the cache, or
	// in another State after Head.
	Head Position
	// Hidden is not zero if a record up to there was left out because another partition has a newer
	// one of its key.
	Hidden Position
	// Ranks is of the topic's keys from now on. Nil: no key is in several partitions.
	Ranks Ranks
	List  StateList
	// Ask, if not nil, gets the first records from another node. Read does that too, but a reader that
	// asks first does not wait for that node in its turn on a core.
	Ask func(context.Context)
	// Settings is a hash of the settings that decide how the records look, such as their mapping.
	// Zero: the encoder's GoString shows them all.
	Settings uint64

	tp TopicPartition
	// topic is the topic's incarnation, as another topic may have other records at the same
	// positions.
	topic TopicID
	lacks bool
}

// A StateList has the records of a State.
type StateList interface {
	Len() int
	Positions() []Position // of the records, rising
	Read(ctx context.Context, before func(context.Context) error, emit func(Replayed) error) error
	// Undecoded returns the schemas that the records may need and that the node cannot get now.
	Undecoded(ctx context.Context) []SchemaID
	// Shrink frees the memory that the queries of all partitions have used. A later query must then walk again.
	Shrink()
	// PrefetchWith makes the list share its requests for rows with the first list of the same reader. It must be called
	// for all of them before any is read.
	PrefetchWith(first StateList)
}

// A StateReader is State.Read.
type StateReader func(ctx context.Context, before func(context.Context) error, emit func(Replayed) error) error

// NewState returns the state of a partition. at has the positions of its records in ascending
// order, and read reads them.
func NewState(tp TopicPartition, topic TopicID, head Position, at []Position, read StateReader) *State {
	return StateOf(tp, topic, head, fixedList{at, read})
}

// StateOf returns the state of a partition with the records of a list.
func StateOf(tp TopicPartition, topic TopicID, head Position, list StateList) *State {
	return &State{Head: head, List: list, tp: tp, topic: topic}
}

type fixedList struct {
	at   []Position
	read StateReader
}

func (l fixedList) Len() int                           { return len(l.at) }
func (l fixedList) Positions() []Position              { return l.at }
func (fixedList) Undecoded(context.Context) []SchemaID { return nil }
func (fixedList) Shrink()                              {}
func (fixedList) PrefetchWith(StateList)               {}
func (l fixedList) Read(ctx context.Context, before func(context.Context) error, emit func(Replayed) error) error {
	return l.read(ctx, before, emit)
}

// TopicPartition returns the partition whose state this is.
func (s *State) TopicPartition() TopicPartition { return s.tp }

// Len returns how many records there are to read. Deleted keys are among them if After was set.
func (s *State) Len() int { return s.List.Len() }

// Sum adds the positions of the records to a hash. All nodes add the same for the same records.
func (s *State) Sum(h hash.Hash) {
	positions := s.List.Positions()
	b := append(append(make([]byte, 0, len(s.tp.Topic)+32+16*min(len(positions), 257)), s.tp.Topic...), 0)
	b = binary.BigEndian.AppendUint32(b, uint32(s.tp.Partition))
	b = append(b, s.topic[:]...)
	b = binary.BigEndian.AppendUint64(b, uint64(len(positions)))
	for _, at := range positions {
		b = binary.BigEndian.AppendUint64(b, uint64(at.Epoch))
		b = binary.BigEndian.AppendUint64(b, uint64(at.Seqno))
		if len(b) > 4096 {
			h.Write(b)
			b = b[:0]
		}
	}
	h.Write(b)
}

// Read emits the records in the order of their positions, deleted keys as records without a value.
// It reads from Kafka what the node has no copy of, and calls before, which may be nil, before each
// fetch. After each run the reader has the whole state up to the run's At, and after the last one up
// to Head. A record that Kafka has removed since the query is left out, see Lacks. ErrStop ends Read
// without an error. An *UnavailableError means that the reader should query the state again, after
// the last position that it got.
func (s *State) Read(ctx context.Context, before func(context.Context) error, emit func(Replayed) error) error {
	emitted, at := 0, s.List.Positions()
	err := s.List.Read(ctx, before, func(run Replayed) error {
		if emitted += len(run.Records); run.Gap != "" {
			emitted++
		}
		s.lacks = emitted < len(at) && !at[emitted].After(run.At)
		return emit(run)
	})
	if errors.Is(err, ErrStop) {
		return nil
	}
	return err
}

// Lacks reports whether Read has left out a record so far. If its key has a newer one, a query
// after Head finds that.
func (s *State) Lacks() bool { return s.lacks }

// A NoStateError means that this node does not know the newest record of each key of a topic. Only
// a change of the configuration can help.
type NoStateError struct {
	Reason string // for people
}

func (e *NoStateError) Error() string { return "the topic has no state: " + e.Reason }

var (
	// ErrStateForgotten means that the node cannot tell what has changed after StateQuery.After. The
	// reader must start again with the whole state.
	ErrStateForgotten = errors.New("deletions since then are no longer known")
	// ErrTooManyKeys means that the query selects more keys than StateQuery.Most.
	ErrTooManyKeys = errors.New("too many keys")
)

// A Rank says what a record counts for, given the records of its key in other partitions.
type Rank uint8

// The ranks.
const (
	RankAlone Rank = iota // there are none
	RankWins              // a client with state needs it, whatever the partition had before
	RankLoses             // it must not get it
)

// Ranks knows which partition has the newest record of each key of a topic. Any goroutine may call
// it.
type Ranks interface {
	// Contested reports whether any key has records in several partitions. It is cheap.
	Contested() bool
	// Rank returns the rank of a record now. deletes: it has no value.
	Rank(partition int32, key []byte, deletes bool) Rank
	// Cached returns when the cache has every record that has decided a rank so far.
	Cached()
}
