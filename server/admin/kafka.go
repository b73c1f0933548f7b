package admin

import (
	"context"
	"errors"
	"fmt"
	"mime"
	"net/http"
	"strings"
	"time"

	"github.com/rs/zerolog"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/mono"
	"github.com/tidewire/tidewire/internal/timetext"
	"github.com/tidewire/tidewire/server/config"
	"github.com/tidewire/tidewire/server/kafkaid"
)

// The admin port of any voter changes where the cluster reads in Kafka:
//
//	POST /admin/failover   {"to":"CLUSTER_ID"}
//	POST /admin/seek       {"topic":"orders","to":"latest"}; or "earliest", or a time as in RFC 3339
//
// The answers have a line of JSON for each step, as those of changes of the members do.

// KafkaChange is the body of both requests.
type KafkaChange struct {
	Topic string `json:"topic"`
	To    string `json:"to"`
	// DryRun ends the request after its plan, and Force carries it out whatever the plan finds.
	DryRun bool `json:"dry_run,omitempty"`
	Force  bool `json:"force,omitempty"`
	// SkipSurplus and Brokers are only for a failover. Brokers names the mirror of a dry run, with commas.
	SkipSurplus bool   `json:"skip_surplus,omitempty"`
	Brokers     string `json:"brokers,omitempty"`
}

const (
	// maxRefusedNames is how many topics a refusal names. The plan above it has all.
	maxRefusedNames = 10
	// seekRetry is the pause before a seek asks the leader of a group again.
	seekRetry = 100 * time.Millisecond
)

// A Mover carries out failovers and seeks. It keeps nothing between requests: the gate and the ledgers have
// their results. All fields must be set.
type Mover struct {
	Config      *config.Config
	Log         zerolog.Logger
	Bridge      *bridge.Bridge
	KafkaGate   *kafkaid.Gate
	Replication Replication
	// KafkaTopics returns Kafka's last list of topics, if there has been one.
	KafkaTopics func() (topics map[string]bridge.TopicMeta, isListed bool)
	// OtherKafka returns an error if the node reaches only another Kafka cluster than its own.
	OtherKafka func() error
}

func (m *Mover) routes(mux *http.ServeMux) {
	mux.Handle("POST /admin/failover", m.handler(m.failOver))
	mux.Handle("POST /admin/seek", m.handler(m.seek))
}

func (m *Mover) handler(change func(ctx context.Context, c KafkaChange, out changeOutput) error) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if kind, _, err := mime.ParseMediaType(r.Header.Get("Content-Type")); err != nil || kind != "application/json" {
			http.Error(w, "want a body of application/json", http.StatusUnsupportedMediaType)
			return
		}
		var c KafkaChange
		switch err := readStrict(w, r, maxMembersChange, &c); {
		case err != nil:
			http.Error(w, "want a JSON object: "+err.Error(), http.StatusBadRequest)
			return
		case m.Config.Edge:
			http.Error(w, "this node is an edge: ask a voter", http.StatusMisdirectedRequest)
			return
		case !m.Replication.IsUp():
			http.Error(w, "starting", http.StatusServiceUnavailable)
			return
		}
		log := m.Log.With().Str("path", r.URL.Path).Str("topic", c.Topic).Str("to", c.To).Str("remote", r.RemoteAddr).
			Bool("dry_run", c.DryRun).Bool("force", c.Force).Bool("skip_surplus", c.SkipSurplus).Str("brokers", c.Brokers).Logger()
		log.Info().Msg("an operator changes where the cluster reads in Kafka")
		send := progressLines(w)
		_ = http.NewResponseController(w).Flush() // So a client that times out knows that the node has its request.
		err := change(r.Context(), c, send)
		if err != nil {
			log.Warn().Err(err).Msg("could not finish changing where the cluster reads")
			send(MembersEvent{Error: err.Error()})
			return
		}
		send(MembersEvent{Done: true})
	}
}

// changeOutput sends a line of the answer.
type changeOutput func(MembersEvent)

func (send changeOutput) tell(format string, args ...any) {
	send(MembersEvent{Progress: fmt.Sprintf(format, args...)})
}

// review prints the plans of a change, and returns an error if the change must not begin. failure is why there are none.
func (send changeOutput) review(ctx context.Context, c KafkaChange, plans []bridge.MovePlan, failure error) error {
	switch {
	case ctx.Err() != nil: // The operator has interrupted the command.
		return ctx.Err()
	case failure != nil && c.DryRun:
		return fmt.Errorf("cannot make a plan: %w", failure)
	case failure != nil && !c.Force:
		return fmt.Errorf("cannot make a plan: %w. Nothing has changed. Try again, or add -force to go on without one", failure)
	case failure != nil:
		send.tell("warning: cannot make a plan: %v", failure)
		return nil
	}
	var refused []string
	for _, plan := range plans {
		send(MembersEvent{Progress: plan.Topic + " " + plan.Summary + ".", Plan: &plan})
		for _, text := range plan.Refusals {
			send.tell("  problem: %s.", text)
		}
		for _, text := range plan.Warnings {
			send.tell("  warning: %s.", text)
		}
		if len(plan.Refusals) > 0 {
			refused = append(refused, plan.Topic)
		}
	}
	if len(refused) == 0 || c.Force {
		return nil
	}
	if len(refused) > maxRefusedNames {
		refused = append(refused[:maxRefusedNames], "others")
	}
	return fmt.Errorf("refused, because apps would lose more than the mirror's lag in %s. Nothing has changed. "+
		"Correct the problems above, or add -force to move all the same", strings.Join(refused, ", "))
}

// seek makes the cluster continue at another place in a topic.
func (m *Mover) seek(ctx context.Context, c KafkaChange, out changeOutput) error {
	to, err := parseSeekTime(c.To, time.Now())
	if err != nil {
		return err
	}
	err = m.OtherKafka()
	if err != nil {
		return fmt.Errorf("finish the failover first: %w", err)
	}
	topics, _ := m.KafkaTopics()
	topic := topics[c.Topic]
	if !topic.Exposed {
		return fmt.Errorf("the cluster does not read a topic %q: name one in Kafka that TIDEWIRE_KAFKA_TOPICS selects, not a mapping", c.Topic)
	}
	err = m.awaitMajority(ctx, out)
	if err != nil {
		return err
	}
	plan, err := m.Bridge.PlanSeek(ctx, c.Topic, to)
	err = out.review(ctx, c, []bridge.MovePlan{plan}, err)
	if err != nil || c.DryRun {
		return err
	}
	partitions := make([]int, m.Config.Groups)
	for i := range topic.Partitions {
		partitions[bridge.GroupOf(bridge.TopicPartition{Topic: c.Topic, Partition: i}, m.Config.Groups)]++
	}
	done := 0
	for group, count := range partitions {
		if count == 0 {
			continue
		}
		if err := m.seekInGroup(ctx, bridge.GroupID(group), c.Topic, to); err != nil {
			return fmt.Errorf("%d of %d partitions are done: %w", done, topic.Partitions, err)
		}
		done += count
		out.tell("%d of %d partitions are done", done, topic.Partitions)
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
	t, ok := timetext.ParseInstant(to, now)
	switch {
	case !ok:
		return t, fmt.Errorf("%q is neither latest, earliest nor a time such as 2026-03-01T09:30:00Z or an age such as 2h or 7d", to)
	case t.After(now):
		// A wrong time zone would otherwise skip records that the operator wanted to get again.
		return t, fmt.Errorf("%s is in the future: to skip all that Kafka has, seek to latest", to)
	}
	return t, nil
}

// seekInGroup seeks through the leader of a group, as soon as there is one.
func (m *Mover) seekInGroup(ctx context.Context, group bridge.GroupID, topic string, to time.Time) error {
	for {
		err := bridge.ErrNotCoordinator
		switch leader, ok := m.Replication.Cluster().Leader(group); {
		case ok && leader == m.Config.NodeID:
			err = m.Bridge.LocalSeek(ctx, group, topic, to)
		case ok:
			err = m.Replication.Voter().Seek(ctx, leader, group, topic, to)
		}
		if !errors.Is(err, bridge.ErrNotCoordinator) || mono.Sleep(ctx, seekRetry) != nil {
			return err
		}
	}
}
