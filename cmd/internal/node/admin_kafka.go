package node

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"mime"
	"net/http"
	"slices"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/mono"
)

// The admin port of any voter changes where the cluster reads in Kafka:
//
//	POST /admin/failover   {"to":"CLUSTER_ID"}
//	POST /admin/seek       {"topic":"orders","to":"latest"}; or "earliest", or a time as in RFC 3339
//
// The answers have a line of JSON for each step, as those of changes of the members do.

// kafkaChange is the body of both requests.
type kafkaChange struct {
	Topic string `json:"topic"`
	To    string `json:"to"`
}

const (
	// failoverPoll is how often a failover looks whether it is complete.
	failoverPoll = 100 * time.Millisecond
	// seekRetry is the pause before a seek asks the leader of a group again.
	seekRetry = 100 * time.Millisecond
)

var errOlderVoter = errors.New("a voter runs release 0.5.0 or older: upgrade it, or remove it from the cluster")

func (n *Node) kafkaRoutes(mux *http.ServeMux) {
	mux.Handle("POST /admin/failover", n.kafkaChange(n.failOver))
	mux.Handle("POST /admin/seek", n.kafkaChange(n.seek))
}

func (n *Node) kafkaChange(change func(ctx context.Context, c kafkaChange, tell func(string)) error) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if kind, _, err := mime.ParseMediaType(r.Header.Get("Content-Type")); err != nil || kind != "application/json" {
			http.Error(w, "want a body of application/json", http.StatusUnsupportedMediaType)
			return
		}
		var c kafkaChange
		body := json.NewDecoder(http.MaxBytesReader(w, r.Body, maxMembersChange))
		body.DisallowUnknownFields()
		switch err := body.Decode(&c); {
		case err != nil:
			http.Error(w, "want a JSON object: "+err.Error(), http.StatusBadRequest)
			return
		case n.cfg.Edge:
			http.Error(w, "this node is an edge: ask a voter", http.StatusMisdirectedRequest)
			return
		case !n.isUp():
			http.Error(w, "starting", http.StatusServiceUnavailable)
			return
		}
		log := n.log.With().Str("path", r.URL.Path).Str("topic", c.Topic).Str("to", c.To).Str("remote", r.RemoteAddr).Logger()
		log.Info().Msg("an operator changes where the cluster reads in Kafka")
		send := progressLines(w)
		err := errOlderVoter
		if !n.replication.Lacks(bridge.KnowsMoves) {
			err = change(r.Context(), c, func(s string) { send(MembersEvent{Progress: s}) })
		}
		if err != nil {
			log.Warn().Err(err).Msg("could not finish changing where the cluster reads")
			send(MembersEvent{Error: err.Error()})
			return
		}
		send(MembersEvent{Done: true})
	}
}

// failOver moves the cluster to the Kafka with a cluster id, and waits until all partitions continue there.
func (n *Node) failOver(ctx context.Context, c kafkaChange, tell func(string)) error {
	own := n.kafkaGate.Report()
	if err := n.kafkaGate.Retired(); err != nil {
		return fmt.Errorf("ask another node: %w", err)
	}
	// The id must be that of a broker which has answered, so that a slip cannot take all nodes away from Kafka.
	if c.To == "" || c.To != own.Reached {
		return fmt.Errorf("node %s reaches %s, not %q: first restart it with the new Kafka in TIDEWIRE_KAFKA_BROKERS", n.cfg.NodeID, describeKafka(own.Reached), c.To)
	}
	// A node that has lost its file has the right id, but no longer the number that its ledgers have.
	if own.Binding.ID != c.To || own.Binding.Failover == 0 && len(n.bridge.Unmoved()) > 0 {
		if err := n.kafkaGate.FailOver(c.To, time.Now()); err != nil {
			return err
		}
	}
	tell(fmt.Sprintf("the cluster belongs to the Kafka cluster %q", c.To))
	for told := ""; ; {
		lacks := n.failoverLacks()
		if lacks == "" {
			return n.checkMirrored()
		}
		if lacks != told {
			tell(lacks)
			told = lacks
		}
		if err := mono.Sleep(ctx, failoverPoll); err != nil {
			return err
		}
	}
}

// checkMirrored returns an error that names the topics of which the mirror lacks partitions.
func (n *Node) checkMirrored() error {
	topics := n.bridge.NotMirrored()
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

// failoverLacks says what a failover waits for. It is empty if the failover is complete.
func (n *Node) failoverLacks() string {
	if n.kafkaTopics.Load() == nil {
		return "waiting for Kafka's list of topics"
	}
	if isCaughtUp, _ := n.replication.CaughtUp(); !isCaughtUp {
		return "waiting for a majority of the voters"
	}
	var coordinators []bridge.NodeID
	unmoved := n.bridge.Unmoved()
	for _, tp := range unmoved {
		if node, ok := n.bridge.Coordinator(tp); ok && !slices.Contains(coordinators, node) {
			coordinators = append(coordinators, node)
		}
	}
	if len(unmoved) == 0 {
		return ""
	}
	slices.Sort(coordinators)
	return fmt.Sprintf("waiting for %d partitions, which these nodes coordinate: %v", len(unmoved), coordinators)
}

// seek makes the cluster continue at another place in a topic.
func (n *Node) seek(ctx context.Context, c kafkaChange, tell func(string)) error {
	to, err := parseSeekTime(c.To, time.Now())
	if err != nil {
		return err
	}
	var topic bridge.TopicMeta
	if topics := n.kafkaTopics.Load(); topics != nil {
		topic = (*topics)[c.Topic]
	}
	if !topic.Exposed {
		return fmt.Errorf("the cluster does not read a topic %q: name one in Kafka that TIDEWIRE_KAFKA_TOPICS selects, not a mapping", c.Topic)
	}
	partitions := make([]int, n.cfg.Groups)
	for i := range topic.Partitions {
		partitions[bridge.GroupOf(bridge.TopicPartition{Topic: c.Topic, Partition: i}, n.cfg.Groups)]++
	}
	done := 0
	for group, count := range partitions {
		if count == 0 {
			continue
		}
		if err := n.seekInGroup(ctx, bridge.GroupID(group), c.Topic, to); err != nil {
			return fmt.Errorf("%d of %d partitions are done: %w", done, topic.Partitions, err)
		}
		done += count
		tell(fmt.Sprintf("%d of %d partitions are done", done, topic.Partitions))
	}
	return nil
}

// parseSeekTime returns the time for bridge.Bridge.LocalSeek.
func parseSeekTime(to string, now time.Time) (time.Time, error) {
	switch to {
	case "latest":
		return time.Time{}, nil
	case "earliest":
		return time.UnixMilli(0), nil
	}
	t, err := time.Parse(time.RFC3339, to)
	switch {
	case err != nil || t.Before(time.UnixMilli(0)):
		return t, fmt.Errorf("%q is neither latest, earliest nor a time such as 2026-03-01T09:30:00Z", to)
	case t.After(now):
		// A wrong time zone would otherwise skip records that the operator wanted to get again.
		return t, fmt.Errorf("%s is in the future: to skip all that Kafka has, seek to latest", to)
	}
	return t, nil
}

// seekInGroup seeks through the leader of a group, as soon as there is one.
func (n *Node) seekInGroup(ctx context.Context, group bridge.GroupID, topic string, to time.Time) error {
	for {
		err := bridge.ErrNotCoordinator
		switch leader, ok := n.replication.Leader(group); {
		case ok && leader == n.cfg.NodeID:
			err = n.bridge.LocalSeek(ctx, group, topic, to)
		case ok:
			err = n.voter.Seek(ctx, leader, group, topic, to)
		}
		if !errors.Is(err, bridge.ErrNotCoordinator) || mono.Sleep(ctx, seekRetry) != nil {
			return err
		}
	}
}
