package survey

import (
	"bytes"
	"context"
	"encoding/json"
	"reflect"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/rs/zerolog"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/internal/diskfull"
	"github.com/tidewire/tidewire/internal/limiter"
	"github.com/tidewire/tidewire/replication/election"
	"github.com/tidewire/tidewire/server/kafkaid"
)

const (
	// surveyEvery is the pause between two rounds, and the time limit of one.
	surveyEvery = time.Second
	// undecidedEvery is the pause between two rounds while the node cannot use Kafka without the voters' answers.
	undecidedEvery = 50 * time.Millisecond
)

// surveyed is the result of a round.
type surveyed struct {
	*Result
	setup []byte // Result.Setup as JSON
}

// A respondent is a voter that is asked. Only its own goroutine of a round changes it.
type respondent struct {
	text     []byte // of its last setup
	setup    Setup  // decoded from text
	answered bool   // in this round
}

// PollerConfig has what a Poller uses of a node. All fields must be set.
type PollerConfig struct {
	Config
	Log    zerolog.Logger
	Bridge *bridge.Bridge
	// KafkaGate is told which Kafka the other voters belong to.
	KafkaGate *kafkaid.Gate
	// KafkaTopics returns Kafka's last list of topics, if there has been one.
	KafkaTopics func() (topics map[string]bridge.TopicMeta, isListed bool)
	// Fail stops the node because of an error.
	Fail func(error)
}

// Peers is how a voter or an edge node reaches the voters.
type Peers interface {
	MemberIDs() []bridge.NodeID
	Leader(bridge.GroupID) (node bridge.NodeID, ok bool)
	Setup(ctx context.Context, node bridge.NodeID, known []byte) ([]byte, error)
}

// A Poller asks the voters what they are set up to serve, and publishes what a Survey concludes from that.
// It always has a result, which only Run replaces, and which any goroutine may read.
type Poller struct {
	cfg  PollerConfig
	last atomic.Pointer[surveyed]
}

// NewPoller returns a Poller with a result for the time before the first round. It takes no Peers, because
// replication needs that result as soon as it opens.
func NewPoller(cfg PollerConfig) *Poller {
	p := &Poller{cfg: cfg}
	p.publish(&Result{Setup: Setup{Settings: cfg.Settings}})
	return p
}

func (p *Poller) publish(r *Result) {
	r.Setup.Kafka = new(p.cfg.KafkaGate.Report())
	text, _ := json.Marshal(r.Setup) // cannot fail
	p.last.Store(&surveyed{Result: r, setup: text})
}

// Result returns the result of the last round.
func (p *Poller) Result() *Result { return p.last.Load().Result }

// Setup returns this node's setup as JSON, for the other nodes.
func (p *Poller) Setup() []byte { return p.last.Load().setup }

// Coverage returns how much of a group a node would serve, as of the last round.
func (p *Poller) Coverage(id bridge.NodeID, g bridge.GroupID) election.Coverage {
	return p.last.Load().Coverage(id, g)
}

// Run makes rounds until ctx ends.
func (p *Poller) Run(ctx context.Context, peers Peers) {
	s := New(p.cfg.Config)
	var voters map[bridge.NodeID]*respondent
	var failover uint64
	rarely := p.cfg.Log.Sample(limiter.LogSampler(1, time.Minute))
	for {
		voters = p.askVoters(ctx, peers, voters)
		err := p.cfg.KafkaGate.Hear(p.kafkaReports(peers, voters))
		if diskfull.Is(err) {
			rarely.Warn().Err(err).Msg("the disk is full: cannot store Kafka's cluster id, will try again")
		} else if err != nil {
			p.cfg.Fail(err)
		}
		if latest := p.cfg.KafkaGate.Report().Binding.Failover; latest != failover {
			failover = latest
			p.cfg.Bridge.FailoverChanged()
		}
		now := time.Now()
		for id, v := range voters {
			if v.answered {
				s.Hear(now, id, v.setup)
			}
		}
		result := s.Conclude(now, p.ownState(peers))
		p.logChanges(p.Result(), result)
		p.publish(result)
		pause := surveyEvery
		if own := p.cfg.KafkaGate.Report(); own.Binding.ID == "" && own.Reached != "" {
			pause = undecidedEvery
		}
		select {
		case <-time.After(pause):
		case <-p.cfg.KafkaGate.News():
		case <-ctx.Done():
			return
		}
	}
}

// kafkaReports returns what the other voters have said about their Kafka in this round.
func (p *Poller) kafkaReports(peers Peers, others map[bridge.NodeID]*respondent) kafkaid.Voters {
	voters := kafkaid.Voters{Count: len(others)}
	if slices.Contains(peers.MemberIDs(), p.cfg.Node) {
		voters.Count++
		voters.IsVoter = true
	}
	for _, v := range others {
		if v.answered && v.setup.Kafka != nil {
			voters.Reports = append(voters.Reports, *v.setup.Kafka)
		}
	}
	return voters
}

// askVoters asks all other voters at the same time. last is its result of the round before.
func (p *Poller) askVoters(ctx context.Context, peers Peers, last map[bridge.NodeID]*respondent) map[bridge.NodeID]*respondent {
	ctx, cancel := context.WithTimeout(ctx, surveyEvery)
	defer cancel()
	voters := make(map[bridge.NodeID]*respondent)
	var asks sync.WaitGroup
	for _, id := range peers.MemberIDs() {
		if id == p.cfg.Node {
			continue
		}
		v := last[id]
		if v == nil {
			v = new(respondent)
		}
		voters[id] = v
		asks.Go(func() { v.answered = askVoter(ctx, peers, id, v) })
	}
	asks.Wait()
	return voters
}

// askVoter brings a respondent up to date, and reports whether it has.
func askVoter(ctx context.Context, peers Peers, id bridge.NodeID, v *respondent) bool {
	text, err := peers.Setup(ctx, id, v.text)
	if err != nil || text == nil {
		return false // other parts report a node that does not answer
	}
	if !bytes.Equal(text, v.text) {
		var setup Setup
		if json.Unmarshal(text, &setup) != nil {
			return false
		}
		v.text, v.setup = text, setup
	}
	return true
}

func (p *Poller) ownState(peers Peers) Own {
	own := Own{Starting: p.cfg.Bridge.Starting()}
	for g := range bridge.GroupID(p.cfg.Groups) {
		leader, _ := peers.Leader(g)
		own.Leaders = append(own.Leaders, leader)
	}
	if topics, isListed := p.cfg.KafkaTopics(); isListed {
		own.Topics = make(map[string]Topic)
		for name, m := range topics {
			if (m.Exposed || m.Publish) && !m.Hidden {
				own.Topics[name] = Topic{Partitions: m.Partitions, Read: m.Exposed, Publish: m.Publish}
			}
		}
	}
	return own
}

// logChanges logs what is new in a result.
func (p *Poller) logChanges(before, now *Result) {
	for _, d := range now.Differs {
		if !slices.ContainsFunc(before.Differs, func(old port.DifferentSettings) bool { return reflect.DeepEqual(old, d) }) {
			p.cfg.Log.Warn().Str("peer", string(d.Node)).Strs("settings", d.Settings).Msg("another node has other settings: give all nodes the same")
		}
	}
	for _, topic := range now.NotServed {
		if !slices.Contains(before.NotServed, topic) {
			p.cfg.Log.Warn().Str("topic", topic.Topic).Msg(topic.Message)
		}
	}
}

// Collector returns the metrics of the survey.
func (p *Poller) Collector() prometheus.Collector { return differsMetric{p} }

// differsMetric names the settings in which this node differs from a voter.
type differsMetric struct{ poller *Poller }

var differsDesc = prometheus.NewDesc("tidewire_settings_differ", "Voters that have set this variable in another way than this node.", []string{"setting"}, nil)

func (differsMetric) Describe(ch chan<- *prometheus.Desc) { ch <- differsDesc }

func (m differsMetric) Collect(ch chan<- prometheus.Metric) {
	voters := map[string]float64{}
	for _, d := range m.poller.Result().Differs {
		for _, name := range d.Settings {
			voters[name]++
		}
	}
	for name, count := range voters {
		ch <- prometheus.MustNewConstMetric(differsDesc, prometheus.GaugeValue, count, name)
	}
}
