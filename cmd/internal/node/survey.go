package node

import (
	"bytes"
	"context"
	"encoding/json"
	"reflect"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/cmd/internal/kafkaid"
	"github.com/tidewire/tidewire/cmd/internal/survey"
	"github.com/tidewire/tidewire/internal/diskfull"
	"github.com/tidewire/tidewire/internal/limiter"
	"github.com/tidewire/tidewire/replication/election"
)

// This file asks the voters what they are set up to serve, and publishes what package survey concludes.

const (
	// surveyEvery is the pause between two rounds, and the time limit of one.
	surveyEvery = time.Second
	// olderEvery is how often a node of an older release is asked for its status, which may be large.
	olderEvery = 4 * time.Second
	// undecidedEvery is the pause between two rounds while the node cannot use Kafka without the voters' answers.
	undecidedEvery = 50 * time.Millisecond
)

// surveyed is the result of a round.
type surveyed struct {
	*survey.Result
	setup []byte // Result.Setup as JSON
}

// A respondent is a voter that is asked. Only its own goroutine of a round changes it.
type respondent struct {
	text     []byte       // of its last setup; nil: it is an older node
	setup    survey.Setup // decoded from text
	status   bridge.NodeStatus
	statusAt time.Time
	answered bool // in this round
	isAlive  bool // It has answered the request for its setup in this round, even if it has none.
}

// buildSurvey gives the node a result for the time before the first round.
func (n *Node) buildSurvey() error {
	n.publishSurvey(&survey.Result{Setup: survey.Setup{Settings: n.cfg.Shared}})
	n.metrics.registry.MustRegister(differsMetric{n})
	return nil
}

func (n *Node) publishSurvey(r *survey.Result) {
	r.Setup.Kafka = new(n.kafkaGate.Report())
	text, _ := json.Marshal(r.Setup) // cannot fail
	n.surveyed.Store(&surveyed{Result: r, setup: text})
}

// setup and coverage are for replication.Config.
func (n *Node) setup() []byte { return n.surveyed.Load().setup }

func (n *Node) coverage(id bridge.NodeID, g bridge.GroupID) election.Coverage {
	return n.surveyed.Load().Coverage(id, g)
}

// runSurvey makes rounds until ctx ends.
func (n *Node) runSurvey(ctx context.Context) {
	s := survey.New(survey.Config{
		Node:       n.cfg.NodeID,
		Groups:     n.cfg.Groups,
		Settings:   n.cfg.Shared,
		HasStarted: n.bridge.HasStarted,
		Selects: func(topic string) (read, publish bool) {
			return n.cfg.Topics.Match(topic, false), n.cfg.PublishTopics.Match(topic, false)
		},
	})
	var voters map[bridge.NodeID]*respondent
	var failover uint64
	rarely := n.log.Sample(limiter.LogSampler(1, time.Minute))
	for {
		voters = n.askVoters(ctx, voters)
		err := n.kafkaGate.Hear(n.kafkaReports(voters))
		if diskfull.Is(err) {
			rarely.Warn().Err(err).Msg("the disk is full: cannot store Kafka's cluster id, will try again")
		} else if err != nil {
			n.fail(err)
		}
		if latest := n.kafkaGate.Report().Binding.Failover; latest != failover {
			failover = latest
			n.bridge.FailoverChanged()
		}
		now := time.Now()
		for id, v := range voters {
			switch {
			case !v.answered:
			case v.text == nil:
				s.HearOlder(now, id, v.status)
			default:
				s.Hear(now, id, v.setup)
			}
		}
		result := s.Conclude(now, n.ownState())
		n.logSurvey(n.surveyed.Load().Result, result)
		n.publishSurvey(result)
		pause := surveyEvery
		if own := n.kafkaGate.Report(); own.Binding.ID == "" && own.Reached != "" {
			pause = undecidedEvery
		}
		select {
		case <-time.After(pause):
		case <-n.kafkaGate.News():
		case <-ctx.Done():
			return
		}
	}
}

// kafkaReports returns what the other voters have said about their Kafka in this round.
func (n *Node) kafkaReports(others map[bridge.NodeID]*respondent) kafkaid.Voters {
	voters := kafkaid.Voters{Count: len(others)}
	if slices.Contains(n.replication.MemberIDs(), n.cfg.NodeID) {
		voters.Count++
		voters.IsVoter = true
	}
	for _, v := range others {
		switch {
		case !v.isAlive:
		case v.text == nil || v.setup.Kafka == nil:
			voters.Older++
		default:
			voters.Reports = append(voters.Reports, *v.setup.Kafka)
		}
	}
	return voters
}

// askVoters asks all other voters at the same time. last is its result of the round before.
func (n *Node) askVoters(ctx context.Context, last map[bridge.NodeID]*respondent) map[bridge.NodeID]*respondent {
	ctx, cancel := context.WithTimeout(ctx, surveyEvery)
	defer cancel()
	voters := make(map[bridge.NodeID]*respondent)
	var asks sync.WaitGroup
	for _, id := range n.replication.MemberIDs() {
		if id == n.cfg.NodeID {
			continue
		}
		v := last[id]
		if v == nil {
			v = new(respondent)
		}
		voters[id] = v
		asks.Go(func() { v.answered = n.askVoter(ctx, id, v) })
	}
	asks.Wait()
	return voters
}

// askVoter brings a respondent up to date, and reports whether it has.
func (n *Node) askVoter(ctx context.Context, id bridge.NodeID, v *respondent) bool {
	text, err := n.replication.Setup(ctx, id, v.text)
	v.isAlive = err == nil
	if err != nil {
		v.statusAt = time.Time{} // it may be restarting
		return false             // other parts report a node that does not answer
	}
	if text == nil {
		v.text = nil
		if time.Since(v.statusAt) < olderEvery && !survey.IsYoung(v.status) {
			return false
		}
		v.statusAt = time.Now()
		v.status, err = n.replication.Status(ctx, id)
		return err == nil
	}
	if !bytes.Equal(text, v.text) {
		var setup survey.Setup
		if json.Unmarshal(text, &setup) != nil {
			return false
		}
		v.text, v.setup = text, setup
	}
	return true
}

func (n *Node) ownState() survey.Own {
	own := survey.Own{Starting: n.bridge.Starting()}
	for g := range bridge.GroupID(n.cfg.Groups) {
		leader, _ := n.replication.Leader(g)
		own.Leaders = append(own.Leaders, leader)
	}
	if topics := n.kafkaTopics.Load(); topics != nil {
		own.Topics = make(map[string]survey.Topic)
		for name, m := range *topics {
			if (m.Exposed || m.Publish) && !m.Hidden {
				own.Topics[name] = survey.Topic{Partitions: m.Partitions, Read: m.Exposed, Publish: m.Publish}
			}
		}
	}
	return own
}

// logSurvey logs what is new in a result.
func (n *Node) logSurvey(before, now *survey.Result) {
	for _, d := range now.Differs {
		if !slices.ContainsFunc(before.Differs, func(old port.DifferentSettings) bool { return reflect.DeepEqual(old, d) }) {
			n.log.Warn().Str("peer", string(d.Node)).Strs("settings", d.Settings).Msg("another node has other settings: give all nodes the same")
		}
	}
	for _, topic := range now.NotServed {
		if !slices.Contains(before.NotServed, topic) {
			n.log.Warn().Str("topic", topic.Topic).Msg(topic.Message)
		}
	}
}

// stuck returns how many partitions are not read, whatever the cause, and why, by topic.
func (n *Node) stuck() (partitions int, topics []bridge.NotServed) {
	partitions, topics = n.feed.Stuck()
	r := n.surveyed.Load()
	return partitions + r.Unread, append(topics, r.NotServed...)
}

// differsMetric names the settings in which this node differs from a voter.
type differsMetric struct{ n *Node }

var differsDesc = prometheus.NewDesc("tidewire_settings_differ", "Voters that have set this variable in another way than this node.", []string{"setting"}, nil)

func (differsMetric) Describe(ch chan<- *prometheus.Desc) { ch <- differsDesc }

func (m differsMetric) Collect(ch chan<- prometheus.Metric) {
	voters := map[string]float64{}
	for _, d := range m.n.surveyed.Load().Differs {
		for _, name := range d.Settings {
			voters[name]++
		}
	}
	for name, count := range voters {
		ch <- prometheus.MustNewConstMetric(differsDesc, prometheus.GaugeValue, count, name)
	}
}
