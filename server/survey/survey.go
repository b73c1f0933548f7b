// Package survey compares what the nodes of a cluster are set up to serve. It finds the settings in which
// they differ, how much of each Raft group each voter would miss as its leader, and the partitions that
// nobody reads.
//
// Every node asks each voter for its Setup once a second. Each voter judges itself, because only it can tell
// whether its settings exclude a topic, or whether it has just not heard of that topic yet.
//
// A Survey is deterministic: it has no clock, no lock and no goroutine. A Poller sends the requests for it.
package survey

import (
	"maps"
	"slices"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/replication/election"
	"github.com/tidewire/tidewire/server/kafkaid"
)

const (
	// GracePeriod is how long something must be amiss before it counts, if it may also be that one node hears
	// of a new or deleted topic later than another. Each asks Kafka every five seconds, and believes a
	// deletion at the second time.
	GracePeriod = 15 * time.Second
	// Memory is how long the last answer of a node counts.
	Memory = 10 * time.Second
)

// A Setup is what a node tells the others, as JSON. Other releases read it, so no field may be renamed.
type Setup struct {
	Settings map[string]string `json:"settings"` // digests, by the names of variables
	Topics   map[string]Topic  `json:"topics"`   // nil: Kafka has not listed them yet
	Missed   []int             `json:"missed"`   // election.Coverage.Missed, by group; nil like Topics
	Kafka    *kafkaid.Report   `json:"kafka,omitempty"`
}

// A Topic is one in Kafka, with what a node does with it.
type Topic struct {
	Partitions int32 `json:"partitions"`
	Read       bool  `json:"read,omitempty"`
	Publish    bool  `json:"publish,omitempty"`
}

// Config describes the node that makes the survey.
type Config struct {
	Node     bridge.NodeID
	Groups   int
	Settings map[string]string
	// Selects reports whether the node's settings let clients read a topic, and publish to it.
	Selects func(topic string) (read, publish bool)
	// HasStarted is bridge.Bridge.HasStarted.
	HasStarted func(bridge.TopicPartition) bool
}

// Own is the state of that node at one moment.
type Own struct {
	Topics   map[string]Topic // nil: Kafka has not listed them yet
	Leaders  []bridge.NodeID  // by group; empty: none is known
	Starting []bridge.TopicPartition
}

// A Result does not change, so any goroutine may read it.
type Result struct {
	Setup     Setup
	Differs   []port.DifferentSettings // sorted by node
	Unread    int                      // how many partitions nobody reads
	NotServed []bridge.NotServed       // which these are, sorted by topic

	missed map[bridge.NodeID][]int // Setup.Missed of each voter
	heard  map[bridge.NodeID]time.Time
}

// LastHeard returns when a voter last answered, if it has since this node started.
func (r *Result) LastHeard(id bridge.NodeID) (at time.Time, ok bool) {
	at, ok = r.heard[id]
	return at, ok
}

// Coverage returns how much of a group a node would serve.
func (r *Result) Coverage(id bridge.NodeID, g bridge.GroupID) election.Coverage {
	missed := r.missed[id]
	if int(g) >= len(missed) {
		return election.Coverage{}
	}
	return election.Coverage{Known: true, Missed: missed[g]}
}

// A Survey remembers what the other voters have answered.
type Survey struct {
	cfg    Config
	peers  map[bridge.NodeID]*peer
	heard  map[bridge.NodeID]time.Time // unlike peers, it keeps voters that have stopped answering
	hidden lasting[string]             // topics that others serve, and that Kafka does not list for this node
	unread lasting[bridge.TopicPartition]
}

type peer struct {
	heard time.Time
	setup Setup
}

// New returns a Survey that has heard nobody.
func New(cfg Config) *Survey {
	return &Survey{cfg: cfg, peers: make(map[bridge.NodeID]*peer), heard: make(map[bridge.NodeID]time.Time)}
}

// maxPartitions is more than Kafka gives a topic. It limits the work that a peer's numbers cause.
const maxPartitions = 1 << 17

// Hear takes the setup of another voter.
func (s *Survey) Hear(now time.Time, id bridge.NodeID, setup Setup) {
	s.peers[id] = &peer{heard: now, setup: setup}
}

// Conclude returns what follows from the answers so far.
func (s *Survey) Conclude(now time.Time, own Own) *Result {
	for id, p := range s.peers {
		s.heard[id] = p.heard
	}
	maps.DeleteFunc(s.peers, func(_ bridge.NodeID, p *peer) bool { return now.Sub(p.heard) > Memory })
	served := make(map[string]Topic)
	merge(served, own.Topics)
	for _, p := range s.peers {
		merge(served, p.setup.Topics)
	}
	r := &Result{
		Setup:  Setup{Settings: s.cfg.Settings, Topics: own.Topics, Missed: s.ownMissed(now, own, served)},
		missed: make(map[bridge.NodeID][]int),
		heard:  maps.Clone(s.heard),
	}
	r.missed[s.cfg.Node] = r.Setup.Missed
	for _, id := range slices.Sorted(maps.Keys(s.peers)) {
		p := s.peers[id]
		r.missed[id] = p.setup.Missed
		if names := differing(s.cfg.Settings, p.setup.Settings); len(names) > 0 {
			r.Differs = append(r.Differs, port.DifferentSettings{Node: id, Settings: names})
		}
	}
	r.Unread, r.NotServed = s.findUnread(now, own)
	return r
}

// merge adds what one node serves to what any does.
func merge(all, topics map[string]Topic) {
	for name, t := range topics {
		had := all[name]
		all[name] = Topic{
			Partitions: min(max(had.Partitions, t.Partitions), maxPartitions),
			Read:       had.Read || t.Read,
			Publish:    had.Publish || t.Publish,
		}
	}
}

// ownMissed returns this node's Setup.Missed. served has the topics of all nodes.
func (s *Survey) ownMissed(now time.Time, own Own, served map[string]Topic) []int {
	if own.Topics == nil {
		return nil
	}
	missed := make([]int, s.cfg.Groups)
	s.hidden.begin()
	for name, t := range served {
		has := own.Topics[name]
		lacksRead, lacksPublish := t.Read && !has.Read, t.Publish && !has.Publish
		if !lacksRead && !lacksPublish {
			continue
		}
		isHidden := s.hidden.holds(name, now) >= GracePeriod
		read, publish := s.cfg.Selects(name)
		if lacksRead && (!read || isHidden) {
			s.count(missed, name, t)
		}
		if lacksPublish && (!publish || isHidden) {
			s.count(missed, name, t)
		}
	}
	return missed
}

// count adds the partitions of a topic to the numbers of their groups.
func (s *Survey) count(byGroup []int, name string, t Topic) {
	for i := range t.Partitions {
		byGroup[bridge.GroupOf(bridge.TopicPartition{Topic: name, Partition: i}, s.cfg.Groups)]++
	}
}

// differing returns the sorted names of the settings whose digests differ. A setting that only one of two
// releases knows does not count.
func differing(own, other map[string]string) (names []string) {
	for name, digest := range own {
		if theirs, known := other[name]; known && theirs != digest {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}
