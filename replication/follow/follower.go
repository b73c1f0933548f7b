package follow

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/status"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/limiter"
	"github.com/tidewire/tidewire/internal/mono"
	"github.com/tidewire/tidewire/replication/peerpb"
)

const (
	// silence is how long a voter may send nothing before another one is followed. It is counted in
	// steps. If this process itself stood still, that counts as one step, however long it was.
	silence      = 800 * time.Millisecond
	silenceSteps = 4
	// isolatedAfter is how long a voter may be isolated before another one is followed. Elections
	// take less. If the next voter is isolated too, it gets twice the time, and so on, up to
	// maxIsolatedAfter.
	isolatedAfter    = time.Second
	maxIsolatedAfter = time.Minute
	// minFollowed is how long a voter must have been followed for the next one to be tried at once.
	// Otherwise there is a pause of retry.
	minFollowed = time.Second
	retry       = 50 * time.Millisecond
	// logEvery is how often it is logged that a voter cannot be followed.
	logEvery = time.Minute
	// placeLostAfter is how long voters must say that their logs do not continue from this node's
	// place before it is believed. One voter alone may be wrong, because each cuts its log at its
	// own time.
	placeLostAfter = 3 * time.Second
	// maxState is the largest snapshot of a group, in bytes.
	maxState = 128 << 20
)

// ErrPlaceLost ends a Follower: no voter's log continues from its place. It was disconnected for
// too long, all voters have lost their disks, or a loss of power has taken its last entries from them.
// The caller must start again with an empty state machine.
var ErrPlaceLost = errors.New("no voter has this edge node's last log entry: the edge node must restart with an empty state")

var (
	errSilent   = errors.New("it does not answer")
	errLeaving  = errors.New("it is stopping")
	errIsolated = errors.New("it is partitioned from the other voters")
)

// A Voter is a voter that an edge node may follow.
type Voter struct {
	ID   bridge.NodeID
	Conn *grpc.ClientConn
}

// Config of a Follower.
type Config struct {
	Groups  int
	Wire    int // the version that this build speaks
	Machine bridge.StateMachine
	// Greeting is what this node says about itself, as JSON, and Node is its name.
	Greeting []byte
	Node     bridge.NodeID
	// Voters returns the known voters.
	Voters func() []Voter
	// OnState is called with each state that the followed voter sends.
	OnState func(*peerpb.StateReply)
	// Admit returns an error if this node must not follow a voter that has accepted it, and speaks that wire version.
	Admit func(ctx context.Context, voter bridge.NodeID, wire int) error
	Log   zerolog.Logger
}

// A Follower makes a state machine follow one voter. If that voter is down or unreachable, it
// follows another one. Run may be called once. Any goroutine may call the other methods.
type Follower struct {
	cfg           Config
	groups        []logProgress
	source        atomic.Pointer[source]
	wanted        atomic.Pointer[bridge.NodeID] // the voter to try next; nil: the next in turn
	received      atomic.Bool                   // since the last step of silence
	turn          int                           // only Run uses it
	isolatedLimit time.Duration                 // how long an isolated voter is followed; only receiveStates uses it

	mu       sync.Mutex
	refused  map[bridge.NodeID]refusal
	followed bridge.NodeID // the voter that was last logged
}

// refusal is why a voter could not be followed the last time.
type refusal struct {
	why string
	log *limiter.LogThrottle
}

// logProgress is how far this node has followed a group's log. Only the group's goroutine changes
// it.
type logProgress struct {
	at   atomic.Pointer[peerpb.Place] // nil: there is none yet
	lost time.Time                    // when a voter first reported that its log lacks this entry
	// hasCaughtUp means that the group has been up to date at some time since the start.
	hasCaughtUp atomic.Bool
}

// source is the voter that was followed last, and the last state that it sent.
type source struct {
	id       bridge.NodeID
	at       int64                   // when the state arrived, by mono.Now
	followed context.Context         // ends when it is given up
	leave    context.CancelCauseFunc // ends followed
	*peerpb.StateReply
}

// NewFollower returns a Follower for Run.
func NewFollower(cfg Config) *Follower {
	return &Follower{cfg: cfg, groups: make([]logProgress, cfg.Groups), turn: rand.IntN(1 << 16), isolatedLimit: isolatedAfter, refused: map[bridge.NodeID]refusal{}}
}

// Run follows voters until ctx ends, and then returns nil. Or it returns ErrPlaceLost.
func (f *Follower) Run(ctx context.Context) error {
	for ctx.Err() == nil {
		if v, ok := f.next(); ok {
			started := time.Now()
			err := f.follow(ctx, v)
			if ctx.Err() != nil {
				break
			}
			if errors.Is(err, ErrPlaceLost) {
				return err
			}
			lasted := time.Since(started) > minFollowed
			f.setRefused(v.ID, err, lasted)
			if lasted {
				continue // at once with another one
			}
		}
		_ = mono.Sleep(ctx, retry)
	}
	return nil
}

// next returns the next voter. It prefers those to which there is a connection.
func (f *Follower) next() (Voter, bool) {
	all := f.cfg.Voters()
	if len(all) == 0 {
		return Voter{}, false
	}
	if id := f.wanted.Swap(nil); id != nil {
		if i := slices.IndexFunc(all, func(v Voter) bool { return v.ID == *id }); i >= 0 {
			f.turn = i
			return all[i], true
		}
	}
	f.turn++
	found := f.turn
	for i := len(all) - 1; i >= 0; i-- {
		if c := all[(f.turn+i)%len(all)].Conn; c.GetState() == connectivity.Ready {
			found = f.turn + i
		} else {
			c.Connect()
		}
	}
	f.turn = found
	return all[found%len(all)], true
}

// setRefused stores why a voter is not followed. It logs the reason only sometimes, because the
// attempts are repeated.
func (f *Follower) setRefused(id bridge.NodeID, err error, lasted bool) {
	why := err.Error()
	if s, ok := status.FromError(err); ok {
		why = s.Message()
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	throttle := f.refused[id].log
	if throttle == nil || lasted {
		throttle = new(limiter.LogThrottle)
	}
	if throttle.Allow(logEvery) {
		f.cfg.Log.Warn().Str("voter", string(id)).Str("why", why).Msg("cannot follow a voter")
	}
	f.refused[id] = refusal{why, throttle}
}

// follow follows one voter for as long as possible, and returns why it stopped.
func (f *Follower) follow(ctx context.Context, v Voter) error {
	ctx, cancel := context.WithCancelCause(ctx)
	var streams sync.WaitGroup
	defer streams.Wait()
	defer cancel(nil)
	streams.Go(func() { cancel(f.receiveStates(ctx, cancel, v, &streams)) })

	t := time.NewTicker(silence / silenceSteps)
	defer t.Stop()
	for missed := 0; missed < silenceSteps; {
		select {
		case <-t.C:
			if missed++; f.received.Swap(false) {
				missed = 0
			}
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	return errSilent
}

// receiveStates receives the voter's states. After the first one, which means that the voter
// accepts this node, it starts to follow the logs of all groups.
func (f *Follower) receiveStates(ctx context.Context, cancel context.CancelCauseFunc, v Voter, streams *sync.WaitGroup) error {
	client := peerpb.NewFollowClient(v.Conn)
	states, err := client.State(ctx, &peerpb.StateRequest{Node: string(f.cfg.Node), Greeting: f.cfg.Greeting, Begun: f.hasPlaces()})
	if err != nil {
		return err
	}
	var isolated time.Time
	for first := true; ; first = false {
		s, err := states.Recv()
		if err != nil {
			return err
		}
		if first {
			if err := f.cfg.Admit(ctx, v.ID, int(s.Wire)); err != nil {
				return err
			}
		}
		if len(s.Groups) != len(f.groups) {
			return fmt.Errorf("it reports %d groups, not %d", len(s.Groups), len(f.groups))
		}
		f.received.Store(true)
		f.source.Store(&source{v.ID, mono.Now(), ctx, cancel, s})
		f.cfg.OnState(s)
		if first {
			for g := range f.groups {
				streams.Go(func() { cancel(f.log(ctx, client, v.ID, g, int(s.Wire))) })
			}
		}
		switch {
		case s.Leaving:
			return errLeaving
		case s.Isolated == "":
			isolated, f.isolatedLimit = time.Time{}, isolatedAfter
		case isolated.IsZero():
			isolated = time.Now()
		case time.Since(isolated) > f.isolatedLimit:
			f.isolatedLimit = min(2*f.isolatedLimit, maxIsolatedAfter)
			return fmt.Errorf("%w: %s", errIsolated, s.Isolated)
		}
	}
}

// logFollowed logs that this node follows a voter. It is called only once the voter has answered a
// request for a Raft log, because a voter whose log differs from ours accepts the connection too.
func (f *Follower) logFollowed(with bridge.NodeID) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.followed != with {
		f.followed = with
		f.cfg.Log.Info().Str("voter", string(with)).Msg("following a voter")
	}
}

// log follows the log of one group.
func (f *Follower) log(ctx context.Context, client peerpb.FollowClient, from bridge.NodeID, g int, wire int) error {
	p, group := &f.groups[g], bridge.GroupID(g)
	parts, err := client.Log(ctx, &peerpb.LogRequest{Group: uint32(g), After: p.at.Load()})
	if err != nil {
		return err
	}
	var state, keys []byte
	for first := true; ; first = false {
		part, err := parts.Recv()
		if status.Code(err) == codes.OutOfRange {
			if p.lost.IsZero() {
				p.lost = time.Now()
			}
			if time.Since(p.lost) > placeLostAfter {
				return fmt.Errorf("%w: group %d: %s", ErrPlaceLost, g, status.Convert(err).Message())
			}
		}
		if err != nil {
			return err
		}
		f.received.Store(true)
		p.lost = time.Time{}
		if first {
			f.logFollowed(from)
		}
		if p.at.Load() == nil {
			if state = append(state, part.Snapshot...); len(state) > maxState {
				return fmt.Errorf("the snapshot of group %d has over %d bytes", g, maxState)
			}
			if len(keys) <= maxState { // The machine ignores keys that are cut short.
				keys = append(keys, part.RecordKeys...)
			}
			if part.Complete == nil {
				continue
			}
			if err := f.cfg.Machine.Restore(group, state, keys); err != nil {
				return f.tooOld(fmt.Errorf("the snapshot of group %d: %w", g, err), wire)
			}
			state, keys = nil, nil
			p.at.Store(part.Complete)
		}
		for _, e := range part.Entries {
			if err := f.apply(group, e, wire); err != nil {
				return err
			}
		}
	}
}

// apply applies the next entry.
func (f *Follower) apply(g bridge.GroupID, e *peerpb.LogEntry, wire int) error {
	p := &f.groups[g]
	if at := p.at.Load(); e.GetPlace().GetIndex() != at.Index+1 {
		return fmt.Errorf("group %d: entry %d comes after %d", g, e.GetPlace().GetIndex(), at.Index)
	}
	if e.Data != nil {
		res := f.cfg.Machine.Apply(g, bridge.Term(e.Place.Term), e.Place.Index, e.Data, time.Unix(0, e.Place.Appended))
		// Voters skip entries that they cannot read. A newer voter can read more, so its state
		// would differ from this node's.
		if bad, ok := res.(*bridge.MalformedEntryError); ok && wire > f.cfg.Wire {
			return f.tooOld(fmt.Errorf("group %d: %w", g, bad), wire)
		}
	}
	p.at.Store(e.Place)
	return nil
}

// tooOld says that this build must be upgraded, if it cannot read what a newer voter has sent.
func (f *Follower) tooOld(err error, wire int) error {
	if wire <= f.cfg.Wire {
		return err
	}
	return fmt.Errorf("upgrade this edge node, the voter is newer (wire version %d here, %d there): %w", f.cfg.Wire, wire, err)
}

// hasPlaces reports whether this node has a place in each log.
func (f *Follower) hasPlaces() bool {
	for g := range f.groups {
		if f.groups[g].at.Load() == nil {
			return false
		}
	}
	return true
}
