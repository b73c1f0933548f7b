package node

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/internal/unread"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/server/config"
)

// The bound was only an offset, so one recent timestamp opened all records that followed it.
func TestMaxSinceHoldsAfterAWrongTimestamp(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		timestamp func() time.Time
		want      string
	}{
		"ten days old":    {func() time.Time { return time.Now().Add(-240 * time.Hour) }, "0 2 4"},
		"undated":         {func() time.Time { return time.UnixMilli(-1) }, "0 gap 2 gap 4"},
		"years ahead":     {func() time.Time { return time.Now().AddDate(50, 0, 0) }, "0 gap 2 gap 4"},
		"in seconds":      {func() time.Time { return time.UnixMilli(time.Now().Unix()) }, "0 gap 2 gap 4"},
		"minutes ahead":   {func() time.Time { return time.Now().Add(10 * time.Minute) }, "0 1 2 3 4"},
		"late but within": {func() time.Time { return time.Now().Add(-50 * time.Minute) }, "0 1 2 3 4"},
	} {
		t.Run(name, func(t *testing.T) {
			simnet.Bubble(t, func(t *testing.T) {
				ch := newChart(t, 1)
				for i, at := range []time.Time{time.Now().Add(-10 * time.Minute), c.timestamp(), time.Now(), c.timestamp(), time.Now()} {
					ch.producer.Produce(&kafkatest.Record{Topic: "t", Key: fmt.Append(nil, i), Value: []byte(`{"tags":["a","b"]}`), Timestamp: at})
				}
				mapping, err := bridge.ParseMapping("tagged=t:${tags[*]}/${key}")
				if err != nil {
					t.Fatal(err)
				}
				cluster := startCluster(t, ch.aKafka, 1, "t", func(cfg *config.Config) { cfg.Mappings, cfg.Limits.Since = append(cfg.Mappings, mapping), time.Hour })
				for _, prefix := range []string{"/t/", "/tagged/b/"} {
					for _, from := range []string{`,"since":"30m"`, resumeField([][]uint64{{0, 0, unread.FirstSeqno}})} {
						if got := keysAndGaps(t, cluster, prefix, from); got != c.want {
							t.Errorf("%s%s: got %s, want %s", prefix, from, got, c.want)
						}
					}
				}
				head, msgs := historySince(t, cluster, "since=1h")
				gaps := strings.Count(c.want, "gap")
				if len(msgs) != len(strings.Fields(c.want))-gaps || len(head.Values("Tidewire-Since-Limited")) != min(gaps, 1) {
					t.Errorf("the history has %d records, and %v", len(msgs), head)
				}
			})
		})
	}
}

// keysAndGaps subscribes to the keys with a prefix, and returns what comes before live.
func keysAndGaps(t *testing.T, c *aCluster, prefix, from string) string {
	k := dial(t, c.addr(0))
	k.sub(prefix+"*", from)
	var got []string
	for f := k.next(); f.Op != "live"; f = k.next() {
		if f.Op == "msg" {
			got = append(got, strings.TrimPrefix(f.Subject, prefix))
		} else {
			got = append(got, f.Op)
		}
	}
	return strings.Join(got, " ")
}

// The reader has found its start while the first records were within the bound.
func TestAReplayThatMaxSinceOvertakesGetsAGap(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		ch := newChart(t, 1)
		ch.writeKey(30, 50, 0, func(int) int32 { return 0 })
		c := startCluster(t, ch.aKafka, 1, "t", func(cfg *config.Config) { cfg.Limits.Since = time.Hour })
		var first bridge.Replayed
		err := c.nodes[0].node.bridge.Replay(t.Context(), bridge.TopicPartition{Topic: "t"}, 0, bridge.FetchOptions{}, func(run bridge.Replayed) error {
			first = run
			return bridge.ErrStop
		})
		if err != nil || first.Gap != "evicted" {
			t.Errorf("%+v, %v", first, err)
		}
	})
}
