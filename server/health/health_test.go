package health

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/bridge/port"
)

// A fixture begins as three healthy nodes that read two topics.
type fixture struct {
	Cluster
	topics []Progress
}

func healthy() *fixture {
	f := &fixture{topics: []Progress{{Topic: "a", Partitions: 2}, {Topic: "b", Partitions: 2}}}
	f.Unreachable = map[port.NodeID]string{}
	for _, id := range []port.NodeID{"n1", "n2", "n3"} {
		f.Nodes = append(f.Nodes, port.NodeStatus{Node: id, Ready: true, Kafka: &port.KafkaStatus{Brokers: []string{"k:9092"}}})
	}
	return f
}

// warn gives all nodes a warning, each with its own text.
func (f *fixture) warn(kind port.ProblemKind, topic, key string) {
	for i := range f.Nodes {
		n := &f.Nodes[i]
		n.Warnings = append(n.Warnings, port.TopicWarning{Kind: kind, Topic: topic, Key: key, Message: fmt.Sprintln(n.Node, kind, topic, key)})
	}
}

func (f *fixture) stuck(kind port.ProblemKind, topics ...string) {
	for i := range f.Nodes {
		for _, topic := range topics {
			f.Nodes[i].NotServed = append(f.Nodes[i].NotServed, port.NotServed{Kind: kind, Topic: topic, Message: fmt.Sprintln(i, kind, topic)})
		}
	}
}

func (f *fixture) failKafka(failure port.KafkaFailure) {
	for _, n := range f.Nodes {
		n.Kafka.Failure, n.Kafka.Error = failure, "the error of "+string(n.Node)
	}
}

func (f *fixture) stopKafka() {
	f.failKafka(port.KafkaUnreachable)
	f.topics[0].Unknown, f.topics[1].Unknown = 2, 2
	f.stuck(port.ProblemBroker, "a", "b")
	f.warn(port.ProblemPermissions, "a", "unavailable")
	for _, operation := range []string{"metadata", "group", "commit", "fetch"} {
		f.warn(port.ProblemOperation, "", operation)
	}
}

func (f *fixture) stopNode() {
	last := len(f.Nodes) - 1
	f.Unreachable[f.Nodes[last].Node] = "no answer"
	f.Nodes = f.Nodes[:last]
}

func TestOneProblemForEachCause(t *testing.T) {
	for _, c := range []struct {
		name   string
		change func(*fixture)
		level  Level
		titles string
		says   string // The first problem has this in its effect, cause or remedy.
	}{
		{"healthy", func(*fixture) {}, OK, "", ""},
		{"busy", func(f *fixture) { f.topics[0].Lag, f.topics[0].Behind = 1e6, time.Second }, OK, "", ""},
		{"Kafka down", (*fixture).stopKafka, Down, "Kafka is unreachable", "have worked"},
		{"restart while Kafka is down", func(f *fixture) {
			f.stopKafka()
			f.Nodes[0].Ready, f.Nodes[0].Kafka.Brokers = false, nil
		}, Down, "Kafka is unreachable", "the error of n2"},
		{"wrong address", func(f *fixture) {
			f.stopKafka()
			for _, n := range f.Nodes {
				n.Kafka.Brokers = nil
			}
		}, Down, "Kafka has not answered yet", "TIDEWIRE_KAFKA_BROKERS"},
		{"refused login with open connections", func(f *fixture) { f.failKafka(port.KafkaRefusesLogin) }, Degraded, "Kafka refuses the login of n1, n2 and n3", "credentials"},
		{"one node without Kafka", func(f *fixture) { f.Nodes[1].Kafka.Failure = port.KafkaUnreachable }, Degraded, "n2 cannot reach Kafka", "Other nodes report no failure"},
		{"asked of a starting node", func(f *fixture) {
			f.Nodes, f.topics = []port.NodeStatus{{Node: "n1", NotReady: []string{"starting"}}}, nil
		}, Unknown, "n1 is not ready", "normal while a node starts"},
		{"node down", (*fixture).stopNode, Degraded, "n3 is unreachable", "One more failure"},
		{"incompatible node", func(f *fixture) {
			f.stopNode()
			f.Incompatible = []port.NodeID{"n3"}
		}, Degraded, "n3 is unreachable", "Give n3 a compatible version"},
		{"majority down", func(f *fixture) {
			f.stopNode()
			f.stopNode()
			f.stuck(port.ProblemUnread, "a", "b")
			f.Nodes[0].Ready = false
		}, Down, "n2 and n3 are unreachable", "1 of 3 voters"},
		{"independent causes", func(f *fixture) {
			f.warn("", "a", "sort")
			f.stopNode()
			f.stopKafka()
		}, Down, "Kafka is unreachable; n3 is unreachable; Check topic a", ""},
		{"one broker down", func(f *fixture) {
			f.topics[0].Unknown = 1
			f.stuck(port.ProblemBroker, "a", "b")
			f.warn(port.ProblemOperation, "", "fetch")
		}, Degraded, "Partitions have no broker that answers", "Start the broker"},
		{"hidden topic", func(f *fixture) {
			f.stuck(port.ProblemUnreadable, "a")
			f.stuck(port.ProblemHidden, "a")
			f.warn(port.ProblemOperation, "", "metadata")
		}, Degraded, "Topic a is missing, or Kafka's ACLs hide it", ""},
		{"the only topic is missing", func(f *fixture) {
			f.topics = nil
			f.stuck(port.ProblemMissing, "c")
		}, Down, "Topic c is missing", ""},
		{"no consumer group", func(f *fixture) {
			f.warn(port.ProblemOperation, "", "commit")
			f.warn(port.ProblemOperation, "", "group")
		}, Degraded, "Requests to Kafka keep failing: group", ""},
		{"quota", func(f *fixture) { f.warn(port.ProblemQuota, "", "quota") }, Notice, "Kafka's quota throttles the nodes", ""},
		{"slow broker", func(f *fixture) { f.warn(port.ProblemSlowBroker, "", "kafka-2:9092") }, Notice, "Broker kafka-2:9092 limits the readers of older records", ""},
		{"no cause yet", func(f *fixture) { f.topics[1].Unknown = 1 }, Degraded, "The lag of b is unknown", ""},
		{"backlog", func(f *fixture) { f.topics[0].Behind, f.topics[1].Behind = time.Minute, MaxBehind }, Degraded, "Topics a and b lag", "at least 1m0s"},
		{"open transaction", func(f *fixture) {
			f.topics[0].Behind = time.Minute
			f.Nodes[2].Kafka.OpenTransactions = []port.OpenTransaction{{Topic: "a", Partition: 1, Offset: 17}}
		}, Degraded, "Topic a lags", "offset 17 of partition 1"},
		{"settings", func(f *fixture) {
			f.Nodes[0].Differs = []port.DifferentSettings{{Node: "n2", Settings: []string{"X"}}}
			f.Nodes[1].Differs = []port.DifferentSettings{{Node: "n1", Settings: []string{"X"}}, {Node: "n3", Settings: []string{"X"}}}
		}, Notice, "The nodes' settings differ", "n1 and n2 differ in X"},
		{"blocked clients", func(f *fixture) { f.Nodes[1].Blocked = 2 }, Notice, "2 connections are blocked", "console of n2"},
		{"a crowd", func(f *fixture) {
			f.Nodes[0].Waiting = map[string]int64{"token": minCrowd - 1, "replay": 500}
			f.Nodes[1].Waiting = map[string]int64{"handshake": 4000, "token": 0, "webhook": 12, "replay": 7}
		}, Notice, "4012 clients are waiting", "On n2 they wait: 4000 for a handshake, 12 for the webhook."},
	} {
		t.Run(c.name, func(t *testing.T) {
			f := healthy()
			c.change(f)
			r := Diagnose(f.Cluster, f.topics)
			var titles []string
			for _, p := range r.Problems {
				titles = append(titles, p.Title)
			}
			if r.Level != c.level || strings.Join(titles, "; ") != c.titles {
				t.Fatalf("%s %q, want %s %q", r.Level, titles, c.level, c.titles)
			}
			if c.says != "" && !strings.Contains(r.Problems[0].Effect+r.Problems[0].Cause+r.Problems[0].Remedy, c.says) {
				t.Errorf("no %q in %+v", c.says, r.Problems[0])
			}
		})
	}
}

func TestEachMessageIsInExactlyOneProblem(t *testing.T) {
	kinds := slices.Concat(causesFirst, []port.ProblemKind{"", "of a later release", port.ProblemPermissions, port.ProblemUnmapped})
	keys := []string{"", "login", "group", "commit", "fetch", "refused"}
	for seed := range uint64(300) {
		rng, f := rand.New(rand.NewPCG(seed, 0)), healthy()
		for range rng.IntN(3) {
			f.stopNode()
		}
		if rng.IntN(4) == 0 {
			f.stopKafka()
		}
		for range 8 {
			f.warn(kinds[rng.IntN(len(kinds))], f.topics[rng.IntN(2)].Topic, keys[rng.IntN(len(keys))])
		}
		shown, hasKey := map[string]int{}, map[string]bool{}
		for _, p := range Diagnose(f.Cluster, f.topics).Problems {
			if hasKey[p.Key] {
				t.Fatalf("seed %d: two problems have the key %q", seed, p.Key)
			}
			hasKey[p.Key] = true
			for _, message := range append(p.Details, p.Cause) {
				shown[message]++
			}
		}
		for _, n := range f.Nodes {
			for _, w := range n.Warnings {
				if shown[w.Message] != 1 {
					t.Fatalf("seed %d: %q is shown %d times", seed, w.Message, shown[w.Message])
				}
			}
		}
	}
}

func TestRefusalsAreAnOutageIfNoAppIsSubscribed(t *testing.T) {
	for _, c := range []struct {
		name     string
		change   func(*fixture)
		level    Level
		headline string
	}{
		{"no subscription", func(*fixture) {}, Down, "Clients are refused"},
		{"one subscription", func(f *fixture) { f.Nodes[2].Subscriptions = 1 }, Degraded, "Clients are refused"},
		{"an edge that was not asked", func(f *fixture) { f.Nodes[0].Edges = 1 }, Degraded, "Clients are refused"},
		{"the only edge was asked", func(f *fixture) { f.Nodes[0].Edges, f.Nodes[2].Role = 1, "edge" }, Down, "Clients are refused"},
		{"an unreachable node", (*fixture).stopNode, Degraded, "Degraded"},
		{"no Kafka", (*fixture).stopKafka, Degraded, "No data flows"},
	} {
		f := healthy()
		f.warn("refused", "", "signature")
		c.change(f)
		r := Diagnose(f.Cluster, f.topics)
		level := r.Problems[slices.IndexFunc(r.Problems, Problem.isRefusal)].Level
		if level != c.level || r.Headline != c.headline {
			t.Errorf("%s: %s under %q, want %s under %q", c.name, level, r.Headline, c.level, c.headline)
		}
	}
}

func TestNodesThatBeganToRefuseAtDifferentTimesShareAProblem(t *testing.T) {
	f := healthy()
	f.warn("refused", "", "signature")
	f.Nodes[0].Warnings[0].Seconds, f.Nodes[1].Warnings[0].Seconds = 20, 360
	problems := Diagnose(f.Cluster, f.topics).Problems
	if len(problems) != 1 || problems[0].Seconds != 360 {
		t.Errorf("want one problem of 360 seconds, got %+v", problems)
	}
}

// The key decides whether the console continues a problem's duration.
func TestDeletedTopicIsOneProblemOnAllNodes(t *testing.T) {
	f := healthy()
	f.warn(port.ProblemAbsent, "a", "absent")
	first := Diagnose(f.Cluster, f.topics).Problems
	for i := range f.Nodes {
		n := &f.Nodes[i]
		n.Warnings, n.NotServed = nil, []port.NotServed{{Kind: port.ProblemMissing, Topic: "a", Message: "no topic"}}
		if problems := Diagnose(f.Cluster, f.topics).Problems; len(problems) != 1 || problems[0].Key != first[0].Key {
			t.Errorf("with the topic missing on %d nodes, %+v follows %+v", i+1, problems, first)
		}
	}
}
