package delivery_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/cache"
	"github.com/tidewire/tidewire/wsedge/internal/edgetest"
)

// Growth has moved a key from partition 1 to partition 0, whose cursor reads first. The key has the records 0 to 3 in
// the old partition, and 4 and 5 in the new one.
func TestMovedKeyArrivesInOrder(t *testing.T) {
	const fromTheStart = `"resume":[[0,1,0],[1,1,0]]`
	old := bridge.TopicPartition{Topic: "prices", Partition: 1}
	evict := func(n *edgetest.Node) {
		n.Evict("prices", 0)
		n.Evict("prices", 1)
	}
	truncate := func(n *edgetest.Node) { n.Truncate("prices", 1, 2) }
	for name, c := range map[string]struct {
		fields        string
		midway, after func(*edgetest.Node) // They are called after record 1 and after the last record.
		want          string
	}{
		"history":        {fields: `"history":4`, want: "2 3 4 5"},
		"whole cache":    {fields: `"history":-1`, want: "0 1 2 3 4 5"},
		"left":           {fields: fromTheStart + `,"filter":"n>2","left":true`, want: "left left left 3 4 5"},
		"gap in a cache": {fields: fromTheStart, midway: truncate, want: "0 1 truncated 2 3 4 5"},
		"conflated":      {fields: fromTheStart + `,"conflate_ms":50`, midway: truncate, want: "5 truncated"},
		"gap in subbed": {fields: fromTheStart, want: "evicted 2 3 4 5", after: func(n *edgetest.Node) {
			n.Part(old).LogStart = 2
			evict(n)
		}},
		"gap in Kafka": {fields: fromTheStart, want: "0 unreadable 2 3 4 5", after: func(n *edgetest.Node) {
			n.Part(old).Unreadable = 1
			evict(n)
		}},
		"gap that subbed lacks": {fields: fromTheStart, want: "evicted 2 3 4 5", after: func(n *edgetest.Node) {
			evict(n)
			n.OnResolve = func(bridge.TopicPartition) {
				n.Lock()
				defer n.Unlock()
				if n.Resolved == 2 { // The sub has resolved its two positions.
					n.Part(old).LogStart = 2
				}
			}
		}},
	} {
		t.Run(name, func(t *testing.T) {
			e := edgetest.New(t, cache.Config{}, nil)
			e.Node.SetTopic("prices", bridge.TopicView{Partitions: 2, Exposed: true, Scattered: true})
			began := time.Now().UnixMilli()
			for i, partition := range []int32{1, 1, 1, 1, 0, 0} {
				e.Node.PutRecord("prices", partition, bridge.Record{Timestamp: began + int64(i), Key: []byte("k"), Value: edgetest.Value(i)})
				if i == 1 && c.midway != nil {
					c.midway(e.Node)
				}
			}
			if c.after != nil {
				c.after(e.Node)
			}
			client := e.Dial()
			client.Send(`{"op":"sub","subject":"/prices/k",%s}`, c.fields)
			if got := untilLive(client); got != c.want {
				t.Errorf("got %s, want %s", got, c.want)
			}
		})
	}
}

// Each gap comes once and in its place, also if the records need many pages.
func TestGapsOfAMovedKeyAcrossPages(t *testing.T) {
	const records = 60
	e := edgetest.New(t, cache.Config{}, nil)
	e.Node.SetTopic("prices", bridge.TopicView{Partitions: 2, Exposed: true, Scattered: true})
	began := time.Now().UnixMilli()
	for i := range records {
		partition := int32(1 - 2*i/records)
		value := fmt.Appendf(nil, `{"n":%d,"padding":"%s"}`, i, strings.Repeat("x", 30<<10))
		e.Node.PutRecord("prices", partition, bridge.Record{Timestamp: began + int64(i), Key: []byte("k"), Value: value})
		if i%4 == 0 {
			e.Node.Truncate("prices", partition, i%(records/2)+1)
		}
	}
	client := e.Dial()
	client.Send(`{"op":"sub","subject":"/prices/k","resume":[[0,1,0],[1,1,0]]}`)
	next, gaps, epochs := 0, 0, map[uint64]uint64{0: 1, 1: 1}
	for m := client.Next(); m.Op != "live"; m = client.Next() {
		switch m.Op {
		case "gap":
			gaps++
			epochs[m.At[0][0]] = m.At[0][1]
		case "msg":
			if !strings.HasPrefix(string(m.Data), fmt.Sprintf(`{"n":%d,`, next)) || m.Pos[1] != epochs[m.Pos[0]] {
				t.Fatalf("want record %d in the epochs %v, got %.100s", next, epochs, m.Raw)
			}
			next++
		}
	}
	if next != records || gaps != records/4 {
		t.Errorf("%d records and %d gaps", next, gaps)
	}
}

// untilLive returns the numbers of a subscription's records and the reasons of its gaps.
func untilLive(c *edgetest.Client) string {
	var got []string
	for m := c.Next(); m.Op != "live"; m = c.Next() {
		switch {
		case m.Null:
			got = append(got, "left")
		case m.Op == "msg":
			got = append(got, strings.Trim(string(m.Data), `{"n:}`))
		case m.Gap+m.Reason != "":
			got = append(got, m.Gap+m.Reason)
		}
	}
	return strings.Join(got, " ")
}
