package health

import (
	"fmt"
	"slices"
	"time"

	"github.com/tidewire/tidewire/bridge/port"
)

// This file finds the problems that show only in figures.

// MaxBehind is how long a record may wait in Kafka before its topic counts as lagging. A number of records would not
// do as the limit, because a busy topic always has many on their way.
const MaxBehind = 5 * time.Second

func (d *diagnosis) findBacklogs() {
	if d.readsNothing() {
		return
	}
	transactions := map[string]port.OpenTransaction{}
	isStuck := map[string]bool{}
	for _, n := range d.Nodes {
		for _, t := range n.NotServed {
			isStuck[t.Topic] = true
		}
		if n.Kafka != nil {
			for _, open := range n.Kafka.OpenTransactions {
				transactions[open.Topic] = open
			}
		}
	}
	var slow []string
	var total Progress
	for _, t := range d.topics {
		open, waits := transactions[t.Topic]
		switch {
		case t.Behind < MaxBehind || isStuck[t.Topic]:
		case waits:
			d.problems = append(d.problems, Problem{
				Key: "transaction " + t.Topic, Level: Degraded, Stage: Ingest, Title: "Topic " + t.Topic + " lags", Effect: backlog(t),
				Cause:  fmt.Sprintf("A transaction is open at offset %d of partition %d, and no record after it can be read.", open.Offset, open.Partition),
				Remedy: "Let its producer commit sooner. If the producer is gone, wait for the transaction's timeout, or abort it with kafka-transactions.sh.",
			})
		default:
			slow = append(slow, t.Topic)
			total.Lag, total.Behind = total.Lag+t.Lag, max(total.Behind, t.Behind)
		}
	}
	if len(slow) > 0 {
		d.problems = append(d.problems, Problem{
			Key: "backlog", Level: Degraded, Stage: Ingest, Effect: backlog(total),
			Title:  fmt.Sprintf(plural(len(slow), "Topic %s lags", "Topics %s lag"), names(slow)),
			Cause:  "The cluster has not caught up with what producers have written.",
			Remedy: "If the lag does not fall, check the voters' CPU and disks, the schema registry, and Kafka's quota (tidewire_kafka_throttled_seconds_total).",
		})
	}
}

func backlog(t Progress) string {
	return fmt.Sprintf("%d %s in Kafka, the oldest for at least %s.", t.Lag, plural(t.Lag, "record waits", "records wait"), t.Behind.Truncate(time.Second))
}

// findUnread covers the seconds before a node can name a cause, in which the cluster must not look healthy.
func (d *diagnosis) findUnread() {
	if d.explainsUnread {
		return
	}
	var unread []string
	for _, t := range d.topics {
		if t.Unknown > 0 {
			unread = append(unread, t.Topic)
		}
	}
	switch {
	case len(unread) > 0:
		d.problems = append(d.problems, Problem{
			Key: "unknown lag", Level: Degraded, Stage: Ingest, Title: "The lag of " + names(unread) + " is unknown",
			Cause:  "No coordinator has a recent answer from Kafka for some partitions.",
			Remedy: "This is normal for a few seconds with new partitions, and during an election, in Kafka or among the nodes. If it lasts, the cause appears here.",
		})
	case len(d.topics) == 0 && !slices.ContainsFunc(d.problems, func(p Problem) bool { return p.Stage == Kafka }):
		d.problems = append(d.problems, Problem{
			Key: "no topics", Level: Degraded, Stage: Ingest, Title: "No topic is read",
			Cause: "The cluster has not started any partition.", Remedy: "Name the topics that apps may read in TIDEWIRE_KAFKA_TOPICS.",
		})
	}
}

// findBlockedClients gives only a notice, because among many phones some are always out of reach.
func (d *diagnosis) findBlockedClients() {
	var blocked int64
	var ids []port.NodeID
	for _, n := range d.Nodes {
		if n.Blocked > 0 {
			blocked += n.Blocked
			ids = append(ids, n.Node)
		}
	}
	if blocked > 0 {
		d.problems = append(d.problems, Problem{
			Key: "blocked", Level: Notice, Stage: Apps, Title: fmt.Sprintf("%d %s blocked", blocked, plural(blocked, "connection is", "connections are")),
			Effect: "Other clients are not delayed.", Cause: "The app or its network takes no data.",
			Remedy: "See who it is under Sessions, in the console of " + names(ids) + ".",
		})
	}
}
