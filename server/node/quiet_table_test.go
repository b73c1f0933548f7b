package node

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/replication"
	"github.com/tidewire/tidewire/server/config"
)

// asOwnPeer lets edges find a single voter.
func asOwnPeer(cfg *config.Config) {
	if len(cfg.Peers) == 0 {
		cfg.Peers = []replication.Peer{{ID: cfg.NodeID, Addr: cfg.ClusterAdvertise}}
	}
}

// startTable starts a voter and an edge. Anna then gets three rows, of which one is deleted and one moves to Bob.
func startTable(t *testing.T) *aCluster {
	k := &aKafka{brokers: kafkatest.Fake(t).Brokers()}
	k.create(t, "rows", 2, map[string]string{"cleanup.policy": "compact"})
	c := startCluster(t, k, 1, "rows", func(cfg *config.Config) {
		withEdges(cfg)
		asOwnPeer(cfg)
		withMappingsOf(t, "rows", cfg)
		cfg.CacheTTL = 30 * time.Second
	})
	c.addEdge("e1")
	for i := range 2 {
		dial(t, c.addr(i)).sub("/mine/anna/*", `,"state":true`) // The answer waits for the index.
	}
	producer, anna := kafkatest.NewProducer(t, k.brokers), []byte(`{"user":"anna","n":1}`)
	for i, value := range [][]byte{anna, anna, anna, nil, []byte(`{"user":"bob","n":1,"secret":1}`)} {
		producer.Produce(&kafkatest.Record{Topic: "rows", Key: fmt.Append(nil, "k", i%3), Value: value})
	}
	c.waitIngested("rows")
	return c
}

func TestSinceHasAMappingsTombstones(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		c := startTable(t)
		check := func(when, subject string, records int, warns bool) {
			t.Helper()
			ws := dial(t, c.addr(0))
			warnings := fmt.Sprint(ws.sub(subject, `,"since":"1h"`).Warnings)
			live := ws.backlog(subject)
			if len(live) != records || strings.Contains(warnings, "use state") != warns {
				t.Errorf("%s, %s: %d records, %s", when, subject, len(live), warnings)
			}
			res, body := httpDo(t, c, http.MethodGet, "/history?since=1h&subject="+subject, nil, nil)
			var msgs []*frame
			err := json.Unmarshal(body, &msgs)
			if err != nil || len(msgs) != records || strings.Contains(fmt.Sprint(res.Header), "use state") != warns {
				t.Errorf("%s, history of %s: %s, %v", when, subject, body, res.Header)
			}
		}
		check("cached", "/mine/anna/k0", 2, false)
		check("cached", "/mine/anna/*", 5, false)
		for limit := range 6 {
			res, _ := httpDo(t, c, http.MethodGet, fmt.Sprint("/history?since=1h&subject=/mine/anna/*&limit=", limit), nil, nil)
			ws := dial(t, c.addr(0))
			ws.sub("/mine/anna/*", `,"resume":`+res.Header.Get("Tidewire-Vector"))
			rest := ws.backlog("/mine/anna/*")
			if len(rest) != 5-limit {
				t.Errorf("%d records follow the first %d", len(rest), limit)
			}
		}
		time.Sleep(30 * time.Second)
		c.waitEvicted("rows", "mine")
		check("evicted", "/mine/anna/*", 5, false)
		check("evicted", "/rows/*", 5, false)

		c.nodes[0].cfg.CacheTTL = time.Hour // The node fills its cache with the records again.
		c.kill(0)
		c.start(0)
		c.waitReady()
		check("restarted", "/mine/anna/*", 5, false)
	})
}

func TestFilterIsComparedWithTheRowsOfAQuietTable(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		c := startTable(t)
		time.Sleep(30 * time.Second)
		c.waitEvicted("rows", "mine")
		warningsOf := func(node int, filter string) string {
			return fmt.Sprint(dial(t, c.addr(node)).sub("/mine/anna/*", `,"state":true,"filter":"`+filter+`"`).Warnings)
		}
		for node := range 2 {
			for filter, want := range map[string]string{"usre=anna": "write user", "user=anna": "[]", "n=7": "[]", "secrte=1": "[]"} {
				got := warningsOf(node, filter)
				if !strings.Contains(got, want) || strings.Contains(got, "secret") {
					t.Errorf("node %d, %s: %s", node, filter, got)
				}
			}
		}
		res, _ := httpDo(t, c, http.MethodGet, "/state?subject=/rows/*&filter=usre=anna", nil, nil)
		if !strings.Contains(fmt.Sprint(res.Header), "write user") {
			t.Errorf("GET /state: %v", res.Header)
		}
		for i := 0; warningsOf(0, "usre=anna") != "[]"; i++ {
			if i == 30 {
				t.Fatal("each list of a crowd is sampled")
			}
		}
	})
}
