package kafkaio

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"
	"github.com/segmentio/kafka-go"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/mono"
	"github.com/tidewire/tidewire/kafkaio/internal/wire"
)

// GroupConfig holds a Group's settings. Client, GroupID, Node and Coordinator are required. Zero
// means the default for the others.
type GroupConfig struct {
	Client  *Client
	GroupID string
	Node    bridge.NodeID
	// Coordinator returns the node that coordinates a partition, as far as this node knows.
	Coordinator func(bridge.TopicPartition) (bridge.NodeID, bool)
	// Offsets returns what to commit for the partitions that this node coordinates. Nil: nothing is
	// committed.
	Offsets func() []bridge.CommitOffset
	// Members returns the nodes of this cluster. Nil: the group is not checked for nodes of other
	// clusters.
	Members func() []bridge.NodeID
	Log     zerolog.Logger

	// SessionTimeout is 10 s by default. If the brokers do not accept it, the group looks for one that
	// they do (see sessionTimeouts).
	SessionTimeout    time.Duration
	HeartbeatInterval time.Duration // default 1 s
	CommitInterval    time.Duration // default 1 s
	RejoinAfter       time.Duration // how long assignment and coordinators may differ; default 3 s
}

// Group keeps this node in the consumer group for as long as it is open. The membership does not
// decide which node reads: the coordinators do, and at once. It shows Kafka's tools which node
// reads which partition, and how far. It also fences commits: a node that has lost its membership
// cannot overwrite the commits of others.
//
// The assignment follows the coordinators. If a node coordinates a partition for RejoinAfter
// without being assigned it, the node joins again with changed metadata, which makes the broker
// rebalance without any member leaving. This does not help if the group's leader knows other
// coordinators. So the node waits twice as long before each further attempt, up to a minute:
// changing coordinators must not cause a storm of rebalances.
type Group struct {
	cfg             GroupConfig
	started         int64
	startedAt       time.Time // the same moment by the monotonic clock
	strangersLogged bool      // owned by followCoordinators
	ctx             context.Context
	cancel          context.CancelFunc
	wg              sync.WaitGroup
	changed         chan struct{} // one slot: the topics have changed
	commits         *committer
	timeouts        []time.Duration // the session timeouts to try
	refusedTimeouts atomic.Int64    // how many of them the brokers have refused; run writes it

	// Owned by run.
	failingSince time.Time // the first failed attempt to join since the last generation
	failure      string    // the last failure that was logged

	mu         sync.Mutex
	topics     map[string]int32 // name to number of partitions
	round      uint64
	generation *generation // nil: not in a live generation
	closing    bool
	// conns has the connections of kafka-go's group. Closing them is the only way to stop its
	// requests.
	conns map[*trackedConn]struct{}
}

// generation is the live generation of the group that this node is a member of.
type generation struct {
	number   int32
	member   string
	assigned map[bridge.TopicPartition]bool
	since    time.Time
	leave    context.CancelFunc // ends the generation, so that the member joins again
}

const (
	defaultSessionTimeout = 10 * time.Second
	defaultHeartbeat      = time.Second

	rebalanceTimeout   = 10 * time.Second
	checkInterval      = 250 * time.Millisecond
	maxRejoinAfter     = time.Minute
	groupTimeout       = 5 * time.Second
	topicsPause        = 200 * time.Millisecond
	finalCommitTimeout = 2 * time.Second
	finalCommitRetry   = 50 * time.Millisecond
)

var _ bridge.OffsetStore = (*Group)(nil)

// NewGroup starts the membership. The node joins the group as soon as SetTopics has named a topic.
func NewGroup(cfg GroupConfig) (*Group, error) {
	if cfg.Client == nil || cfg.GroupID == "" || cfg.Node == "" || cfg.Coordinator == nil {
		return nil, errors.New("kafkaio: a group needs a client, a group id, a node id and coordinators")
	}
	orDefault := func(d *time.Duration, v time.Duration) {
		if *d <= 0 {
			*d = v
		}
	}
	orDefault(&cfg.SessionTimeout, defaultSessionTimeout)
	orDefault(&cfg.HeartbeatInterval, defaultHeartbeat)
	orDefault(&cfg.CommitInterval, time.Second)
	orDefault(&cfg.RejoinAfter, 3*time.Second)
	if cfg.HeartbeatInterval*3 > cfg.SessionTimeout {
		return nil, errors.New("kafkaio: the group's heartbeat interval must be at most a third of its session timeout")
	}
	g := &Group{
		cfg:       cfg,
		started:   time.Now().UnixNano(),
		startedAt: time.Now(),
		changed:   make(chan struct{}, 1),
		topics:    map[string]int32{},
		conns:     map[*trackedConn]struct{}{},
		timeouts:  sessionTimeouts(cfg.SessionTimeout, cfg.HeartbeatInterval),
	}
	g.commits = newCommitter(cfg)
	g.ctx, g.cancel = context.WithCancel(context.Background())
	g.wg.Go(g.run)
	g.wg.Go(g.followCoordinators)
	g.wg.Go(g.commitLoop)
	return g, nil
}

// SetTopics sets which topics the group reads, and how many partitions each has. It may be called
// at any time. If the names have changed, the node leaves the group and joins again.
func (g *Group) SetTopics(topics map[string]int32) {
	g.mu.Lock()
	same := slices.Equal(g.names(), slices.Sorted(maps.Keys(topics)))
	g.topics = maps.Clone(topics)
	g.mu.Unlock()
	if !same {
		kick(g.changed)
	}
}

// names returns the topics, sorted. mu is held.
func (g *Group) names() []string { return slices.Sorted(maps.Keys(g.topics)) }

// Assigned returns the partitions that the group has assigned to this node, sorted. joined is false
// if the node is in no live generation.
func (g *Group) Assigned() (tps []bridge.TopicPartition, joined bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.generation == nil {
		return nil, false
	}
	return slices.SortedFunc(maps.Keys(g.generation.assigned), wire.CompareTP), true
}

// Close commits once more, leaves the group and waits for the group's goroutines. If ctx ends
// first, it closes the connections, and the broker removes the member after the session timeout.
// Before Close, stop everything that changes the result of Offsets, so that the last commit has the
// final state.
func (g *Group) Close(ctx context.Context) error {
	g.mu.Lock()
	if g.closing {
		g.mu.Unlock()
		g.wg.Wait()
		return nil
	}
	g.closing = true
	g.mu.Unlock()

	commitCtx, cancel := context.WithTimeout(ctx, finalCommitTimeout)
	err := g.lastCommit(commitCtx)
	cancel()
	g.cancel()
	stop := context.AfterFunc(ctx, g.closeConns)
	defer stop()
	g.wg.Wait()
	g.commits.close()
	return err
}

// errNoGeneration: the node is in no live generation, so Kafka would refuse its commits.
var errNoGeneration = errors.New("this node has not joined the consumer group since the last rebalance")

// lastCommit commits the final offsets. If a rebalance is under way or the group's coordinator has
// moved, it tries again after that: if all nodes are stopped at once, the first one that leaves
// ends the generation of the others.
func (g *Group) lastCommit(ctx context.Context) error {
	for last := errNoGeneration; ; {
		g.mu.Lock()
		m, member := g.generation, len(g.topics) > 0
		g.mu.Unlock()
		if !member || g.cfg.Offsets == nil {
			return nil
		}
		offsets := g.offsets()
		if len(offsets) == 0 {
			return nil
		}
		if m != nil {
			last = g.commits.commit(ctx, m, offsets)
			if !isFenced(last) && !isCoordinatorMissing(last) {
				return last
			}
		}
		if mono.Sleep(ctx, finalCommitRetry) != nil {
			return fmt.Errorf("the last offsets were not committed: %w", last)
		}
	}
}

// run keeps the node in the group until it is closed. It uses one kafka.ConsumerGroup after the
// other, because a change of topics or of the session timeout needs a new one, and because kafka-go
// retries at a fixed rate. Errors do not end it.
func (g *Group) run() {
	for g.ctx.Err() == nil {
		g.mu.Lock()
		names := g.names()
		g.mu.Unlock()
		if len(names) == 0 {
			g.noteJoin(nil)
			select {
			case <-g.changed:
			case <-g.ctx.Done():
			}
			continue
		}
		cg, err := kafka.NewConsumerGroup(g.groupConfig(names))
		if err != nil {
			g.cfg.Log.Error().Err(err).Msg("consumer group is misconfigured")
			_ = mono.Sleep(g.ctx, maxRejoinAfter)
			continue
		}
		err = g.serve(cg, names)
		_ = cg.Close() // leaves the group
		if err != nil {
			_ = mono.Sleep(g.ctx, g.joinFailed(err))
		}
	}
}

func (g *Group) groupConfig(names []string) kafka.ConsumerGroupConfig {
	return kafka.ConsumerGroupConfig{
		ID:      g.cfg.GroupID,
		Brokers: []string{wire.AnyBroker},
		Dialer:  g.dialer(),
		Topics:  names,
		GroupBalancers: []kafka.GroupBalancer{
			&balancer{coordinator: g.cfg.Coordinator, data: g.memberData, topics: g.known},
		},
		HeartbeatInterval: g.cfg.HeartbeatInterval,
		SessionTimeout:    g.sessionTimeout(),
		RebalanceTimeout:  rebalanceTimeout,
		JoinGroupBackoff:  maxJoinBackoff, // run closes the group before then
		Timeout:           groupTimeout,
	}
}

func (g *Group) known() map[string]int32 {
	g.mu.Lock()
	defer g.mu.Unlock()
	return maps.Clone(g.topics)
}

func (g *Group) memberData() memberData {
	g.mu.Lock()
	defer g.mu.Unlock()
	return memberData{Node: g.cfg.Node, Started: g.started, Round: g.round}
}

// serve handles the generations of cg until the topics change, the group is closed, or an attempt to
// join fails. It returns an error only for the last. It calls Next without a pause, because kafka-go
// joins again only after its last error was received.
func (g *Group) serve(cg *kafka.ConsumerGroup, names []string) error {
	ctx, cancel := context.WithCancel(g.ctx)
	defer cancel()
	g.wg.Go(func() {
		defer cancel()
		g.waitForOtherTopics(ctx, names)
	})
	for {
		gen, err := cg.Next(ctx)
		switch {
		case ctx.Err() != nil:
			return nil
		case err == nil:
			g.noteJoin(nil)
			g.startGeneration(gen)
		case errors.Is(err, kafka.RebalanceInProgress):
			g.noteJoin(err)
			g.cfg.Log.Debug().Msg("the group is being rebalanced")
		default:
			return err
		}
	}
}

// waitForOtherTopics returns when the topics differ from names, or when ctx ends.
func (g *Group) waitForOtherTopics(ctx context.Context, names []string) {
	for {
		select {
		case <-g.changed:
			_ = mono.Sleep(ctx, topicsPause) // several topics often appear at once
		case <-ctx.Done():
			return
		}
		g.mu.Lock()
		same := slices.Equal(names, g.names())
		g.mu.Unlock()
		if !same {
			return
		}
	}
}

// startGeneration stores a new generation until it ends.
func (g *Group) startGeneration(gen *kafka.Generation) {
	leave, cancel := context.WithCancel(g.ctx)
	m := &generation{
		number:   gen.ID,
		member:   gen.MemberID,
		assigned: map[bridge.TopicPartition]bool{},
		since:    time.Now(),
		leave:    cancel,
	}
	for topic, ps := range gen.Assignments {
		for _, p := range ps {
			m.assigned[bridge.TopicPartition{Topic: topic, Partition: int32(p.ID)}] = true
		}
	}
	g.commits.forget()
	g.mu.Lock()
	g.generation = m
	g.mu.Unlock()
	g.cfg.Log.Info().Str("consumer_group", g.cfg.GroupID).Int32("generation", gen.ID).Int("partitions", len(m.assigned)).
		Msg("joined the consumer group")
	gen.Start(func(ctx context.Context) {
		defer cancel()
		select {
		case <-ctx.Done():
		case <-leave.Done():
		}
		g.mu.Lock()
		if g.generation == m {
			g.generation = nil
		}
		g.mu.Unlock()
	})
}

// followCoordinators compares the assignment with the coordinators, and joins again if they differ
// for too long.
func (g *Group) followCoordinators() {
	var missingSince time.Time
	rejoinAfter := g.cfg.RejoinAfter
	for mono.Sleep(g.ctx, checkInterval) == nil {
		missing, since, leave := g.missing()
		switch {
		case leave == nil: // without a generation, the next one brings a new assignment anyway
			missingSince = time.Time{}
			continue
		case missing == 0:
			missingSince, rejoinAfter = time.Time{}, g.cfg.RejoinAfter
			continue
		case missingSince.IsZero() || missingSince.Before(since):
			missingSince = time.Now()
			continue
		case time.Since(missingSince) < rejoinAfter:
			continue
		}
		g.warnOfStrangers()
		g.cfg.Log.Info().Str("consumer_group", g.cfg.GroupID).Int("partitions", missing).
			Msg("joining the consumer group again for partitions that this node coordinates")
		g.mu.Lock()
		g.round++
		g.mu.Unlock()
		leave()
		missingSince = time.Time{}
		rejoinAfter = min(2*rejoinAfter, maxRejoinAfter)
	}
}

// missing counts the partitions that this node coordinates but that are not assigned to it. leave
// is nil if there is no live generation.
func (g *Group) missing() (n int, since time.Time, leave context.CancelFunc) {
	g.mu.Lock()
	m := g.generation
	topics := maps.Clone(g.topics)
	g.mu.Unlock()
	if m == nil {
		return 0, time.Time{}, nil
	}
	for topic, partitions := range topics {
		for i := range partitions {
			tp := bridge.TopicPartition{Topic: topic, Partition: i}
			if node, ok := g.cfg.Coordinator(tp); ok && node == g.cfg.Node && !m.assigned[tp] {
				n++
			}
		}
	}
	return n, m.since, m.leave
}
