package node

import (
	"fmt"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/server/config"
)

// tooMany stands for more recipients than a mapping allows, so that the record is a gap for all its readers.
const tooMany = "*"

// inboxesOf starts a node, and writes one batch to the first partition. It has a record for each recipient, whose key
// and value have its index.
func inboxesOf(t *testing.T, template string, partitions int32, recipients ...string) *aCluster {
	ch := newChart(t, partitions)
	mapping, err := bridge.ParseMapping("inbox=t:" + template)
	if err != nil {
		t.Fatal(err)
	}
	c := startCluster(t, ch.aKafka, 1, "t", func(cfg *config.Config) { cfg.Mappings = []*bridge.Mapping{mapping} })
	dial(t, c.addr(0)).sub("/inbox/*", "")
	everybody := "a"
	for n := range 100 {
		everybody += fmt.Sprintf(`","%d`, n)
	}
	var records []*kafkatest.Record
	for i, to := range recipients {
		value := fmt.Appendf(nil, `{"n":%d,"to":["%s"]}`, i, strings.Replace(to, tooMany, everybody, 1))
		records = append(records, &kafkatest.Record{Topic: "t", Key: fmt.Append(nil, i), Value: value})
	}
	ch.producer.Produce(records...)
	return c
}

// After a second the records are in the cache, and after an hour only in Kafka.
var cachedAndEvicted = []time.Duration{time.Second, time.Hour}

func TestGapOfAMappingPrecedesTheNextRecord(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		c := inboxesOf(t, "${to[*]}/${key}", 1, "a", tooMany, "a", tooMany, "a")
		for _, wait := range cachedAndEvicted {
			time.Sleep(wait)
			if got := keysAndGaps(t, c, "/inbox/a/", `,"resume":[[0,1,0]]`); got != "0 gap 2 gap 4" {
				t.Errorf("after %v: got %s", wait, got)
			}
		}
	})
}

// The partition has 150 gaps, because a record for somebody else follows each missed one.
func TestGapsBetweenOtherSubjectsCostASubscriptionOne(t *testing.T) {
	t.Parallel()
	for _, partitions := range []int32{1, 2} { // With two, the subscription merges them.
		simnet.Bubble(t, func(t *testing.T) {
			recipients := strings.Fields("a " + strings.Repeat(tooMany+" b ", 150) + "a")
			c := inboxesOf(t, "${to[*]}", partitions, recipients...)
			for _, wait := range cachedAndEvicted {
				time.Sleep(wait)
				k := dial(t, c.addr(0))
				k.sub("/inbox/a", `,"since":"2h"`)
				var got []string
				for f := k.next(); f.Op != "live"; f = k.next() {
					if f.Op != "at" {
						got = append(got, f.Op)
					}
				}
				if got := strings.Join(got, " "); got != "msg gap msg" {
					t.Errorf("%d partitions, after %v: got %s", partitions, wait, got)
				}
				head, msgs := getHistory(t, c.addr(0), url.Values{"subject": {"/inbox/a"}, "last": {"2"}})
				if limited := head.Get("Tidewire-Last-Limited"); len(msgs) != 2 || limited != bridge.ReasonUnreadable {
					t.Errorf("%d partitions, after %v: last gives %d records, limited by %q", partitions, wait, len(msgs), limited)
				}
			}
		})
	}
}
