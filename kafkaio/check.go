package kafkaio

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/segmentio/kafka-go"
	"github.com/segmentio/kafka-go/protocol/joingroup"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/mono"
	"github.com/tidewire/tidewire/kafkaio/internal/wire"
)

// CheckConfig says what a node needs of Kafka.
type CheckConfig struct {
	Expose, Publish Selectors
	Presence        string // as in TopicsConfig
	GroupID         string // empty: the node joins no group
	// NeedsSettings reports whether only Kafka's settings can tell if a topic has a state.
	NeedsSettings func(topic string) bool
}

// A Finding is something that a node needs and Kafka does not give.
type Finding struct {
	Where string
	What  string // with what to do
	Minor bool   // records and publishes work nevertheless
}

// checkStep limits each request of Check.
const checkStep = 10 * time.Second

// Check logs in and tries what a node does, but writes nothing and joins no group. It returns the
// topics that it found, sorted, and what is missing.
func Check(ctx context.Context, client *Client, cfg CheckConfig) (topics []string, found []Finding) {
	c := &checker{client: client, topics: NewTopics(client, TopicsConfig{Expose: cfg.Expose, Publish: cfg.Publish, Presence: cfg.Presence}), conns: map[string]*wire.Conn{}}
	defer c.close()
	c.topics.isForCheck = true
	if err := step(ctx, c.topics.poller.askOnce); err != nil {
		what := "cannot connect and list the topics: "
		if wire.IsRefused(err) {
			what = "Kafka refuses the credentials: "
		}
		return nil, []Finding{{Where: "login", What: what + err.Error()}}
	}
	for _, entry := range slices.Sorted(maps.Keys(c.topics.missing)) {
		c.add("topic "+entry, "%s", c.topics.missing[entry].Message)
	}
	c.connect(ctx)
	topics = slices.Sorted(maps.Keys(c.topics.classifier.topics))
	var read, written, settings []string
	for _, name := range topics {
		internal := c.topics.classifier.topics[name].internal
		if cfg.Expose.Match(name, internal) {
			if read = append(read, name); cfg.NeedsSettings(name) {
				settings = append(settings, name)
			}
		}
		if cfg.Publish.Match(name, internal) {
			written = append(written, name)
		}
	}
	c.checkLeaders(topics)
	c.checkRead(ctx, read)
	c.checkWrite(ctx, written)
	c.checkSettings(ctx, settings)
	c.checkGroup(ctx, cfg.GroupID)
	return topics, c.found
}

type checker struct {
	client *Client
	topics *Topics               // it does not run: one answer is enough
	conns  map[string]*wire.Conn // by address, of the brokers that answer
	found  []Finding
}

func step(ctx context.Context, f func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, checkStep)
	defer cancel()
	return f(ctx)
}

func (c *checker) add(where, format string, args ...any) {
	c.found = append(c.found, Finding{Where: where, What: fmt.Sprintf(format, args...)})
}

func (c *checker) close() {
	c.topics.poller.finish()
	for _, conn := range c.conns {
		conn.Close()
	}
}

// connect logs in at every broker, under the address that Kafka gives for it.
func (c *checker) connect(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, checkStep)
	defer cancel()
	addrs := c.topics.BrokerAddrs()
	conns, errs := make([]*wire.Conn, len(addrs)), make([]error, len(addrs))
	var wg sync.WaitGroup
	for i, addr := range addrs {
		wg.Go(func() { conns[i], errs[i] = c.client.Open(ctx, addr) })
	}
	wg.Wait()
	for i, addr := range addrs {
		if errs[i] != nil {
			c.add("broker "+addr, "%v: a node must reach every broker at its address in Kafka's advertised.listeners", errs[i])
			continue
		}
		c.conns[addr] = conns[i]
	}
}

// checkLeaders names the first partition of each topic that can be neither read nor written.
func (c *checker) checkLeaders(topics []string) {
	for _, name := range topics {
		for p := range max(c.topics.classifier.topics[name].partitions, 1) {
			if _, _, ok := c.topics.Leader(bridge.TopicPartition{Topic: name, Partition: p}); !ok {
				c.add("topic "+name, "partition %d has no leader: start its brokers", p)
				break
			}
		}
	}
}

// checkRead fetches beyond the end of one partition of each topic. A broker checks the permission
// before the offset, so no records are sent.
func (c *checker) checkRead(ctx context.Context, topics []string) {
	reqs := map[string][]wire.PartitionRequest{}
	for _, name := range topics {
		tp := bridge.TopicPartition{Topic: name}
		if addr, epoch, ok := c.topics.Leader(tp); ok && c.conns[addr] != nil {
			reqs[addr] = append(reqs[addr], wire.PartitionRequest{TP: tp, Epoch: epoch, Offset: math.MaxInt64 / 2, Last: bridge.NoLeaderEpoch, MaxBytes: 1})
		}
	}
	for _, addr := range slices.Sorted(maps.Keys(reqs)) {
		var resp []wire.PartitionResponse
		if err := step(ctx, func(ctx context.Context) (err error) {
			resp, err = c.conns[addr].Fetch(ctx, 0, 1, reqs[addr])
			return err
		}); err != nil {
			c.add("broker "+addr, "cannot read: %v", err)
		}
		for _, g := range resp {
			switch code := kafka.Error(g.Code); code {
			case 0, kafka.OffsetOutOfRange:
			case kafka.TopicAuthorizationFailed:
				c.add("topic "+g.TP.Topic, "give the Kafka user the permission Read on it (with MSK IAM: ReadData)")
			default:
				c.add("topic "+g.TP.Topic, "cannot read: %v", code)
			}
		}
	}
}

// checkWrite asks what the user may do, because a trial would leave a record in the topic.
func (c *checker) checkWrite(ctx context.Context, topics []string) {
	if len(topics) == 0 {
		return
	}
	var may map[string]bool
	err := step(ctx, func(ctx context.Context) (err error) {
		may, err = c.topics.poller.conn.MayWrite(ctx, topics)
		return err
	})
	if err != nil {
		c.add("publishes", "cannot ask for the permissions: %v", err)
		return
	}
	for _, name := range topics {
		if allowed, told := may[name]; told && !allowed {
			c.add("topic "+name, "give the Kafka user the permission Write on it (with MSK IAM: WriteData)")
		}
	}
}

func (c *checker) checkSettings(ctx context.Context, topics []string) {
	var refused []string
	err := step(ctx, func(ctx context.Context) (err error) {
		_, refused, err = topicSettings(ctx, c.client, topics, cleanupPolicy)
		return err
	})
	if err != nil {
		c.found = append(c.found, Finding{Where: "state", What: err.Error(), Minor: true})
	}
	slices.Sort(refused)
	for _, name := range refused {
		c.found = append(c.found, Finding{Where: "topic " + name, Minor: true, What: "clients get no state: give the Kafka user the permission DescribeConfigs on it " +
			"(with MSK IAM: DescribeTopicDynamicConfiguration), or name it in TIDEWIRE_STATE"})
	}
}

// checkGroup asks to join the group under a member id that Kafka does not know. The coordinator checks
// the permission, the session timeout and the protocol before the id. So it answers as it would to a
// node, but adds no member, and the running nodes do not rebalance.
func (c *checker) checkGroup(ctx context.Context, id string) {
	if id == "" {
		return
	}
	coordinator := newCommitter(GroupConfig{Client: c.client, GroupID: id})
	defer coordinator.close()
	timeouts := sessionTimeouts(defaultSessionTimeout, defaultHeartbeat)
	err := step(ctx, func(ctx context.Context) error {
		for {
			err := tryJoin(ctx, coordinator, timeouts)
			// A new Kafka has no coordinator until somebody asks. The last attempt needs time for its answer.
			deadline, _ := ctx.Deadline()
			if !isCoordinatorMissing(err) || time.Until(deadline) < checkStep/4 || mono.Sleep(ctx, minJoinBackoff) != nil {
				return err
			}
		}
	})
	switch {
	case err == nil, isFenced(err):
	case isCoordinatorMissing(err):
		c.found = append(c.found, Finding{Where: "group " + id, Minor: true, What: "it has no coordinator, so nodes cannot commit. " +
			"If this lasts, check that Kafka has the brokers for offsets.topic.replication.factor: " + err.Error()})
	default:
		// The running nodes may be those that fill the group.
		c.found = append(c.found, Finding{Where: "group " + id, What: adviseJoin(err, timeouts).Error(), Minor: errors.Is(err, kafka.GroupMaxSizeReached)})
	}
}

// tryJoin returns the coordinator's answer for the first session timeout that it accepts.
func tryJoin(ctx context.Context, coordinator *committer, timeouts []time.Duration) (err error) {
	for _, timeout := range timeouts {
		m, askErr := coordinator.ask(ctx, &joingroup.Request{
			GroupID: coordinator.cfg.GroupID, MemberID: "tidewire-check", ProtocolType: "consumer",
			SessionTimeoutMS: int32(timeout.Milliseconds()), RebalanceTimeoutMS: int32(rebalanceTimeout.Milliseconds()),
			Protocols: []joingroup.RequestProtocol{{Name: balancerName, Metadata: emptySubscription}},
		})
		if askErr != nil {
			return askErr
		}
		res, ok := m.(*joingroup.Response)
		if !ok {
			return fmt.Errorf("join the group: unexpected answer %T", m)
		}
		err = wire.KafkaError(res.ErrorCode)
		if !errors.Is(err, kafka.InvalidSessionTimeout) {
			break
		}
	}
	coordinator.dropIfMoved(err)
	return err
}

// emptySubscription is a consumer's metadata of version 0, without topics and without user data.
var emptySubscription = make([]byte, 2+4+4)
