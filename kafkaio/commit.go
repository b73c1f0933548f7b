package kafkaio

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/segmentio/kafka-go"
	"github.com/segmentio/kafka-go/protocol"
	"github.com/segmentio/kafka-go/protocol/findcoordinator"
	"github.com/segmentio/kafka-go/protocol/offsetcommit"
	"github.com/segmentio/kafka-go/protocol/offsetfetch"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/mono"
	"github.com/tidewire/tidewire/kafkaio/internal/wire"
)

// Offsets are committed and fetched on our own connection to the group's coordinator, which is a
// broker. kafka-go's Client would look up the coordinator for every commit. It would also commit
// leader epoch 0 where there is none, which misleads consumers that take over the group.

// maxMetadata is the broker's default limit for the metadata of an offset, in bytes
// (offset.metadata.max.bytes).
const maxMetadata = 4096

// A broker writes all offsets of a request as one batch, and refuses them all if the batch is over
// message.max.bytes (default 1 MB). So a request ends with the offset that reaches maxCommit.
// commitOverhead is the most that an offset takes, in bytes, in addition to its names and metadata.
const (
	maxCommit      = 512 << 10
	commitOverhead = 80
)

const (
	commitTimeout  = 5 * time.Second
	fetchRetryWait = 100 * time.Millisecond
	// These limit the pause before refused offsets are sent again, and before the coordinator is looked
	// for again. The second is shorter, because partitions cannot start without their committed offsets.
	maxCommitBackoff = 15 * time.Second
	maxDialBackoff   = 5 * time.Second
	// The time between full commits doubles from recommitAfter up to maxRecommitAfter: see pick.
	recommitAfter    = 30 * time.Second
	maxRecommitAfter = 10 * time.Minute
)

// committer sends commits to the group's coordinator, and fetches committed offsets from it.
type committer struct {
	cfg  GroupConfig
	slot chan struct{} // held by the goroutine that uses the fields below; one request at a time

	conn   *protocol.Conn // nil: none
	closed bool
	// dialErr is why the last dial failed. It is the answer to all requests until redialAt.
	dialErr                    error
	dialFailingSince, redialAt time.Time

	mu sync.Mutex
	// committed has what this node committed in this generation.
	committed map[bridge.TopicPartition]bridge.CommitOffset
	full      time.Time // when all offsets were last committed
	// fullAfter is the time from full to the next full commit. 0 means recommitAfter.
	fullAfter time.Duration
	// tooLong has the partitions whose metadata is over the limit. This was logged.
	tooLong  map[bridge.TopicPartition]bool
	failures int
}

func newCommitter(cfg GroupConfig) *committer {
	return &committer{
		cfg:       cfg,
		slot:      make(chan struct{}, 1),
		committed: map[bridge.TopicPartition]bridge.CommitOffset{},
		tooLong:   map[bridge.TopicPartition]bool{},
	}
}

// commitLoop commits once per interval. Offsets that Kafka keeps refusing are sent less often, and do
// not delay the others.
func (g *Group) commitLoop() {
	var (
		refused               map[bridge.TopicPartition]bool
		failingSince, retryAt time.Time
	)
	for g.cfg.Offsets != nil && mono.Sleep(g.ctx, g.cfg.CommitInterval) == nil {
		offsets := g.offsets()
		waits := time.Now().Before(retryAt)
		if waits {
			offsets = slices.DeleteFunc(offsets, func(o bridge.CommitOffset) bool { return refused[o.TP] })
		}
		ctx, cancel := context.WithTimeout(g.ctx, commitTimeout)
		err := g.commit(ctx, offsets)
		cancel()
		if g.ctx.Err() != nil {
			return
		}
		if waits && err == nil {
			continue
		}
		g.commits.report(err)
		if err == nil {
			failingSince = time.Time{}
			continue
		}
		if failingSince.IsZero() {
			failingSince = time.Now()
		}
		if !waits {
			refused = map[bridge.TopicPartition]bool{}
			retryAt = time.Now().Add(backoffSince(failingSince, maxCommitBackoff))
		}
		g.commits.addUnconfirmed(refused, offsets)
	}
}

// offsets returns what to commit. It leaves out topics that the group does not read, such as those that
// Kafka hides: Kafka would refuse them, and log that.
func (g *Group) offsets() []bridge.CommitOffset {
	all := slices.Clone(g.cfg.Offsets())
	g.mu.Lock()
	defer g.mu.Unlock()
	return slices.DeleteFunc(all, func(o bridge.CommitOffset) bool {
		_, read := g.topics[o.TP.Topic]
		return !read
	})
}

func (g *Group) commit(ctx context.Context, offsets []bridge.CommitOffset) error {
	g.mu.Lock()
	m := g.generation
	g.mu.Unlock()
	if m == nil {
		return nil
	}
	err := g.commits.commit(ctx, m, offsets)
	if isFenced(err) {
		g.cfg.Log.Debug().Err(err).Int32("generation", m.number).Msg("ignored a commit of a past generation")
		return nil
	}
	return err
}

// Committed implements bridge.OffsetStore. It retries until ctx ends, but returns at once if Kafka
// refuses access: the caller logs that, and calls again.
func (g *Group) Committed(ctx context.Context, tps []bridge.TopicPartition) (map[bridge.TopicPartition]bridge.CommitOffset, error) {
	for since := time.Now(); ; {
		out, err := g.commits.fetch(ctx, tps)
		// Some brokers give this error until a member has joined, which a Group that only reads commits cannot wait for.
		if errors.Is(err, kafka.GroupIdNotFound) && g.cfg.Offsets == nil {
			return nil, nil
		}
		g.cfg.Client.Failures().Record(wire.OpCommit, g, err)
		if err == nil {
			return out, nil
		}
		final := errors.Is(err, kafka.GroupAuthorizationFailed) || errors.Is(err, kafka.TopicAuthorizationFailed) ||
			errors.Is(err, ErrClosed) || wire.IsRefused(err)
		if final || mono.Sleep(ctx, max(fetchRetryWait, backoffSince(since, maxDialBackoff))) != nil {
			return nil, fmt.Errorf("read the committed offsets of group %s: %w", g.cfg.GroupID, err)
		}
	}
}

// forget makes the next commit a full one, because another node may have committed in the meantime.
func (c *committer) forget() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.full, c.fullAfter = time.Time{}, 0
}

// addUnconfirmed adds to a set the partitions of those offsets that the broker has not accepted.
func (c *committer) addUnconfirmed(to map[bridge.TopicPartition]bool, offsets []bridge.CommitOffset) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, o := range offsets {
		if _, confirmed := c.committed[o.TP]; !confirmed { // pick has removed all that were sent.
			to[o.TP] = true
		}
	}
}

// report records the result of a commit. It logs the first failure in a row, and the first success after it.
func (c *committer) report(err error) {
	c.cfg.Client.Failures().Record(wire.OpCommit, c, err)
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case err == nil && c.failures > 0:
		c.cfg.Log.Info().Int("failures", c.failures).Msg("offsets are committed again")
		c.failures = 0
	case err != nil:
		if c.failures == 0 {
			c.cfg.Log.Warn().Err(err).Str("consumer_group", c.cfg.GroupID).Msg("offsets could not be committed, trying again")
		}
		c.failures++
	}
}

// pick returns the offsets to commit now: those that differ from the last commit, and all of them
// from time to time. The full commit repairs offsets that a former coordinator has overwritten
// because it did not know its successor yet. That happens soon after a change of coordinators, so full
// commits become rarer until the next generation, or until this node gets another partition.
func (c *committer) pick(all []bridge.CommitOffset) (out []bridge.CommitOffset, full bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	full = time.Since(c.full) >= max(c.fullAfter, recommitAfter)
	current := make(map[bridge.TopicPartition]bool, len(all))
	for _, o := range all {
		current[o.TP] = true
		if o.Offset < 0 {
			continue
		}
		o = fitCommit(c.cfg.Client, o)
		if len(o.Metadata) > maxMetadata {
			if !c.tooLong[o.TP] {
				c.tooLong[o.TP] = true
				c.cfg.Log.Error().Stringer("partition", o.TP).Int("bytes", len(o.Metadata)).
					Msg("the offset is not committed: its metadata is over Kafka's limit of 4096 bytes")
			}
			continue
		}
		delete(c.tooLong, o.TP)
		last, known := c.committed[o.TP]
		if !known {
			c.fullAfter = 0
		}
		if full || last != o {
			delete(c.committed, o.TP) // until the broker confirms it
			out = append(out, o)
		}
	}
	for tp := range c.committed {
		if !current[tp] { // another node coordinates it now
			delete(c.committed, tp)
			delete(c.tooLong, tp)
		}
	}
	return out, full
}

func (c *committer) commit(ctx context.Context, m *generation, all []bridge.CommitOffset) error {
	offsets, full := c.pick(all)
	var bad error
	for len(offsets) > 0 {
		n := 0
		for size := 0; n < len(offsets) && size < maxCommit; n++ {
			size += commitOverhead + len(c.cfg.GroupID) + len(offsets[n].TP.Topic) + len(offsets[n].Metadata)
		}
		bad = errors.Join(bad, c.send(ctx, m, offsets[:n], full && n == len(offsets)))
		offsets = offsets[n:]
	}
	return bad
}

// send commits offsets with one request. full means that these are the last offsets of a full
// commit.
func (c *committer) send(ctx context.Context, m *generation, offsets []bridge.CommitOffset, full bool) error {
	req := &offsetcommit.Request{
		GroupID:         c.cfg.GroupID,
		GenerationID:    m.number,
		MemberID:        m.member,
		RetentionTimeMs: -1, // the broker's setting
	}
	byTP := make(map[bridge.TopicPartition]bridge.CommitOffset, len(offsets))
	topics := make(map[string]int)
	for _, o := range offsets {
		byTP[o.TP] = o
		i, ok := topics[o.TP.Topic]
		if !ok {
			i = len(req.Topics)
			topics[o.TP.Topic] = i
			req.Topics = append(req.Topics, offsetcommit.RequestTopic{Name: o.TP.Topic})
		}
		req.Topics[i].Partitions = append(req.Topics[i].Partitions, offsetcommit.RequestPartition{
			PartitionIndex:       o.TP.Partition,
			CommittedOffset:      int64(o.Offset),
			CommittedLeaderEpoch: -1,
			CommittedMetadata:    o.Metadata,
		})
	}
	m1, err := c.ask(ctx, req)
	if err != nil {
		return fmt.Errorf("commit offsets: %w", err)
	}
	res, ok := m1.(*offsetcommit.Response)
	if !ok {
		return fmt.Errorf("commit offsets: unexpected answer %T", m1)
	}
	bad := c.record(res, byTP, full)
	c.dropIfMoved(bad)
	return bad
}

// record stores which offsets the broker has accepted, and returns an error if it refused any. Only
// refused offsets are sent again with the next commit. So a topic that was just deleted, or that we
// may not commit for, does not cause a full commit each time.
func (c *committer) record(res *offsetcommit.Response, sent map[bridge.TopicPartition]bridge.CommitOffset, full bool) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	var bad error
	for _, t := range res.Topics {
		for _, p := range t.Partitions {
			tp := bridge.TopicPartition{Topic: t.Name, Partition: p.PartitionIndex}
			if p.ErrorCode != 0 {
				bad = fmt.Errorf("commit the offset of %s: %w", tp, kafka.Error(p.ErrorCode))
			} else if o, ok := sent[tp]; ok {
				c.committed[tp] = o
			}
		}
	}
	if full {
		c.full, c.fullAfter = time.Now(), min(max(2*c.fullAfter, recommitAfter), maxRecommitAfter)
	}
	return bad
}

func (c *committer) fetch(ctx context.Context, tps []bridge.TopicPartition) (map[bridge.TopicPartition]bridge.CommitOffset, error) {
	out := make(map[bridge.TopicPartition]bridge.CommitOffset, len(tps))
	if len(tps) == 0 {
		return out, nil
	}
	req := &offsetfetch.Request{GroupID: c.cfg.GroupID}
	topics := make(map[string]int)
	for _, tp := range tps {
		i, ok := topics[tp.Topic]
		if !ok {
			i = len(req.Topics)
			topics[tp.Topic] = i
			req.Topics = append(req.Topics, offsetfetch.RequestTopic{Name: tp.Topic})
		}
		req.Topics[i].PartitionIndexes = append(req.Topics[i].PartitionIndexes, tp.Partition)
	}
	m, err := c.ask(ctx, req)
	if err != nil {
		return nil, err
	}
	res, ok := m.(*offsetfetch.Response)
	if !ok {
		return nil, fmt.Errorf("unexpected answer %T", m)
	}
	if res.ErrorCode != 0 {
		err := error(kafka.Error(res.ErrorCode))
		c.dropIfMoved(err)
		return nil, err
	}
	for _, t := range res.Topics {
		for _, p := range t.Partitions {
			tp := bridge.TopicPartition{Topic: t.Name, Partition: p.PartitionIndex}
			switch {
			case p.ErrorCode != 0: // Even an unknown partition may have a commit, if the broker has just started.
				err := fmt.Errorf("%s: %w", tp, kafka.Error(p.ErrorCode))
				c.dropIfMoved(err)
				return nil, err
			case p.CommittedOffset >= 0:
				out[tp] = bridge.CommitOffset{TP: tp, Offset: bridge.Offset(p.CommittedOffset), Metadata: p.Metadata}
			}
		}
	}
	return out, nil
}

// ask sends one request to the group's coordinator. A connection from before may be broken without
// a sign, so after a failure on it the request is sent once more, on a new connection. That is
// safe: both kinds of request may be repeated.
func (c *committer) ask(ctx context.Context, req protocol.Message) (protocol.Message, error) {
	select {
	case c.slot <- struct{}{}:
		defer func() { <-c.slot }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	for {
		if c.closed {
			return nil, ErrClosed
		}
		reused := c.conn != nil
		if !reused {
			conn, err := c.dialWithBackoff(ctx)
			if err != nil {
				return nil, err
			}
			c.conn = conn
		}
		askCtx, cancel := context.WithTimeout(ctx, commitTimeout)
		m, err := RoundTrip(askCtx, c.conn, req)
		cancel()
		if err == nil {
			return m, nil
		}
		c.hangUp()
		if !reused || ctx.Err() != nil {
			return nil, err
		}
	}
}

// dialWithBackoff is dial, but returns the last error again for a while. The caller holds slot.
func (c *committer) dialWithBackoff(ctx context.Context) (*protocol.Conn, error) {
	if time.Now().Before(c.redialAt) {
		return nil, c.dialErr
	}
	conn, err := c.dial(ctx)
	switch {
	case err == nil:
		c.dialErr = nil
	case ctx.Err() == nil:
		if c.dialErr == nil || time.Since(c.redialAt) > maxCommitBackoff { // An old failure is no part of this one.
			c.dialFailingSince = time.Now()
		}
		c.dialErr, c.redialAt = err, time.Now().Add(backoffSince(c.dialFailingSince, maxDialBackoff))
	}
	return conn, err
}

// dial finds the group's coordinator and connects to it.
func (c *committer) dial(ctx context.Context) (*protocol.Conn, error) {
	conn, err := c.cfg.Client.DialAny(ctx)
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	askCtx, cancel := context.WithTimeout(ctx, commitTimeout)
	defer cancel()
	m, err := RoundTrip(askCtx, conn, &findcoordinator.Request{Key: c.cfg.GroupID})
	if err != nil {
		return nil, fmt.Errorf("find the group's coordinator: %w", err)
	}
	res, ok := m.(*findcoordinator.Response)
	if !ok {
		return nil, fmt.Errorf("find the group's coordinator: unexpected answer %T", m)
	}
	if res.ErrorCode != 0 {
		return nil, fmt.Errorf("find the group's coordinator: %w", kafka.Error(res.ErrorCode))
	}
	return c.cfg.Client.Dial(ctx, net.JoinHostPort(res.Host, strconv.Itoa(int(res.Port))))
}

func (c *committer) hangUp() {
	if c.conn != nil {
		_ = c.conn.Close()
		c.conn = nil
	}
}

// dropIfMoved closes the connection if err says that this broker does not coordinate the group, or
// does so no more.
func (c *committer) dropIfMoved(err error) {
	if errors.Is(err, kafka.NotCoordinatorForGroup) || errors.Is(err, kafka.GroupCoordinatorNotAvailable) {
		c.slot <- struct{}{}
		c.hangUp()
		<-c.slot
	}
}

// close closes the connection and refuses further requests.
func (c *committer) close() {
	c.slot <- struct{}{}
	c.closed = true
	c.hangUp()
	<-c.slot
}

// isFenced reports whether a commit failed because its generation has ended or is about to end.
func isFenced(err error) bool {
	return errors.Is(err, kafka.IllegalGeneration) || errors.Is(err, kafka.UnknownMemberId) ||
		errors.Is(err, kafka.RebalanceInProgress)
}

// isCoordinatorMissing reports whether the group has no coordinator for the moment: it is starting,
// or moving to another broker.
func isCoordinatorMissing(err error) bool {
	return errors.Is(err, kafka.GroupLoadInProgress) || errors.Is(err, kafka.GroupCoordinatorNotAvailable) ||
		errors.Is(err, kafka.NotCoordinatorForGroup)
}
