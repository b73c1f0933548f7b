package node

import (
	"math/rand/v2"
	"net/http"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/internal/testutil/tokentest"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
)

// withLiveLists runs a test in which each node has a fast client with two lists: a topic and a mapping.
func withLiveLists(t *testing.T, test func(*testing.T, *readerRig)) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		g := newReaderRig(t, time.Hour, 10*time.Second)
		for range g.nodes {
			g.addReader(&slowReader{}, ticketView{subject: "/tickets/*"}, ticketView{subject: "/ranked/2/*"})
		}
		g.awaitCurrent(waitTime)
		test(t, g)
	})
}

func (g *readerRig) keepWriting() (stop func()) {
	return g.repeat(rand.New(rand.NewPCG(2, 2)), func(rng *rand.Rand) { g.write(rng, rng.IntN(rigTickets)) })
}

func (g *readerRig) wantCounts(want int, of ...string) {
	g.t.Helper()
	for _, what := range of {
		if g.count(what) != want {
			g.t.Errorf("%s%d cases of %q, want %d", g.stamp(), g.count(what), what, want)
		}
	}
}

// wantBehind checks Tidewire-Behind-Ms on all nodes.
func (g *readerRig) wantBehind(least, most int) {
	g.t.Helper()
	token := tokentest.HS256(tokenSecret, tokentest.Claims{
		"sub": "anna", "exp": time.Now().Add(time.Hour).Unix(), "tidewire": map[string][]string{"sub": {"/tickets/*"}},
	})
	for _, a := range g.nodes {
		req, _ := http.NewRequestWithContext(g.t.Context(), http.MethodGet, "http://"+a.cfg.Listen+"/state?subject=/tickets/*", nil)
		req.Header.Set("Authorization", "Bearer "+token)
		resp, err := http.DefaultClient.Do(req)
		if err != nil {
			g.t.Fatal(err)
		}
		_ = resp.Body.Close()
		behind, err := strconv.Atoi(resp.Header.Get("Tidewire-Behind-Ms"))
		if err != nil || behind < least || behind > most {
			g.t.Errorf("%s answers %s with %v, want %d to %d ms behind", a.cfg.NodeID, resp.Status, resp.Header, least, most)
		}
	}
}

// leader returns the index of the node that coordinates all partitions.
func (g *readerRig) leader() int {
	id, _ := g.nodes[0].node.replication.Leader(0)
	return slices.IndexFunc(g.nodes, func(a *aNode) bool { return a.cfg.NodeID == id })
}

func TestListsAreStaleWhileKafkaIsLost(t *testing.T) {
	withLiveLists(t, func(_ *testing.T, g *readerRig) {
		stop := g.keepWriting()
		g.loseKafka(17*time.Second, g.nodes...)
		time.Sleep(7 * time.Second)
		g.wantCounts(0, "stale")
		time.Sleep(5 * time.Second)
		g.wantCounts(2*len(g.nodes), "stale")
		g.wantBehind(12_000, 14_500)
		stop()
		time.Sleep(4 * time.Second)
		g.wantCounts(0, "fresh")
		g.awaitCurrent(10 * time.Second)
		g.wantCounts(2*len(g.nodes), "fresh")
		g.wantBehind(0, 5000)
	})
}

func TestNodesThatReachOnlyTheirClusterAreNotStale(t *testing.T) {
	withLiveLists(t, func(_ *testing.T, g *readerRig) {
		stop := g.keepWriting()
		g.loseKafka(20*time.Second, g.nodes[(g.leader()+1)%stormVoters], g.nodes[stormVoters])
		time.Sleep(16 * time.Second)
		stop()
		g.awaitCurrent(time.Second)
		g.wantBehind(0, 6000)
		g.wantCounts(0, "stale", "late", "resumes")
	})
}

// The end offset of a partition lies behind its transaction markers and aborted records, which no list ever gets.
func TestQuietTopicIsNotStale(t *testing.T) {
	withLiveLists(t, func(t *testing.T, g *readerRig) {
		p := kafkatest.NewTransactionalProducer(t, g.kafka.brokers, "quiet", kgo.RecordPartitioner(kgo.ManualPartitioner()))
		p.Commit(&kafkatest.Record{Topic: "tickets", Partition: 0, Key: []byte("deleted")})
		p.Abort(&kafkatest.Record{Topic: "tickets", Partition: 1, Key: []byte("aborted"), Value: []byte("{}")})
		time.Sleep(maxLiveAge)
		g.awaitCurrent(time.Second)
		g.wantBehind(0, 2500)
		g.wantCounts(0, "stale", "late", "resumes")
	})
}

func TestElectionAndRollingRestartMakeNoListStale(t *testing.T) {
	withLiveLists(t, func(t *testing.T, g *readerRig) {
		stop := g.keepWriting()
		leader := g.leader()
		g.kill(leader)
		time.Sleep(12 * time.Second)
		g.start(leader)
		g.waitReady()
		// Clients move to the next node, so in this order they meet one that has just started.
		for i := range slices.Backward(g.nodes) {
			g.stop(i)
			g.start(i)
			g.waitReady()
		}
		stop()
		g.awaitCurrent(5 * time.Second)
		g.wantCounts(0, "stale", "late")
		if g.count("resumes") < 2*len(g.nodes) {
			t.Errorf("only %d lists have resumed", g.count("resumes"))
		}
	})
}
