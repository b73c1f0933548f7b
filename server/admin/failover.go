package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/mono"
	"github.com/tidewire/tidewire/server/kafkaid"
)

// failoverPoll is how often a failover looks whether it can go on.
const failoverPoll = 100 * time.Millisecond

// failOver moves the cluster to the Kafka with a cluster id, and waits until all partitions continue there.
func (m *Mover) failOver(ctx context.Context, c KafkaChange, out changeOutput) error {
	if c.DryRun && c.Brokers == "" {
		c.To = cmp.Or(c.To, m.KafkaGate.Report().Reached)
	}
	err := m.CheckFailover(c)
	if err != nil {
		return err
	}
	err = m.awaitMajority(ctx, out)
	if err != nil {
		return err
	}
	hasPlan := c.DryRun || m.mustBind(c.To)
	if hasPlan {
		plans, hasUnmetNeeds, err := m.planFailover(ctx, c, out)
		err = out.review(ctx, c, plans, err)
		if err == nil && hasUnmetNeeds {
			return errUnmetNeeds
		}
		if err != nil || c.DryRun {
			return err
		}
		err = m.KafkaGate.FailOver(kafkaid.Binding{ID: c.To, SkipsSurplus: c.SkipSurplus}, time.Now())
		if err != nil {
			return err
		}
		out.tell("the cluster belongs to the Kafka cluster %q", c.To)
	} else {
		out.tell("the cluster belongs to the Kafka cluster %q already, so there is no plan, and nothing is checked", c.To)
	}

	err = out.waitWhile(ctx, m.failoverLacks)
	if err != nil {
		return err
	}
	err = m.checkMirrored()
	if err != nil && (c.Force || hasPlan) { // A plan accepts topics that were deleted.
		out.tell("warning: %v", err)
		return nil
	}
	return err
}

// CheckFailover returns an error if this node cannot carry out a request.
func (m *Mover) CheckFailover(c KafkaChange) error {
	own := m.KafkaGate.Report()
	switch {
	case c.Brokers != "" && !c.DryRun:
		return errors.New("-brokers is only for -dry-run: for the failover itself, restart the nodes with the mirror in TIDEWIRE_KAFKA_BROKERS")
	case c.Brokers != "" && m.Config.Security.Mechanism != "" && !m.Config.Admin.Needed():
		return errors.New("the node would send its Kafka credentials to -brokers, so its admin port must be protected: set TIDEWIRE_ADMIN_TOKEN")
	case c.Brokers != "":
		return nil
	case m.KafkaGate.Retired() != nil:
		return fmt.Errorf("ask another node: %w", m.KafkaGate.Retired())
	case c.To == "" || c.To != own.Reached:
		// The id must be that of a broker which has answered, so that a typing error cannot take all nodes away from Kafka.
		return fmt.Errorf("node %s reaches %s, not %q: first restart it with the new Kafka in TIDEWIRE_KAFKA_BROKERS. To rehearse, use -dry-run -brokers HOST:PORT",
			m.Config.NodeID, describeKafka(own.Reached), c.To)
	case c.DryRun && !m.mustBind(c.To):
		return fmt.Errorf("the cluster belongs to %s already: name the mirror with -brokers HOST:PORT", describeKafka(c.To))
	case !c.DryRun && m.KafkaGate.HasUsedAnother(c.To):
		return fmt.Errorf("node %s has used the former Kafka since it started, and could not continue in this one: restart the nodes, and run the command again. Nothing has changed", m.Config.NodeID)
	}
	return nil
}

// mustBind reports whether a failover to a Kafka has yet to begin.
func (m *Mover) mustBind(id string) bool {
	own := m.KafkaGate.Report().Binding
	// A node that has lost its file has the right id, but no longer the number that its ledgers have.
	return own.ID != id || own.Failover == 0 && len(m.Bridge.Unmoved()) > 0
}

// waitWhile waits until lacks returns nothing, and reports each change of its result.
func (send changeOutput) waitWhile(ctx context.Context, lacks func() string) error {
	for told := ""; ; {
		now := lacks()
		if now == "" {
			return nil
		}
		if now != told {
			send.tell("%s", now)
			told = now
		}
		err := mono.Sleep(ctx, failoverPoll)
		if err != nil {
			return err
		}
	}
}

// awaitMajority precedes a plan, which needs the newest ledgers. No partition could move without a majority either.
func (m *Mover) awaitMajority(ctx context.Context, out changeOutput) error {
	return out.waitWhile(ctx, func() string { return m.lacksMajority("; this command has changed nothing yet") })
}

func (m *Mover) lacksMajority(remark string) string {
	isCaughtUp, _ := m.Replication.Cluster().CaughtUp()
	if isCaughtUp {
		return ""
	}
	return "waiting for a majority of the voters" + remark
}

// failoverLacks says what a failover waits for. It is empty if the failover is complete.
func (m *Mover) failoverLacks() string {
	if _, isListed := m.KafkaTopics(); !isListed {
		return "waiting for Kafka's list of topics"
	}
	majority := m.lacksMajority("")
	unmoved := slices.Concat(m.Bridge.Unmoved(), m.Bridge.Replaced())
	if majority != "" || len(unmoved) == 0 {
		return majority
	}
	var coordinators []bridge.NodeID
	for _, tp := range unmoved {
		node, ok := m.Bridge.Coordinator(tp)
		if ok && !slices.Contains(coordinators, node) {
			coordinators = append(coordinators, node)
		}
	}
	slices.Sort(coordinators)
	return fmt.Sprintf("waiting for %d partitions, which these nodes coordinate: %v", len(unmoved), coordinators)
}

// checkMirrored returns an error that names the topics of which the mirror lacks partitions.
func (m *Mover) checkMirrored() error {
	topics := m.Bridge.NotMirrored()
	if len(topics) == 0 {
		return nil
	}
	return fmt.Errorf("the failover is complete, except for these topics, of which the mirror lacks partitions or hides them from Tidewire: %q. "+
		"Each continues as soon as the mirror has it. Ignore those that you have deleted", topics)
}

func describeKafka(id string) string {
	if id == "" {
		return "no Kafka"
	}
	return fmt.Sprintf("the Kafka cluster %q", id)
}
