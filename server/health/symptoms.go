package health

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/tidewire/tidewire/bridge/port"
)

// This file groups the nodes' messages that no outage explains.

// These kinds stand for the parts of a status that are not warnings.
const (
	notReady port.ProblemKind = "not_ready"
	differs  port.ProblemKind = "differs"
	noCopy   port.ProblemKind = "no_copy"
	exposed  port.ProblemKind = "open"
)

// NoUser is the kind of the warning that a node accepts tokens that name no user.
const NoUser port.ProblemKind = "no_user"

// causesFirst orders the kinds so that each comes before those that it can explain. All others follow.
var causesFirst = []port.ProblemKind{
	port.ProblemMissing, port.ProblemAbsent, port.ProblemHidden, port.ProblemBroker, port.ProblemUnreadable, port.ProblemUncommitted,
	port.ProblemUnread, port.ProblemMemory, port.ProblemOperation,
}

// A symptom is one message of one node.
type symptom struct {
	port.TopicWarning
	node port.NodeID
}

func (s symptom) is(kinds ...port.ProblemKind) bool { return slices.Contains(kinds, s.Kind) }

func (s symptom) isFailureOf(operations ...string) bool {
	return s.Kind == port.ProblemOperation && slices.Contains(operations, s.Key)
}

func (s symptom) rank() int {
	if !s.is(causesFirst...) {
		return len(causesFirst)
	}
	return slices.Index(causesFirst, s.Kind)
}

// symptomsOf returns all messages of the nodes, causes first.
func symptomsOf(nodes []port.NodeStatus) (all []symptom) {
	for _, n := range nodes {
		add := func(kind port.ProblemKind, topic, key, message string) {
			all = append(all, symptom{port.TopicWarning{Kind: kind, Topic: topic, Key: key, Message: message}, n.Node})
		}
		if !n.Ready {
			add(notReady, "", string(n.Node), fmt.Sprintf("%s is not ready: %s", n.Node, strings.Join(n.NotReady, "; ")))
		}
		for _, t := range n.NotServed {
			add(t.Kind, t.Topic, t.Topic, t.Message)
		}
		for _, w := range n.Warnings {
			all = append(all, symptom{w, n.Node})
		}
		for _, d := range n.Differs {
			// Both nodes report it, and the order makes the two messages the same.
			add(differs, "", "settings", fmt.Sprintf("%s and %s differ in %s", min(n.Node, d.Node), max(n.Node, d.Node), strings.Join(d.Settings, ", ")))
		}
		for _, t := range n.State {
			if t.NoCopy != "" {
				add(noCopy, "", string(n.Node), fmt.Sprintf("%s is not on disk: %s", t.Topic, t.NoCopy))
			}
		}
		for _, message := range n.Open {
			add(exposed, "", "ports", message)
		}
	}
	slices.SortStableFunc(all, func(a, b symptom) int { return cmp.Compare(a.rank(), b.rank()) })
	return all
}

func (d *diagnosis) groupSymptoms() {
	for len(d.symptoms) > 0 {
		cause := d.symptoms[0]
		// The order does not cover operations that explain each other.
		deeper := slices.IndexFunc(d.symptoms, func(s symptom) bool { return s.explains(cause) && !cause.explains(s) })
		if deeper >= 0 {
			cause = d.symptoms[deeper]
		}
		p := describe(cause)
		p.Key, p.Cause = cause.problemKey(), cause.Message
		d.add(p, cause.explains)
		if cause.is(port.ProblemAbsent, port.ProblemHidden, port.ProblemBroker, port.ProblemUnreadable, port.ProblemUncommitted, port.ProblemUnread, notReady) {
			d.explainsUnread = true
		}
	}
}

// lacksTopic is true for both phases of a deletion, which the nodes enter at different times.
func (s symptom) lacksTopic() bool { return s.is(port.ProblemAbsent, port.ProblemMissing) }

func (s symptom) problemKey() string {
	if s.lacksTopic() {
		return "no topic " + s.Topic
	}
	return fmt.Sprintf("%s %s %s", s.Kind, s.Topic, cmp.Or(s.Key, s.Message))
}

// explains reports whether another symptom has the same cause as s, or follows from it.
func (s symptom) explains(other symptom) bool {
	sameTopic := other.Topic == s.Topic
	if other.Identity() == s.Identity() || sameTopic && s.lacksTopic() && other.lacksTopic() {
		return true
	}
	deniesClients := sameTopic && other.is(port.ProblemPermissions)
	isNotRead := sameTopic && other.is(port.ProblemBroker, port.ProblemUnreadable, port.ProblemUnread)
	switch s.Kind {
	case port.ProblemMissing:
		return deniesClients || isNotRead
	case port.ProblemAbsent, port.ProblemHidden:
		return deniesClients || isNotRead || other.isFailureOf("metadata", "fetch", "commit")
	case port.ProblemBroker:
		return deniesClients || other.is(s.Kind) || other.isFailureOf("fetch", "produce")
	case port.ProblemUnreadable:
		return deniesClients || other.isFailureOf("fetch")
	case port.ProblemUncommitted, port.ProblemUnread:
		return deniesClients || other.is(s.Kind)
	case port.ProblemMemory:
		return s.Key == "refused" && (deniesClients || other.is(s.Kind))
	case port.ProblemOperation:
		return s.Key == "login" && other.is(s.Kind) || s.Key == "group" && other.isFailureOf("commit")
	}
	return false
}

// describe returns what a problem says besides the node's own message.
func describe(s symptom) Problem {
	const noRecords = "Subscribers get no new records of these partitions."
	switch s.Kind {
	case port.ProblemMissing:
		return Problem{Level: Degraded, Stage: Kafka, Title: "Topic " + s.Topic + " is missing", Effect: "It is served as soon as it exists."}
	case port.ProblemAbsent:
		return Problem{Level: Degraded, Stage: Kafka, Title: "Kafka does not list topic " + s.Topic,
			Effect: "Its subscribers get no new records, and keep their lists until it counts as deleted.",
			Remedy: "If Kafka has just restarted, wait. Otherwise create the topic again, or remove it from the settings."}
	case port.ProblemHidden:
		return Problem{Level: Degraded, Stage: Kafka, Title: "Topic " + s.Topic + " is missing, or Kafka's ACLs hide it", Effect: "Its subscribers get no new records.",
			Remedy: "Check the spelling of the name, and then the ACLs. A Kafka with ACLs gives the same answer for a topic that does not exist."}
	case port.ProblemBroker:
		return Problem{Level: Degraded, Stage: Kafka, Title: "Partitions have no broker that answers", Effect: noRecords,
			Remedy: "Start the broker that leads them, or check the network to it. tidewire check --kafka tries each broker."}
	case port.ProblemUnreadable:
		return Problem{Level: Degraded, Stage: Ingest, Title: "Partitions of " + s.Topic + " cannot be read", Effect: noRecords,
			Remedy: "Run tidewire check --kafka to find a missing permission. For damaged records, see the broker's log."}
	case port.ProblemUncommitted:
		return Problem{Level: Degraded, Stage: Nodes, Title: "The cluster does not commit records", Effect: noRecords,
			Remedy: "Look in the voters' logs for a full disk, an unreachable peer, or a schema registry that does not answer."}
	case port.ProblemUnread:
		return Problem{Level: Degraded, Stage: Nodes, Title: "No node reads some partitions", Effect: noRecords}
	case port.ProblemOperation:
		return Problem{Level: Degraded, Stage: Ingest, Title: "Requests to Kafka keep failing: " + cmp.Or(s.Key, string(s.node)),
			Remedy: "Run tidewire check --kafka, which names missing permissions and unreachable brokers."}
	case port.ProblemQuota:
		return Problem{Level: Notice, Stage: Kafka, Title: "Kafka's quota throttles the nodes",
			Effect: "Clients catch up more slowly. If replays are not the cause, live records and publishes are late too."}
	case port.ProblemSlowBroker:
		return Problem{Level: Notice, Stage: Kafka, Title: "Broker " + s.Key + " limits the readers of older records",
			Effect: "Clients that catch up on its partitions wait, and some that ask for the last records are told to retry."}
	case port.ProblemPermissions:
		return Problem{Level: Degraded, Stage: Apps, Title: "Rules that depend on " + s.Topic + " deny clients",
			Remedy: "Check that the topic exists, has a state, and has no lag. The rules then work again by themselves."}
	case port.ProblemMemory:
		if s.Key == "refused" {
			return Problem{Level: Degraded, Stage: Nodes, Title: "Indexes do not fit into memory"}
		}
		return Problem{Level: Notice, Stage: Nodes, Title: "The memory for indexes is nearly full"}
	case port.ProblemKeyIndex:
		return Problem{Level: Notice, Stage: Nodes, Title: "The key index keeps less of " + s.Topic + " than Kafka does"}
	case port.ProblemUnmapped:
		return Problem{Level: Notice, Stage: Nodes, Title: "Lists of " + s.Topic + " lack records"}
	case notReady:
		return Problem{Level: Degraded, Stage: Nodes, Title: string(s.node) + " is not ready",
			Remedy: "This is normal while a node starts or stops. If it lasts, read the node's log."}
	case differs:
		return Problem{Level: Notice, Stage: Nodes, Title: "The nodes' settings differ", Remedy: "Finish the rollout or the rollback, so that all nodes have the same settings."}
	case noCopy:
		return Problem{Level: Notice, Stage: Nodes, Title: string(s.node) + " reads lists from Kafka", Effect: "Lists load slowly.", Remedy: "Check the node's disk and its free space."}
	case NoUser:
		return Problem{Level: Notice, Stage: Apps, Title: "Some tokens name no user"}
	case exposed:
		return Problem{Level: Notice, Stage: Nodes, Title: "The configuration leaves access open"}
	}
	return Problem{Level: Notice, Stage: Nodes, Title: "Check topic " + s.Topic}
}
