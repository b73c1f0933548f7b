package follow

import (
	"context"
	"errors"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/mono"
	"github.com/tidewire/tidewire/replication/peerpb"
)

// aLog has the entries from first to committed, all of term 1. Each was appended at the time that
// equals its index.
type aLog struct {
	first, committed uint64
	current          bool
}

func (l *aLog) Committed() uint64                     { return l.committed }
func (l *aLog) Moved() <-chan struct{}                { return nil }
func (l *aLog) State() ([]byte, *peerpb.Place, error) { return nil, nil, ErrGone }
func (l *aLog) Current() bool                         { return l.current }

func (l *aLog) Read(index uint64) (*peerpb.LogEntry, error) {
	if index < l.first {
		return nil, ErrGone
	}
	return &peerpb.LogEntry{Place: &peerpb.Place{Index: index, Term: 1, Appended: int64(index)}, Data: make([]byte, partBytes/2)}, nil
}

func (*aLog) RecordKeys() []byte { return nil }

// lateLog commits one more entry at a certain time.
type lateLog struct {
	aLog
	at time.Time
}

func (l *lateLog) Committed() uint64 {
	if time.Now().Before(l.at) {
		return l.committed
	}
	return l.committed + 1
}

// If an edge node is ahead of a voter, the voter refuses it only when it is certain that the edge
// node's entries are from an earlier cluster.
func TestFind(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		place := &peerpb.Place{Index: 10, Term: 1, Appended: 10}
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		if err := find(ctx, &aLog{first: 5, committed: 20}, place); err != nil {
			t.Errorf("it has the entry: %v", err)
		}
		if err := find(ctx, &aLog{first: 11, committed: 20}, place); !errors.Is(err, ErrGone) {
			t.Errorf("it has cut it: %v", err)
		}
		if err := find(ctx, &aLog{first: 5, committed: 20}, &peerpb.Place{Index: 10, Term: 1, Appended: 9}); !errors.Is(err, ErrGone) {
			t.Errorf("it has another one: %v", err)
		}
		begun := time.Now()
		if err := find(ctx, &aLog{committed: 9, current: true}, place); !errors.Is(err, ErrGone) || time.Since(begun) < currentFor {
			t.Errorf("it ends before it, and so does its leader: %v after %v", err, time.Since(begun))
		}
		if err := find(ctx, &lateLog{aLog{committed: 9, current: true}, time.Now().Add(currentFor / 2)}, place); err != nil {
			t.Errorf("it comes to it: %v", err)
		}
		if err := find(ctx, &aLog{committed: 9}, place); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("there is no leader: %v", err)
		}
	})
}

// Entries are sent in parts of limited size. A large entry is sent alone.
func TestCollect(t *testing.T) {
	part, err := collect(&aLog{committed: 9}, 3, 9)
	if err != nil || len(part.Entries) != 2 || part.Entries[0].Place.Index != 3 || part.Entries[1].Place.Index != 4 {
		t.Errorf("%d entries, %v", len(part.GetEntries()), err)
	}
}

// A voter that has no place for new edge nodes still has some for those that have lost their voter.
func TestPlaces(t *testing.T) {
	s := NewSource(nil, nil, nil, nil)
	for range MaxEdges {
		if !s.enter(false) {
			t.Fatal("no place")
		}
	}
	if s.enter(false) {
		t.Error("one more may begin")
	}
	for range MaxEdges {
		if !s.enter(true) {
			t.Fatal("no place for one that has lost its voter")
		}
	}
	if s.enter(true) {
		t.Error("there is no limit")
	}
	s.leave()
	if s.enter(false) || !s.enter(true) {
		t.Error("a place that was left must be given to an edge node that has lost its voter")
	}
}

// If an edge node stood still and has heard nothing from its voter for a while, it can still copy
// the voter's cache.
func TestCopyAfterSilence(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	server := grpc.NewServer()
	peerpb.RegisterFollowServer(server, NewSource(nil, nil, nil, func(context.Context, bridge.TopicPartition, bridge.Position, func(bridge.CachedRun) error) error {
		return nil
	}))
	var serving sync.WaitGroup
	serving.Go(func() { _ = server.Serve(l) })
	defer serving.Wait()
	defer server.Stop()
	conn, err := grpc.NewClient(l.Addr().String(), grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	f := NewFollower(Config{Voters: func() []Voter { return []Voter{{"n1", conn}} }})
	f.source.Store(&source{id: "n1", at: mono.Now() - int64(stateAge)})
	if err := f.Cached(t.Context(), bridge.TopicPartition{}, bridge.Position{}, nil); err != nil {
		t.Error(err)
	}
}

func TestGather(t *testing.T) {
	for _, test := range []struct {
		lacks []string
		want  string
	}{
		{[]string{"", "", ""}, ""},
		{[]string{"a", "a", "a"}, "all groups: a"},
		{[]string{"", "b", ""}, "group 1: b"},
		{[]string{"a", "b", "a"}, "groups 0 2: a; group 1: b"},
	} {
		ok, got := Gather(slices.Clone(test.lacks))
		if s := strings.Join(got, "; "); s != test.want || ok != (s == "") {
			t.Errorf("%q: %v, %q", test.lacks, ok, s)
		}
	}
}

// A voter of 0.12.0 reports no lack while it applies its log.
func TestFollowerIsNotCaughtUpBeforeItsVoterIsCurrent(t *testing.T) {
	f := &Follower{groups: make([]logProgress, 1)}
	f.groups[0].at.Store(&peerpb.Place{Index: 5})
	for _, step := range []struct{ isCurrent, want bool }{{false, false}, {true, true}, {false, true}} {
		state := &peerpb.StateReply{Groups: []*peerpb.GroupState{{Leader: "n1", Applied: 5, Current: step.isCurrent}}}
		f.source.Store(&source{id: "n1", at: mono.Now(), StateReply: state})
		if ok, why := f.CaughtUp(); ok != step.want || f.HasCaughtUp(0) != step.want {
			t.Errorf("%+v: got %v, %v", step, ok, why)
		}
	}
}
