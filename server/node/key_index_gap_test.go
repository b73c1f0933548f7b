package node

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/server/config"
)

// A gap precedes the next record, so that a client which disconnects after that record has got the gap. The index of
// keys must not let a reader skip one.
func TestASkipKeepsTheGapOfAnEarlierRecord(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		ch := newChart(t, 1)
		var records []*kafkatest.Record
		for _, key := range []string{"a/1", "a/undated", "a/2", "b/undated", "b/1"} {
			r := &kafkatest.Record{Topic: "t", Key: []byte(key), Value: fmt.Appendf(nil, `{"to":[%q]}`, key[:1]), Timestamp: time.Now()}
			if strings.HasSuffix(key, "undated") {
				r.Timestamp = time.UnixMilli(time.Now().Unix())
			}
			records = append(records, r)
		}
		ch.producer.Produce(records...)
		mapping, err := bridge.ParseMapping("inbox=t:${to[*]}/${key}")
		if err != nil {
			t.Fatal(err)
		}
		c := startCluster(t, ch.aKafka, 1, "t", func(cfg *config.Config) { cfg.Mappings, cfg.Limits.Since = []*bridge.Mapping{mapping}, time.Hour })
		for _, when := range []string{"before the backfill", "after the backfill"} {
			for _, prefix := range []string{"/t/a/", "/inbox/a/a/"} {
				if got := keysAndGaps(t, c, prefix, `,"since":"30m"`); got != "1 gap 2 gap" {
					t.Errorf("%s, %s: got %s, want 1 gap 2 gap", when, prefix, got)
				}
			}
			time.Sleep(time.Minute)
		}
		if c.nodes[0].metric("tidewire_replay_indexed_bytes_total") == 0 {
			t.Error("no replay has used the index")
		}
	})
}
