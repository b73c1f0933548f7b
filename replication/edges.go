package replication

import (
	"encoding/json"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/hashicorp/raft"
	"github.com/rs/zerolog"
	"google.golang.org/grpc"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/limiter"
	"github.com/tidewire/tidewire/replication/follow"
	"github.com/tidewire/tidewire/replication/peerpb"
)

// edges serves the edge nodes that follow this voter. They have a gRPC server of their own, which
// only offers what they need: they can read logs, heads, states, time indexes and sessions, publish for their clients and revoke
// tokens. They have no access to Raft and to changes of the members.
type edges struct {
	n      *Node
	server *grpc.Server
	source *follow.Source
	rarely zerolog.Logger
}

func serveEdges(n *Node) *edges {
	// The handlers read logs, which are closed after the server.
	e := &edges{n: n, server: emptyServer(grpc.WaitForHandlers(true))}
	e.rarely = n.log.Sample(limiter.LogSampler(1, time.Minute))
	logs := make([]follow.Log, len(n.groups))
	for i, g := range n.groups {
		logs[i] = committedLog{g}
	}
	e.source = follow.NewSource(logs, e.admit, e.state, n.cfg.Service.Cached)
	peerpb.RegisterFollowServer(e.server, e.source)
	peerpb.RegisterPeerServer(e.server, &peerServer{n: n})
	peerpb.RegisterRevocationsServer(e.server, &revocationsServer{n: n})
	n.serveState(e.server)
	n.mux.copies = n.cfg.State
	n.serveSessions(e.server)
	n.serveTimeIndexes(e.server)
	n.serveKeyIndex(e.server)
	n.serving.Add(1)
	go func() {
		defer n.serving.Done()
		_ = e.server.Serve(n.mux.edges)
	}()
	return e
}

func (e *edges) stop() { e.server.Stop() }

// Edges returns how many edge nodes follow this node.
func (n *Node) Edges() int { return n.edges.source.Edges() }

// admit returns why an edge node may not follow this node, or nil.
func (e *edges) admit(r *peerpb.StateRequest) error {
	var g greeting
	if len(r.Greeting) > maxGreeting {
		return fmt.Errorf("the greeting of the edge node has %d bytes, at most %d are allowed", len(r.Greeting), maxGreeting)
	}
	if err := json.Unmarshal(r.Greeting, &g); err != nil {
		return fmt.Errorf("the greeting of the edge node: %w", err)
	}
	own := newGreeting(e.n.cfg)
	err := own.checkCompatible(g)
	if err != nil {
		e.rarely.Error().Str("edge", r.Node).Err(err).Msg("refused an edge node")
		return g.checkCompatible(own) // From the edge node's side, because its operator reads the error.
	}
	if id := bridge.NodeID(r.Node); id == e.n.cfg.NodeID || e.n.members.route(id) != nil {
		return fmt.Errorf("%q is the name of a voter: give the edge node a name of its own (TIDEWIRE_NODE_ID)", r.Node)
	}
	if e.n.draining.Load() {
		return errors.New("it is stopping")
	}
	// An edge node that starts gets everything from this voter, so the voter must have caught up.
	// One that continues knows its own place, and an election in one group must not keep it from
	// the records of the others. A node that was removed from the cluster gets no new entries, so
	// it can serve neither.
	if ok, why := e.n.CaughtUp(); !ok && (!r.Begun || !e.n.IsMember()) {
		return fmt.Errorf("it has not caught up: %s", why[0])
	}
	return nil
}

// state returns the state that is sent to edge nodes.
func (e *edges) state() *peerpb.StateReply {
	n := e.n
	r := &peerpb.StateReply{Wire: wireVersion, Leaving: n.draining.Load(), Isolated: n.Isolated()}
	for _, g := range n.groups {
		current := n.UpToDate(g.id) // must be read before applied
		s := g.machineStatus()
		r.Groups = append(r.Groups, &peerpb.GroupState{Leader: string(s.Leader), Applied: s.Applied, Current: current, Lacks: n.missing(g)})
	}
	for _, p := range n.members.all() {
		r.Voters = append(r.Voters, &peerpb.Voter{Id: string(p.ID), Addr: p.Addr, Alive: n.PeerAlive(p.ID)})
	}
	return r
}

// committedLog is the log of a group as edge nodes get it.
type committedLog struct{ *group }

var _ follow.Log = committedLog{}

func (l committedLog) Committed() uint64      { return l.raft.CommitIndex() }
func (l committedLog) Moved() <-chan struct{} { return l.fsm.moved.next() }
func (l committedLog) Current() bool          { return l.node.missing(l.group) == "" }

func (l committedLog) Read(index uint64) (*peerpb.LogEntry, error) {
	var e raft.Log
	if err := l.log.Read(index, &e); err != nil {
		if !l.log.Has(index) {
			return nil, follow.ErrGone
		}
		return nil, err
	}
	out := &peerpb.LogEntry{Place: &peerpb.Place{Index: e.Index, Term: e.Term, Appended: e.AppendedAt.UnixNano()}}
	if e.Type == raft.LogCommand {
		out.Data = e.Data
	}
	return out, nil
}

func (l committedLog) RecordKeys() []byte { return l.fsm.machine.RecordKeys(l.id) }

// State returns the machine's state and the last place in the log for which it is valid. Entries
// that are not applied to the machine may follow the last applied one, so the place may be after
// it. The log may have dropped the last applied entry, but it always keeps its last entry
// (forget.go).
func (l committedLog) State() ([]byte, *peerpb.Place, error) {
	l.fsm.mu.Lock()
	defer l.fsm.mu.Unlock()
	state, err := l.fsm.machine.Snapshot(l.id)
	if err != nil {
		return nil, nil, err
	}
	first, err := l.log.FirstIndex()
	if err != nil {
		return nil, nil, err
	}
	var at *peerpb.Place
	applied := l.fsm.applied.Load()
	for i := max(first, applied); i <= l.Committed(); i++ {
		e, err := l.Read(i)
		if errors.Is(err, follow.ErrGone) {
			break // a snapshot from another voter has replaced the log
		}
		if err != nil {
			return nil, nil, err
		}
		if e.Data != nil && i > applied {
			break
		}
		at = e.Place
	}
	if at == nil {
		return nil, nil, fmt.Errorf("group %d: its log is empty until the next entry", l.id)
	}
	return state, at, nil
}

// A bell wakes all goroutines that wait for an event.
type bell struct {
	mu   sync.Mutex
	rung chan struct{} // nil: nobody waits
}

// next returns a channel that is closed when the bell rings next.
func (b *bell) next() <-chan struct{} {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.rung == nil {
		b.rung = make(chan struct{})
	}
	return b.rung
}

func (b *bell) ring() {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.rung != nil {
		close(b.rung)
		b.rung = nil
	}
}
