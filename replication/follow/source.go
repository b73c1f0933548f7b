// Package follow lets edge nodes, which have no disk and no vote, follow the log that the voters
// have committed.
//
// A voter is the Source of some edge nodes. It sends them the committed entries of every Raft
// group, with one stream for each group. The edge node's Follower applies them with the same state
// machine as a voter, so both get the same state. The only other state is the edge node's place in
// each log. The edge node itself keeps it, and can continue from there with any other voter. There
// is no queue for a slow edge node, because HTTP/2 holds the sender back.
package follow

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/tidewire/tidewire/internal/mono"
	"github.com/tidewire/tidewire/internal/topology"
	"github.com/tidewire/tidewire/replication/peerpb"
)

const (
	// MaxEdges is how many edge nodes may start to follow one voter. For those that have lost
	// another voter the limit is twice as high: more than half of the voters are alive, and must
	// serve the edge nodes of all.
	MaxEdges = topology.MaxEdges

	// beat is the period in which a voter sends its state to edge nodes.
	beat = 200 * time.Millisecond
	// lookEvery is the period of looking for entries that are not applied to the machine, because
	// Moved does not report them.
	lookEvery = time.Second
	// currentFor is how long a voter may lack an edge node's place, while it has everything that
	// its leader has, before it counts as having another log.
	currentFor = time.Second
	// partBytes is about how many bytes are sent at once. A single entry may be larger.
	partBytes = 256 << 10
)

// ErrGone: an entry is not in the log any more.
var ErrGone = errors.New("the entry is no longer in the log")

// A Log is a voter's log of one group. Any goroutine may call its methods.
type Log interface {
	// Committed returns the index of the last committed entry.
	Committed() uint64
	// Moved returns a channel that is closed when the next entry for the machine has been
	// committed.
	Moved() <-chan struct{}
	// Read returns a committed entry, or ErrGone.
	Read(index uint64) (*peerpb.LogEntry, error)
	// State returns the state machine's state, encoded, and its place in the log.
	State() ([]byte, *peerpb.Place, error)
	// RecordKeys returns what an edge node gets beside the result of State.
	RecordKeys() []byte
	// Current reports whether this node has everything that the group's leader had a moment ago.
	Current() bool
}

// A Source serves the edge nodes that follow one voter.
type Source struct {
	peerpb.UnimplementedFollowServer
	logs  []Log // by group
	admit func(*peerpb.StateRequest) error
	state func() *peerpb.StateReply

	cached Cached
	copies chan struct{} // one slot for each copy in progress

	mu    sync.Mutex
	edges int
}

// NewSource serves the logs of a voter, by group. admit returns why an edge node may not follow the
// voter, for that node's operator. tell returns the state that edge nodes get. cached reads the
// cache of the voter's bridge.
func NewSource(logs []Log, admit func(*peerpb.StateRequest) error, tell func() *peerpb.StateReply, cached Cached) *Source {
	return &Source{logs: logs, admit: admit, state: tell, cached: cached, copies: make(chan struct{}, MaxCopies)}
}

// Edges returns how many edge nodes follow the voter.
func (s *Source) Edges() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.edges
}

// enter counts an edge node. It returns false if MaxEdges is reached. continues means that the edge
// node has followed another voter before, so the limit is twice as high.
func (s *Source) enter(continues bool) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	places := MaxEdges
	if continues {
		places = 2 * MaxEdges
	}
	if s.edges >= places {
		return false
	}
	s.edges++
	return true
}

func (s *Source) leave() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.edges--
}

// State implements peerpb.FollowServer.
func (s *Source) State(r *peerpb.StateRequest, out grpc.ServerStreamingServer[peerpb.StateReply]) error {
	if err := s.admit(r); err != nil {
		return status.Error(codes.FailedPrecondition, err.Error())
	}
	if !s.enter(r.Begun) {
		return status.Errorf(codes.ResourceExhausted, "it serves %d edge nodes already, and accepts no more", s.Edges())
	}
	defer s.leave()
	for {
		if err := out.Send(s.state()); err != nil {
			return err
		}
		if err := mono.Sleep(out.Context(), beat); err != nil {
			return err
		}
	}
}

// Log implements peerpb.FollowServer. The error is OutOfRange if the log does not continue from the
// edge node's place.
func (s *Source) Log(r *peerpb.LogRequest, out grpc.ServerStreamingServer[peerpb.LogPart]) error {
	if uint64(r.Group) >= uint64(len(s.logs)) {
		return status.Errorf(codes.InvalidArgument, "there is no group %d", r.Group)
	}
	err := send(s.logs[r.Group], r.After, out)
	if errors.Is(err, ErrGone) {
		return status.Error(codes.OutOfRange, err.Error())
	}
	return err
}

func send(log Log, after *peerpb.Place, out grpc.ServerStreamingServer[peerpb.LogPart]) error {
	var err error
	if after == nil {
		after, err = sendState(log, out)
	} else if err = find(out.Context(), log, after); err == nil {
		err = out.Send(&peerpb.LogPart{}) // the log continues from there
	}
	if err != nil {
		return err
	}
	for at := after.Index; ; {
		moved := log.Moved() // before Committed, so that no entry is missed
		for end := log.Committed(); at < end; {
			part, err := collect(log, at+1, end)
			if err != nil {
				return err
			}
			if err := out.Send(part); err != nil {
				return err
			}
			at += uint64(len(part.Entries))
		}
		if err := wait(out.Context(), moved); err != nil {
			return err
		}
	}
}

// wait returns when there may be new entries, or with ctx's error.
func wait(ctx context.Context, moved <-chan struct{}) error {
	t := time.NewTimer(lookEvery)
	defer t.Stop()
	select {
	case <-moved:
	case <-t.C:
	case <-ctx.Done():
		return ctx.Err()
	}
	return nil
}

// collect reads entries from the log, at least one.
func collect(log Log, from, to uint64) (*peerpb.LogPart, error) {
	part := &peerpb.LogPart{}
	for bytes := 0; from <= to && bytes < partBytes; from++ {
		e, err := log.Read(from)
		if err != nil {
			return nil, fmt.Errorf("entry %d: %w", from, err)
		}
		part.Entries = append(part.Entries, e)
		bytes += len(e.Data)
	}
	return part, nil
}

// sendState sends a snapshot, and returns the place from which the log continues.
func sendState(log Log, out grpc.ServerStreamingServer[peerpb.LogPart]) (*peerpb.Place, error) {
	state, at, err := log.State()
	if err != nil {
		return nil, err
	}
	for piece := range slices.Chunk(log.RecordKeys(), partBytes) {
		if err := out.Send(&peerpb.LogPart{RecordKeys: piece}); err != nil {
			return nil, err
		}
	}
	for len(state) > partBytes {
		if err := out.Send(&peerpb.LogPart{Snapshot: state[:partBytes]}); err != nil {
			return nil, err
		}
		state = state[partBytes:]
	}
	return at, out.Send(&peerpb.LogPart{Snapshot: state, Complete: at})
}

// find returns nil if the log has the edge node's place, and ErrGone if it will never have it. The
// log may still get there: a leader sends an edge node committed entries before the other voters
// know that they are committed, and may die then. While there is no leader, find waits.
func find(ctx context.Context, log Log, place *peerpb.Place) error {
	var current time.Time
	for log.Committed() < place.Index {
		switch {
		case !log.Current():
			current = time.Time{}
		case current.IsZero():
			current = time.Now()
		case time.Since(current) > currentFor:
			return fmt.Errorf("%w: this edge node is at entry %d, the cluster at %d", ErrGone, place.Index, log.Committed())
		}
		if err := mono.Sleep(ctx, beat/10); err != nil {
			return err
		}
	}
	e, err := log.Read(place.Index)
	if err != nil {
		return err
	}
	if e.Place.Term != place.Term || e.Place.Appended != place.Appended {
		return fmt.Errorf("%w: the voters lost their disks or their power, so entry %d differs between voter and edge node", ErrGone, place.Index)
	}
	return nil
}
