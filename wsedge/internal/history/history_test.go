package history

import (
	"fmt"
	"math/rand/v2"
	"strconv"
	"testing"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/cache"
	"github.com/tidewire/tidewire/wsedge/filter"
	"github.com/tidewire/tidewire/wsedge/subject"
	"github.com/tidewire/tidewire/wsedge/wsframe"
)

// logsOf appends records with the keys k0, k1 and null to logs. Their timestamps rise within each
// log.
func logsOf(store *cache.Store, partitions, records int, frame []byte) []*cache.Log {
	logs := make([]*cache.Log, partitions)
	rng := rand.New(rand.NewPCG(1, 2))
	for p := range logs {
		logs[p] = store.Log("t", int32(p))
		var at int64
		last := logs[p].Bounds().Head.Seqno
		batch := cache.Batch{Encode: func(dst []byte, _ int, _ cache.Position, _ bool) []byte { return append(dst, frame...) }}
		for i := range records {
			at += rng.Int64N(10)
			key := fmt.Appendf(nil, "k%d", i%2)
			if i%5 == 0 {
				key = nil
			}
			batch.Records = append(batch.Records, cache.Record{Key: key, Pos: bridge.Position{Epoch: 1, Seqno: last + bridge.Seqno(i+1)}, Timestamp: at})
			batch.Head = batch.Records[i].Pos
		}
		logs[p].Append(batch)
	}
	return logs
}

// A client is told that its history begins after Bounds.Base, so the history must not get the records that a fill
// prepends after that look.
func TestHistoryStaysWithinItsBounds(t *testing.T) {
	log := logsOf(cache.NewStore(cache.Config{}), 1, 100, []byte("x"))[0]
	bounds := log.Bounds()
	bounds.Start = 90
	key := &subject.Subject{Topic: "t", Kind: subject.OneKey, Key: []byte("k1")}
	parts := NewestWithin(nil, key, nil, 8, []Part{{Log: log, Bounds: bounds}})
	if !parts[0].Found || parts[0].From != 91 {
		t.Errorf("the history begins at %d, want 91", parts[0].From)
	}
}

// Newest finds a history a few records at a time. It must be the same as if all records were
// sorted.
func TestHistoryAgainstSorting(t *testing.T) {
	for _, s := range []subject.Subject{
		{Topic: "t", Kind: subject.WholeTopic}, {Topic: "t", Kind: subject.KeyPrefix, Key: []byte("k")}, {Topic: "t", Kind: subject.OneKey, Key: []byte("k1")}, {Topic: "t", Kind: subject.NullKey},
	} {
		for _, n := range []int{1, 2, 3, 63, 64, 65, 200, 500, 899} {
			logs := logsOf(cache.NewStore(cache.Config{}), 3, 300, []byte("x"))
			parts := Newest(nil, &s, nil, n, logs)
			tails := make([][]cache.Item, len(logs))
			for p := range logs {
				tails[p] = naiveNewest(logs[p], &s)
			}
			want := make([]int, len(logs)) // how many of each
			for range n {
				best := -1
				for p := range tails {
					if k := len(tails[p]) - 1 - want[p]; k >= 0 && (best < 0 || tails[p][k].Timestamp > tails[best][len(tails[best])-1-want[best]].Timestamp) {
						best = p
					}
				}
				if best < 0 {
					break
				}
				want[best]++
			}
			for p, part := range parts {
				got := 0
				if part.Found {
					for _, it := range tails[p] {
						if it.Index >= part.From {
							got++
						}
					}
				}
				if got != want[p] {
					t.Errorf("%+v, history %d, partition %d: %d records, want %d", s, n, p, got, want[p])
				}
			}
		}
	}
}

func naiveNewest(l *cache.Log, s *subject.Subject) []cache.Item {
	switch s.Kind {
	case subject.WholeTopic:
		return l.NewestAll(-1)
	case subject.KeyPrefix:
		return l.NewestPrefix(s.Key, -1)
	}
	return l.NewestKey(s.Key, -1)
}

// However long a history is, the node holds only a few of its records at a time, and still finds
// each of them once. Before, it held an item for each record, in every partition, only to learn
// where to begin: a million for a history of a million records.
func TestHistoryHoldsFewRecordsAtATime(t *testing.T) {
	logs := logsOf(cache.NewStore(cache.Config{}), 1, 1000, []byte("x"))
	for _, s := range []subject.Subject{
		{Topic: "t", Kind: subject.WholeTopic}, {Topic: "t", Kind: subject.KeyPrefix, Key: []byte("k")}, {Topic: "t", Kind: subject.OneKey, Key: []byte("k1")}, {Topic: "t", Kind: subject.NullKey},
	} {
		tail := tail{part: &Part{Log: logs[0]}, subject: &s, want: 1 << 30}
		var found []cache.Index
		for more := tail.load(logs[0].Bounds().End); more; more = !tail.ended && tail.load(found[len(found)-1]) {
			if len(tail.items) > tailStep {
				t.Fatalf("%+v: %d items are held", s, len(tail.items))
			}
			for i := len(tail.items) - 1; i >= 0; i-- {
				found = append(found, tail.items[i].Index)
			}
		}
		all := naiveNewest(logs[0], &s)
		if len(found) != len(all) {
			t.Fatalf("%+v: %d records found, want %d", s, len(found), len(all))
		}
		for i, it := range all {
			if found[len(found)-1-i] != it.Index {
				t.Fatalf("%+v: record %d is at %d, want %d", s, i, found[len(found)-1-i], it.Index)
			}
		}
	}
}

// Records that are appended after a history was found are not part of it.
func TestHistoryEndsWhereItWasFound(t *testing.T) {
	for _, s := range []subject.Subject{{Kind: subject.WholeTopic}, {Kind: subject.KeyPrefix, Key: []byte("k")}, {Kind: subject.OneKey, Key: []byte("k1")}} {
		store := cache.NewStore(cache.Config{})
		logs := logsOf(store, 1, 10, []byte("old"))
		r := Read(nil, &s, nil, 100, Newest(nil, &s, nil, 100, logs))
		logsOf(store, 1, 10, []byte("new"))
		frame, err := r.Next()
		for ; len(frame) > 0; frame, err = r.Next() {
			if string(frame) != "old" {
				t.Fatalf("%+v: %s", s, frame)
			}
		}
		if err != nil {
			t.Error(err)
		}
	}
}

// A partition in which nothing fits does not use up the tests for the others: the records that are
// tested are the newest of all partitions together.
func TestHistoryTestsTheNewestOfAllPartitions(t *testing.T) {
	f, err := filter.Parse("x=1")
	if err != nil {
		t.Fatal(err)
	}
	store := cache.NewStore(cache.Config{})
	frame := func(value string) []byte {
		dst, at := wsframe.Begin(nil)
		return wsframe.End(append(dst, `{"op":"msg","subject":"/t/k1","pos":[0,1,1],"ts":1,"data":{"x":`+value+`}}`...), at)
	}
	logs := logsOf(store, 2, 2*maxTested, frame("0"))
	fits := logs[1].Bounds().End
	for i := range 100 { // all newer than those of partition 0, and only the first fits
		at := bridge.Position{Epoch: 1, Seqno: bridge.Seqno(2*maxTested + 1 + i)}
		logs[1].Append(cache.Batch{
			Records: []cache.Record{{Key: []byte("k1"), Pos: at, Timestamp: 1 << 40}}, Head: at,
			Encode: func(dst []byte, _ int, _ cache.Position, _ bool) []byte {
				return append(dst, frame(strconv.Itoa(max(0, 1-i)))...)
			},
		})
	}
	for _, s := range []subject.Subject{{Topic: "t", Kind: subject.WholeTopic}, {Topic: "t", Kind: subject.KeyPrefix, Key: []byte("k")}, {Topic: "t", Kind: subject.OneKey, Key: []byte("k1")}} {
		if parts := Newest(nil, &s, f, 1, logs); parts[0].Found || !parts[1].Found || parts[1].From != fits {
			t.Errorf("%+v: %+v, want the record at %d of partition 1", s, parts, fits)
		}
	}
}
