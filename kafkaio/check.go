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

	"github.com/tidewire/tidewire/bridge"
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
	if err := step(ctx, c.topics.askOnce); err != nil {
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
	topics = slices.Sorted(maps.Keys(c.topics.topics))
	var read, written, settings []string
	for _, name := range topics {
		internal := c.topics.topics[name].internal
		if cfg.Expose.Match(name, internal) {
			if read = append(read, name); cfg.NeedsSettings(name) {
				settings = append(settings, name)
			}
		}
		if cfg.Publish.Match(name, internal) {
			written = append(written, name)
		}
	}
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
	c.topics.finish()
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
		wg.Go(func() { conns[i], errs[i] = wire.Open(ctx, c.client, addr) })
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

// checkRead fetches beyond the end of one partition of each topic. A broker checks the permission
// before the offset, so no records are sent.
func (c *checker) checkRead(ctx context.Context, topics []string) {
	asks := map[string][]wire.FetchAsk{}
	for _, name := range topics {
		tp := bridge.TopicPartition{Topic: name}
		if addr, epoch, ok := c.topics.Leader(tp); !ok {
			c.add("topic "+name, "partition 0 has no leader: start its brokers")
		} else if c.conns[addr] != nil {
			asks[addr] = append(asks[addr], wire.FetchAsk{TP: tp, Epoch: epoch, Offset: math.MaxInt64 / 2, Last: bridge.NoLeaderEpoch, MaxBytes: 1})
		}
	}
	for _, addr := range slices.Sorted(maps.Keys(asks)) {
		var got []wire.FetchGot
		if err := step(ctx, func(ctx context.Context) (err error) {
			got, err = c.conns[addr].Fetch(ctx, 0, 1, asks[addr])
			return err
		}); err != nil {
			c.add("broker "+addr, "cannot read: %v", err)
		}
		for _, g := range got {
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
		may, err = c.topics.conn.MayWrite(ctx, topics)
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

// checkGroup looks for the group's coordinator. To join would make the running nodes rebalance.
func (c *checker) checkGroup(ctx context.Context, id string) {
	if id == "" {
		return
	}
	err := step(ctx, func(ctx context.Context) error {
		conn, err := newCommitter(GroupConfig{Client: c.client, GroupID: id}).dial(ctx)
		if err == nil {
			_ = conn.Close()
		}
		return err
	})
	switch {
	case errors.Is(err, kafka.GroupAuthorizationFailed):
		c.add("group "+id, "give the Kafka user the permission Read on it (with MSK IAM: DescribeGroup and AlterGroup), or correct TIDEWIRE_KAFKA_GROUP_ID")
	case err != nil && !isCoordinatorMissing(err): // a new Kafka has none until somebody asks
		c.add("group "+id, "%v", err)
	}
}
