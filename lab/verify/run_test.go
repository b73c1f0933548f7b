package verify

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/kafkaio/kafkatest"
)

// All runs use the same cluster. The run that stops a node comes last.
func TestRun(t *testing.T) {
	c := startCluster(t, kafkatest.Fake(t).Brokers(), "/^verify.*/")
	t.Run("broken streams", func(t *testing.T) { brokenStreams(t, c) })
	t.Run("ended early", func(t *testing.T) { endedEarlyIsJudged(t, c) })
	t.Run("not exposed", func(t *testing.T) { notExposedIsSaid(t, c) })
	t.Run("sound cluster", func(t *testing.T) { soundClusterIsClean(t, c) })
}

func options(t *testing.T, c *aCluster, topic string) Options {
	return Options{Nodes: c.addrs, Brokers: c.brokers, Topics: []string{topic}, Create: true, Partitions: 4,
		Rate: 200, PublishRate: 60, Settle: waitTime, Seed: 1, Progress: t.Logf}
}

// runWhile drives a run until during returns, but no longer than waitTime. It calls during when the
// load begins. There, wait waits for a condition, however long the machine needs, and returns false
// if the run is over before.
func runWhile(t *testing.T, o Options, during func(wait func(func(Counters) bool) bool)) (*Driver, History) {
	t.Helper()
	o.Duration = waitTime
	d, err := New(o)
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	over, ended := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(ended)
		defer cancel()
		select {
		case <-d.Loading():
		case <-over:
			return
		}
		during(func(cond func(Counters) bool) bool {
			for !cond(d.Counters()) {
				select {
				case <-over:
					return false
				case <-time.After(10 * time.Millisecond):
				}
			}
			return true
		})
	}()
	h, err := d.Run(ctx)
	close(over)
	<-ended
	if err != nil {
		t.Fatal(err)
	}
	return d, h
}

// The judge finds no breach of a cluster that works, though a node stops in the middle of the run.
// The run must have had everything that a run can have, such as resumes and aborted records.
func soundClusterIsClean(t *testing.T, c *aCluster) {
	// Its own topic: records of earlier runs would count as records, but would not be delivered.
	d, h := runWhile(t, options(t, c, "verify-sound"), func(wait func(func(Counters) bool) bool) {
		if !wait(func(n Counters) bool { return n.Delivered >= 1000 }) {
			return
		}
		c.nodes[2].Stop()
		before := int64(-1)
		wait(func(n Counters) bool { // one of ten publishes is repeated
			if before < 0 {
				before = n.Delivered
			}
			return n.Delivered >= before+3000 && n.Aborted > 0 && n.Acked >= 200 && n.Resumes > 0 && n.Disconnects > 0
		})
	})
	r := Judge(h)
	t.Logf("\n%s", r.text())
	if !r.Clean() || !h.Settled {
		t.Fatalf("settled %v, %d breaches", h.Settled, len(r.Breaches))
	}
	for what, n := range map[string]int{"records": r.Records, "aborted": r.Aborted, "acked": r.Acked, "repeated publishes": r.Duplicates,
		"delivered": r.Delivered, "resumes": r.Resumes, "disconnects": r.Disconnects} {
		if n == 0 {
			t.Errorf("no %s", what)
		}
	}
	if r.Delivered < 3*r.Records {
		t.Errorf("%d deliveries of %d records", r.Delivered, r.Records)
	}
	if n := d.Counters(); n.Subscribers != 0 || n.Delivered != int64(r.Delivered) {
		t.Errorf("counters at the end: %+v", n)
	}
}

// After Ctrl-C the load ends, and what was recorded can be judged. That includes a burst of large
// records, a crowd of clients, and clients with state.
func endedEarlyIsJudged(t *testing.T, c *aCluster) {
	o := options(t, c, "verify")
	o.Duration, o.Crowd, o.State = time.Hour, 7, "verify-state"
	d, err := New(o)
	if err != nil {
		t.Fatal(err)
	}
	const burst, padding = 100, 1000
	ctx, cancel := context.WithTimeout(t.Context(), 3*waitTime)
	defer cancel()
	burstErr := make(chan error, 1)
	go func() {
		<-d.Loading()
		burstErr <- d.Burst(ctx, burst, padding)
		// The burst alone can make 500 deliveries, before the first record with state is written.
		for ctx.Err() == nil && (d.Counters().Delivered < 500 || d.states.Counters().Delivered == 0) {
			time.Sleep(10 * time.Millisecond)
		}
		cancel()
	}()
	h, err := d.Run(ctx)
	if err != nil {
		t.Fatal(err)
	}
	if r := Judge(h); !r.Clean() || !h.Settled || r.Records < burst || r.StateChanges == 0 {
		t.Errorf("settled %v:\n%s", h.Settled, r.text())
	}
	if err := <-burstErr; err != nil {
		t.Error(err)
	}
	crowd, large := 0, 0
	for _, s := range h.Subscribers {
		if strings.HasPrefix(s.Name, "crowd-") {
			crowd++
		}
		if strings.HasPrefix(s.Name, "all-0") {
			for _, e := range s.Events {
				if bigSize(e.ID) == padding {
					large++
				}
			}
		}
	}
	if crowd != 7 || large != burst {
		t.Errorf("%d subscribers in the crowd, %d large records delivered", crowd, large)
	}
}

func TestOptionsAreChecked(t *testing.T) {
	for _, o := range []Options{{}, {Nodes: []string{"a"}}, {Nodes: []string{"a"}, Brokers: []string{"b"}},
		{Nodes: []string{"a"}, Brokers: []string{"b"}, Topics: []string{"t"}, Duration: -1}} {
		if _, err := New(o); !errors.Is(err, ErrOptions) {
			t.Errorf("%+v: %v", o, err)
		}
	}
}

// While its home node is down, a pinned subscriber finds any node that is up, however many others
// are down. Then it returns to its home node.
func TestPinnedFindsANode(t *testing.T) {
	const nodes = 5
	for home := range nodes {
		for lives := range nodes {
			node, failures, at := home, 0, map[int]int{}
			for ; node != lives; at[node]++ {
				if failures++; failures > 2*pinnedTries*nodes {
					t.Fatalf("from %d node %d is not found: tried %v", home, lives, at)
				}
				node = pinnedNext(node, home, nodes, failures)
			}
			if other := (home + 1) % nodes; lives != home && lives != other && at[other] < pinnedTries {
				t.Errorf("from %d to %d, node %d was tried %d times", home, lives, other, at[other])
			}
			if next := pinnedNext(node, home, nodes, 0); (next == home) == (node == home) {
				t.Errorf("from %d, which broke, %d goes to %d", node, home, next)
			}
		}
	}
	if pinnedNext(0, 0, 1, 100) != 0 {
		t.Error("with a single node, another one is next")
	}
}

// If the nodes do not serve a topic, the error names the variable to set. If Kafka does not have
// the topic, the error says to create it.
func notExposedIsSaid(t *testing.T, c *aCluster) {
	hidden, err := New(options(t, c, "hidden"))
	if err != nil {
		t.Fatal(err)
	}
	cl, err := hidden.kafkaClient()
	if err != nil {
		t.Fatal(err)
	}
	defer cl.Close()
	if err := hidden.createTopics(t.Context(), cl, nil); err != nil {
		t.Fatal(err)
	}
	for topic, want := range map[string]string{
		"hidden":  "topic hidden is not exposed: add it to TIDEWIRE_KAFKA_TOPICS",
		"nowhere": "no topic nowhere in Kafka: create it",
	} {
		o := options(t, c, topic)
		o.Create = false
		d, err := New(o)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := d.Run(t.Context()); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v", topic, err)
		}
	}
}

func TestCrowdStaysTogether(t *testing.T) {
	r := &recorder{d: &Driver{o: Options{Nodes: []string{"a", "b", "c"}}}, begun: make(chan struct{})}
	if next := r.crowdNext(0); next != 0 {
		t.Errorf("it tries node %d before its first subscription", next)
	}
	close(r.begun)
	if r.crowdNext(0) != 1 || r.crowdNext(1) != 0 {
		t.Error("it does not take turns between the first two nodes")
	}
}
