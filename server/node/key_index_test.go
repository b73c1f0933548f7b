package node

import (
	"crypto/rand"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/testutil/race"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/server/config"
)

// A client that catches up gets what a node without an index gives it, for a small part of the bytes from Kafka: by
// key, prefix and mapping, on a voter and an edge, after a kill, and once lost files are backfilled.
func TestCatchingUpCostsWhatTheSubjectHas(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		const voter, scanner, edge = 0, 2, 3
		batches := race.Less(600, 300)
		k := &aKafka{brokers: kafkatest.Fake(t).Brokers()}
		topic := k.topic(t, 2, nil)
		mine, err := bridge.ParseMapping("mine=" + topic + ":${value.user}")
		if err != nil {
			t.Fatal(err)
		}
		c := startCluster(t, k, 3, topic, func(cfg *config.Config) {
			withEdges(cfg)
			cfg.Limits.ReplayBytes = 8 << 20
			cfg.CacheTTL, cfg.Mappings, cfg.NoKeyIndex = time.Second, []*bridge.Mapping{mine}, cfg.NodeID == "n3"
		})
		c.addEdge("e1")
		since := time.Now().UnixMilli()
		producer := kafkatest.NewManualProducer(t, k.brokers)
		for batch := range batches {
			var records []*kafkatest.Record
			for i := range 10 {
				key := fmt.Sprintf("u%d/%d", (batch*10+i)%1000, batch%2)
				text := make([]byte, 250) // Kafka must not be able to compress it away.
				rand.Read(text)
				value := fmt.Appendf(nil, `{"user":%q,"batch":%d,"text":"%x"}`, strings.Split(key, "/")[0], batch, text)
				records = append(records, &kafkatest.Record{Topic: topic, Partition: bridge.PartitionFor([]byte(key), 2), Key: []byte(key), Value: value})
			}
			producer.Produce(records...)
		}
		c.waitIngested(topic)

		// read returns a subject's records with their positions, and what Kafka has sent for them.
		read := func(node int, subject string) (records string, bytes float64) {
			c.waitEvicted(topic)
			time.Sleep(time.Minute) // The node keeps its last fetches for some seconds.
			fetched := func() float64 {
				return c.nodes[node].metric("tidewire_replay_scanned_bytes_total") + c.nodes[node].metric("tidewire_replay_indexed_bytes_total")
			}
			before := fetched()
			client := http.Client{Transport: &http.Transport{DialContext: simnet.DialContext, DisableKeepAlives: true}}
			res, err := client.Get(fmt.Sprintf("http://%s/history?subject=%s&since=%d", c.addr(node), subject, since))
			if err != nil {
				t.Fatal(err)
			}
			defer res.Body.Close()
			body, err := io.ReadAll(res.Body)
			var list []json.RawMessage
			if err != nil || json.Unmarshal(body, &list) != nil || len(list) != batches/100 {
				t.Fatalf("%s has %d records: %s %.300s", subject, len(list), res.Status, body)
			}
			return string(body), fetched() - before
		}
		subjects := []string{"/" + topic + "/u7/0", "/" + topic + "/u7/*", "/mine/u7"}
		wants, scans := make([]string, len(subjects)), make([]float64, len(subjects))
		for i, subject := range subjects {
			wants[i], scans[i] = read(scanner, subject)
		}
		check := func(node int, when string, isCheap bool) {
			t.Helper()
			for i, subject := range subjects {
				want, scanned := wants[i], scans[i]
				got, bytes := read(node, subject)
				if got != want || isCheap && bytes > scanned/10 || bytes == 0 {
					t.Errorf("%s, %s: %.0f bytes instead of %.0f; got %.300s, want %.300s", when, subject, bytes, scanned, got, want)
				}
			}
		}
		check(voter, "on a voter", true)
		check(edge, "on an edge", true)
		c.kill(voter)
		c.start(voter)
		c.waitReady()
		check(voter, "after a kill", true)
		if n := c.nodes[voter].metric("tidewire_key_index_backfill_bytes_total"); n > 0 {
			t.Errorf("the backfill has read %.0f bytes although nothing was missing", n)
		}

		c.stop(voter)
		if err := os.RemoveAll(c.nodes[voter].cfg.DataDir); err != nil {
			t.Fatal(err)
		}
		c.start(voter)
		c.waitReady()
		check(voter, "with a new disk", false)
		check(voter, "after the backfill", true)
		if _, err := os.Stat(filepath.Join(c.nodes[scanner].cfg.DataDir, "key-index")); err == nil {
			t.Error("the node without an index has its directory")
		}
	})
}
