package node

import (
	"fmt"
	"net/url"
	"slices"
	"testing"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/server/config"
)

// Before the first start each key took a position in every partition, so a stream with 22 keys was refused.
func TestAStreamWithManyKeysOpensBeforeTheFirstStart(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		const partitions = 12
		ch := newChart(t, partitions)
		var subjects []string
		for i := range 64 {
			key := fmt.Append(nil, "car", i)
			subjects = append(subjects, "/t/"+string(key))
			ch.producer.Produce(&kafkatest.Record{Topic: "t", Partition: bridge.PartitionFor(key, partitions), Key: key, Value: fmt.Append(nil, i), Timestamp: ch.began})
		}
		started := time.Now()
		c := startCluster(t, ch.aKafka, 1, "t", func(cfg *config.Config) { cfg.Limits.Since = 24 * time.Hour })
		time.Sleep(time.Minute)
		for _, want := range []struct {
			subjects        []string
			records, idSize int
			limited         string
		}{
			{subjects[:21], 21, 4096, ""},
			{subjects[:22], 22, 512, "start"},
			{subjects, 64, 1536, "start"},
			{slices.Concat(subjects[:21], []string{"/t/*"}), 21 + 64, 1024, "start"},
		} {
			query := url.Values{"subject": want.subjects, "since": {"3h"}}
			events := openStream(t, c.addr(0), "", query)
			_, f := events.next()
			if f.SinceLimited != want.limited || (f.Warnings != nil) != (want.limited != "") || want.limited != "" && *f.Since < started.UnixMilli() {
				t.Errorf("%d subjects: %+v", len(want.subjects), f)
			}
			for f.Op != "msg" {
				_, f = events.next()
			}
			rest := openStream(t, c.addr(0), events.lastID, query).backlog(len(want.subjects))
			if 1+len(rest) != want.records || len(events.lastID) > want.idSize {
				t.Errorf("%d subjects: %d records, and an id of %d characters", len(want.subjects), 1+len(rest), len(events.lastID))
			}
		}
	})
}

// Only partitions with records from before the first start take a position, so 64 keys in 12 partitions may well fit.
func TestAStreamWithManyKeysFindsAKeyOfAnotherPartitioner(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		const partitions = 12
		ch := newChart(t, partitions)
		other := (bridge.PartitionFor([]byte("parcel"), partitions) + 1) % partitions
		ch.producer.Produce(&kafkatest.Record{Topic: "t", Partition: other, Key: []byte("parcel"), Value: []byte("1"), Timestamp: ch.began})
		c := startCluster(t, ch.aKafka, 1, "t", func(cfg *config.Config) { cfg.Limits.Since = 24 * time.Hour })
		var subjects []string
		for i := range 63 {
			subjects = append(subjects, fmt.Sprint("/t/price", i))
		}
		events := openStream(t, c.addr(0), "", url.Values{"subject": append(subjects, "/t/parcel"), "since": {"3h"}})
		if got := values(events.backlog(64)); got != "1" {
			t.Errorf("the stream has %q", got)
		}
	})
}

// A resumed key keeps its positions in other partitions, so a key that the app has added may have room only for its
// own.
func TestAResumedStreamWithManyKeysTakesAnotherKey(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		const partitions = 12
		ch := newChart(t, partitions)
		var subjects []string
		for i := range 64 {
			key := fmt.Append(nil, "car", i)
			subjects = append(subjects, "/t/"+string(key))
			own := bridge.PartitionFor(key, partitions)
			ch.producer.Produce(&kafkatest.Record{Topic: "t", Partition: own, Key: key, Value: fmt.Append(nil, i), Timestamp: ch.began})
		}
		c := startCluster(t, ch.aKafka, 1, "t", func(cfg *config.Config) { cfg.Limits.Since = 24 * time.Hour })
		first := openStream(t, c.addr(0), "", url.Values{"subject": subjects[:21], "since": {"3h"}})
		first.backlog(21)
		next := openStream(t, c.addr(0), first.lastID, url.Values{"subject": subjects[:22], "since": {"3h"}})
		if got := values(next.backlog(22)); got != "21" {
			t.Errorf("the stream has %q", got)
		}
	})
}

func TestOtherPartitionsOfKeysLeaveRoomInASession(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		const partitions = 64
		ch := newChart(t, partitions)
		ch.writeKey(0, partitions, 0, func(i int) int32 { return int32(i) })
		c := startCluster(t, ch.aKafka, 1, "t", func(cfg *config.Config) { cfg.Limits.Since = 24 * time.Hour })
		k := dial(t, c.addr(0))
		for i := range 32768/partitions - 1 {
			k.sub(fmt.Sprintf("/t/%d/*", i), "")
			k.want("live")
		}
		for i, want := range []int{partitions, 1} {
			f := k.sub(fmt.Sprint("/t/car", i), `,"since":"3h"`)
			k.want("live")
			if len(f.At) != want || (f.SinceLimited == "start") != (want == 1) {
				t.Errorf("want %d positions: %+v", want, f)
			}
		}
	})
}
