package bridge_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/cache"
	"github.com/tidewire/tidewire/wsedge/protocol/native"
)

// node returns a Bridge with native frames that has started a partition, and the partition's log.
func node(tp bridge.TopicPartition) (*bridge.Bridge, *cache.Log) {
	store := cache.NewStore(cache.Config{})
	b := bridge.New(bridge.Config{Node: "n", Groups: 1, Cache: store, Encoder: native.NewFrameEncoder(nil), Log: zerolog.Nop()})
	b.Apply(0, 1, 1, bridge.EntryOf(tp, nil), time.Now())
	return b, store.Log(tp.Topic, tp.Partition)
}

// It makes no difference whether a record's frame is made when the record arrives or when it is
// read.
func TestFramesMadeLaterAreTheSame(t *testing.T) {
	tp := bridge.TopicPartition{Topic: "odd", Partition: 2}
	var records []bridge.Record
	for _, key := range [][]byte{nil, {}, []byte("k"), []byte(`a "b"/\ü`), {0xff}} {
		for _, value := range [][]byte{nil, {}, []byte(`{"a":1}`), []byte("text\n"), {0xff, 0}} {
			for _, headers := range [][]bridge.Header{nil, {{Key: "h", Value: []byte("v")}, {Key: "", Value: []byte{}}, {Key: "null"}}} {
				n := len(records)
				records = append(records, bridge.Record{Offset: bridge.Offset(n), Timestamp: int64(n - 3), Key: key, Value: value, Headers: headers})
			}
		}
	}
	b, log := node(tp)
	b.Apply(0, 1, 2, bridge.EntryOf(tp, records), time.Now())
	got, encoder := log.ReadAll(0, 1<<20), native.NewFrameEncoder(nil)
	if got.Count() != len(records) {
		t.Fatalf("the log has %d records, want %d", got.Count(), len(records))
	}
	last := make(map[string]bridge.Position)
	for i, r := range records {
		subject := fmt.Sprintf("%v %q", r.Key == nil, r.Key)
		prev, hasPrev := last[subject]
		it := got.Item(i)
		if want := encoder.AppendMsg(nil, tp, r, it.Pos, prev, hasPrev); string(it.Frame) != string(want) {
			t.Errorf("%q, want %q", it.Frame, want)
		}
		last[subject] = it.Pos
	}
}

// BenchmarkApply applies records of 512 bytes with 10,000 keys that no client reads. One op is one
// record.
func BenchmarkApply(b *testing.B) {
	const size = 400 // records in an entry
	tp := bridge.TopicPartition{Topic: "quotes"}
	to, _ := node(tp)
	records := make([]bridge.Record, size)
	value := []byte(`{"bid":101.25,"ask":101.5,"text":"` + strings.Repeat("x", 476) + `"}`)
	b.ReportAllocs()
	b.ResetTimer()
	for n := 0; n < b.N; n += size {
		b.StopTimer()
		for i := range records {
			records[i] = bridge.Record{Offset: bridge.Offset(n + i), Timestamp: 1_750_000_000_000, Key: fmt.Append(nil, "key-", (n+i)%10_000), Value: value}
		}
		entry := bridge.EntryOf(tp, records)
		b.StartTimer()
		if err, bad := to.Apply(0, 1, 2, entry, time.Now()).(error); bad {
			b.Fatal(err)
		}
	}
}
