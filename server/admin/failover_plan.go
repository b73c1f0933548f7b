package admin

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/mono"
	"github.com/tidewire/tidewire/kafkaio"
	"github.com/tidewire/tidewire/server/config"
)

const (
	// planProgressEvery is how often a long plan reports its progress.
	planProgressEvery = 5 * time.Second
	// mirrorAttempts is how often a plan asks the mirror for its topics, a second apart.
	mirrorAttempts = 3
	// forcedPlanTimeout is how long a plan may delay a failover that it cannot refuse.
	forcedPlanTimeout = time.Minute
)

// planFailover examines a mirror. It has connections of its own, because the node's refuse any other Kafka.
// hasUnmetNeeds is the result of reportNeeds.
func (m *Mover) planFailover(ctx context.Context, c KafkaChange, out changeOutput) (plans []bridge.MovePlan, hasUnmetNeeds bool, err error) {
	if c.Force && !c.DryRun {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, forcedPlanTimeout)
		defer cancel()
	}
	var reached atomic.Value
	client, err := m.mirrorClient(c, &reached)
	if err != nil {
		return nil, false, err
	}
	defer func() { _ = client.Close() }()

	listed := make(chan map[string]bridge.TopicMeta, 1)
	topics := kafkaio.NewTopics(client, kafkaio.TopicsConfig{Expose: m.Config.Topics, Publish: m.Config.PublishTopics, Listener: func(list map[string]bridge.TopicMeta) {
		select {
		case listed <- list:
		default: // The plan uses only the first list.
		}
	}})
	var running sync.WaitGroup
	defer running.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	running.Go(func() { topics.Run(ctx) })
	err = topics.Refresh(ctx)
	for attempt := 1; err != nil && attempt < mirrorAttempts && mono.Sleep(ctx, time.Second) == nil; attempt++ {
		err = topics.Refresh(ctx)
	}
	if err != nil {
		return nil, false, fmt.Errorf("list the mirror's topics: %w", err)
	}

	offsets := kafkaio.NewOffsets(client, topics)
	defer offsets.Close()
	replayer := kafkaio.NewReplayer(client, topics, offsets)
	defer replayer.Close()
	// It gets no topics, so it neither joins the consumer group nor commits.
	group, err := kafkaio.NewGroup(kafkaio.GroupConfig{Client: client, GroupID: m.Config.KafkaGroupID, Node: m.Config.NodeID, Coordinator: m.Bridge.Coordinator})
	if err != nil {
		return nil, false, err
	}
	defer func() { _ = group.Close(ctx) }()

	id, _ := reached.Load().(string)
	out.tell("the plan for the Kafka cluster %q:", id)
	if c.Brokers != "" && id == m.KafkaGate.Report().Binding.ID {
		out.tell("warning: the cluster's own Kafka has the same id. If this is a mirror, nodes move there as soon as they reach it, without a plan or any flags")
	}
	mirrored := <-listed
	hasUnmetNeeds = m.reportNeeds(ctx, c, client, mirrored, out)
	plans, err = m.planTopics(ctx, bridge.Mirror{
		Topics: mirrored, Offsets: offsets, Replayer: replayer, Committed: group, SkipsSurplus: c.SkipSurplus,
		Reads: func(topic string) bool { return m.Config.Topics.Match(topic, false) },
	}, out)
	return plans, hasUnmetNeeds, err
}

func (m *Mover) planTopics(ctx context.Context, mirror bridge.Mirror, out changeOutput) ([]bridge.MovePlan, error) {
	toldAt := time.Now()
	plans, err := m.Bridge.PlanFailover(ctx, mirror, func(begun, all int) {
		if time.Since(toldAt) >= planProgressEvery {
			out.tell("examining partition %d of %d", begun+1, all)
			toldAt = time.Now()
		}
	})
	// The first Kafka may have lacked such a topic too, so it is no reason to refuse.
	for _, topic := range m.Config.PublishTopics.Names() {
		if !mirror.Reads(topic) && mirror.Topics[topic].Partitions == 0 {
			plans = append(plans, bridge.MovePlan{Topic: topic, Summary: "is only published to",
				Warnings: []string{"the mirror lacks the topic, or its ACLs hide it. Publishes wait until it is there"}})
		}
	}
	return plans, err
}

// mirrorClient returns a client with the node's login, which stores the cluster id of each broker in reached.
func (m *Mover) mirrorClient(c KafkaChange, reached *atomic.Value) (*kafkaio.Client, error) {
	brokers := m.Config.KafkaBrokers
	if c.Brokers != "" {
		brokers = strings.Split(strings.ReplaceAll(c.Brokers, " ", ""), ",")
		for _, broker := range brokers {
			if !config.Dialable(broker) {
				return nil, fmt.Errorf("-brokers has %q: want host:port, with commas between several", broker)
			}
		}
	}
	tlsConfig, mechanism, err := m.Config.Security.Build()
	if err != nil {
		return nil, err
	}
	return kafkaio.NewClient(kafkaio.Config{
		Brokers: brokers, ClientID: cmp.Or(m.Config.KafkaClientID, "tidewire-"+string(m.Config.NodeID)),
		TLS: tlsConfig, TLSNames: m.Config.KafkaTLSNames, SASL: mechanism, DialNet: m.Config.Network.Dial,
		Admit: func(_ context.Context, id string) error {
			if id != "" && c.To != "" && id != c.To {
				return fmt.Errorf("its cluster id is %q, not %q", id, c.To)
			}
			reached.Store(id)
			return nil
		},
	})
}
