package bridge

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/tidewire/tidewire/bridge/internal/ledger"
	"github.com/tidewire/tidewire/bridge/internal/replica"
)

var _ FeedSink = (*Bridge)(nil)

// A coordinator is this node's role for one Raft group that it leads. It reads the group's exposed
// partitions from Kafka, proposes their records, and writes the group's publishes. It ends with the
// leadership.
//
// The goroutine run decides what is read and from where. The goroutine awaitProposals handles
// results in order. The Feed has at most two Fetched of a partition open, which limits the records
// between the two.
type coordinator struct {
	b     *Bridge
	group GroupID
	term  Term
	since time.Time // when the role began. Commits use it instead of the time, so that they stay the same
	ctx   context.Context
	wake  chan struct{}
	queue chan proposal // from run to awaitProposals

	mu        sync.Mutex
	fetched   []fetchedRun
	endedRuns []outOfRange
	all       bool // the topics have changed since the last reconcile
	roles     map[TopicPartition]*partitionRole
	marked    []TopicPartition // those with changed or readAgain
	// pendingSchemas are the schemas that are proposed and not yet applied.
	pendingSchemas map[SchemaID]bool

	parked []fetchedRun // records that wait for a schema. Owned by run
	taken  []fetchedRun // space for takeReady. Owned by run

	pub *publishing
}

const (
	// maxProposals is how many proposals may wait for their results.
	maxProposals = 64
	// coordinatorRetry is the pause before the next try to reach the coordinator.
	coordinatorRetry = 20 * time.Millisecond
)

type fetchedRun struct {
	run uint64
	Fetched
}

// outOfRange is the Feed's report that Kafka no longer has the records with which a run must
// continue. It has the start and end of Kafka's log, or, if diverged is set, what Kafka knows of
// the leader epochs that were read.
type outOfRange struct {
	run              uint64
	tp               TopicPartition
	logStart, logEnd Offset
	diverged         bool
	leader           LeaderEpoch
	leaderEnd        Offset
}

// Lead implements StateMachine. This node coordinates the group until ctx ends.
func (b *Bridge) Lead(ctx context.Context, group GroupID, term Term) {
	select {
	case <-b.replica.Wired():
	case <-ctx.Done():
		return
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	c := &coordinator{
		b:              b,
		group:          group,
		term:           term,
		since:          b.cfg.Now(),
		ctx:            ctx,
		wake:           make(chan struct{}, 1),
		queue:          make(chan proposal, maxProposals),
		all:            true,
		roles:          make(map[TopicPartition]*partitionRole),
		pendingSchemas: make(map[SchemaID]bool),
	}
	c.pub = newPublishing(c)
	log := b.log.With().Uint16("group", uint16(group)).Uint64("term", uint64(term)).Logger()
	log.Debug().Msg("became coordinator of the group")
	b.mu.Lock()
	b.coordinators[group], b.beganAt[group] = c, c.since
	b.mu.Unlock()

	var wg sync.WaitGroup
	wg.Go(c.awaitProposals)
	if group == RevocationGroup {
		wg.Go(func() { b.expireRevocations(ctx) })
	}
	c.run()
	cancel()

	b.mu.Lock()
	if b.coordinators[group] == c {
		delete(b.coordinators, group)
		b.stoppedAt[group] = time.Now()
	}
	b.mu.Unlock()
	for _, tp := range c.partitionsIn(reading) {
		b.feed.Stop(tp)
	}
	close(c.queue)
	wg.Wait()
	c.dropLags()
	c.pub.close()
	log.Debug().Msg("no longer coordinator of the group")
}

// coordinator returns this node's role for a group, or nil if another node coordinates it.
func (b *Bridge) coordinator(g GroupID) *coordinator {
	b.mu.RLock()
	defer b.mu.RUnlock()
	return b.coordinators[g]
}

// Fetched implements FeedSink.
func (b *Bridge) Fetched(run uint64, f Fetched) {
	c := b.coordinator(b.replica.GroupOf(f.TP))
	if c == nil {
		b.feed.Done(f.TP, run)
		return
	}
	b.checkPartitioner(f.TP, f.Records)
	decoder := b.replica.Decoder(f.TP.Topic)
	f.Records = decoder.PrependSchemas(f.Records)
	decoder.WarnBare(f.Records)
	c.mu.Lock()
	c.fetched = append(c.fetched, fetchedRun{run, f})
	r := c.role(f.TP)
	r.lag.fetched = f.Next
	c.reportLag(f.TP, r)
	c.mu.Unlock()
	c.wakeUp()
}

// OutOfRange implements FeedSink.
func (b *Bridge) OutOfRange(run uint64, tp TopicPartition, at, logStart, logEnd Offset) {
	b.runEnded(outOfRange{run: run, tp: tp, logStart: logStart, logEnd: logEnd})
}

// Diverged implements FeedSink.
func (b *Bridge) Diverged(run uint64, tp TopicPartition, at Offset, leader LeaderEpoch, end Offset) {
	b.runEnded(outOfRange{run: run, tp: tp, diverged: true, leader: leader, leaderEnd: end})
}

func (b *Bridge) runEnded(o outOfRange) {
	c := b.coordinator(b.replica.GroupOf(o.tp))
	if c == nil {
		return
	}
	c.mu.Lock()
	c.endedRuns = append(c.endedRuns, o)
	c.mu.Unlock()
	c.wakeUp()
}

// checkAll makes run check every partition, because the topics have changed.
func (c *coordinator) checkAll() {
	c.mu.Lock()
	c.all = true
	c.mu.Unlock()
	c.wakeUp()
}

// wakeUp makes run continue.
func (c *coordinator) wakeUp() {
	select {
	case c.wake <- struct{}{}:
	default:
	}
}

func (c *coordinator) run() {
	select {
	case <-c.b.replica.Listed():
	case <-c.ctx.Done():
		return
	}
	// starting has a goroutine for each partition that is being started. They end with ctx.
	starting := newStarter(c)
	defer starting.close()
	for c.ctx.Err() == nil {
		c.reconcile(starting)
		c.propose()
		var look <-chan time.Time
		if len(c.parked) > 0 {
			look = time.After(replica.SchemaRetry)
		}
		select {
		case <-c.wake:
		case <-look:
		case <-c.ctx.Done():
		}
	}
}

// proposeOps proposes operations without records from the Feed.
func (c *coordinator) proposeOps(ops ...ledger.Op) Future {
	b := ledger.NewEntry(256)
	for _, o := range ops {
		b = o.AppendTo(b)
	}
	return c.b.cfg.Replicator.Propose(c.group, b)
}

// wakeCoordinators is called when the topics have changed or the schema registry has answered.
func (b *Bridge) wakeCoordinators(topicsChanged bool) {
	b.mu.RLock()
	all := slices.Collect(maps.Values(b.coordinators))
	b.mu.RUnlock()
	for _, c := range all {
		if topicsChanged {
			c.checkAll()
		} else {
			c.wakeUp()
		}
	}
}
