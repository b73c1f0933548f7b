package delivery_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/cache"
	"github.com/tidewire/tidewire/wsedge/internal/edgetest"
)

func newSortedEdge(t *testing.T, keys port.SortedKeys) *edgetest.Edge {
	e := edgetest.New(t, cache.Config{Budget: 64 << 20}, nil)
	e.Node.SetTopic("queue", bridge.TopicView{Partitions: 2, Exposed: true, State: true, Scattered: true, Sorted: keys})
	return e
}

// moveRows appends a partition's first batch to the cache: the tombstones for the old keys of that many rows,
// and then their records under the new keys.
func moveRows(e *edgetest.Edge, partition int32, rows int) {
	tp := bridge.TopicPartition{Topic: "queue", Partition: partition}
	log := e.Node.Store.Log(tp.Topic, partition)
	batch := cache.Batch{Head: bridge.Position{Epoch: 1}}
	for i := range 2 * rows {
		batch.Head.Seqno++
		key := fmt.Appendf(nil, "7/%d/%d-%d", i/rows, partition, i%rows)
		batch.Records = append(batch.Records, cache.Record{Key: key, Pos: batch.Head})
	}
	batch.Encode = func(dst []byte, i int, prev bridge.Position, hasPrev bool) []byte {
		r := bridge.Record{Key: batch.Records[i].Key}
		if i >= rows {
			r.Value = edgetest.Value(i)
		}
		return e.Node.Encoder.AppendMsg(dst, tp, r, batch.Records[i].Pos, prev, hasPrev)
	}
	log.Append(batch)
}

// The tombstones alone take several flushes, and the short partition finishes long before the other. The `at`
// message must still wait for both.
func TestAtNeverComesInTheMiddleOfAMove(t *testing.T) {
	for _, options := range []string{`"/queue/*"`, `"/queue/7/*"`, `"/queue/7/*","conflate_ms":10`} {
		e := newSortedEdge(t, port.SortedKeys{KeyAt: 2})
		c := e.Dial()
		c.Send(`{"op":"sub","id":1,"state":true,"subject":%s}`, options)
		for c.Next().Op != "live" {
		}
		const many, few = 3000, 2
		moveRows(e, 0, many)
		moveRows(e, 1, few)
		nulls, records := 0, 0
		for isOpen := true; isOpen || records < many+few; {
			switch m := c.Next(); {
			case m.Op == "at" && nulls > records:
				t.Fatalf("%s: at comes after %d nulls and %d records", options, nulls, records)
			case m.Op == "at":
				isOpen = false
			case m.Op == "hb":
			case m.Data == nil:
				nulls++
				isOpen = true
			default:
				records++
			}
		}
	}
}

func TestKeyAtIsOnlyForListsInWhichRowsMove(t *testing.T) {
	e := newSortedEdge(t, port.SortedKeys{KeyAt: 2, OnceFrom: 1})
	for options, want := range map[string]bool{
		`"/queue/7/*","state":true`:      true,
		`"/queue/7/*"`:                   false,
		`"/queue/*","state":true`:        false, // a row may appear once for each of its teams
		`"/queue/7/null/*","state":true`: false,
		`"/queue/7/null","state":true`:   false,
	} {
		c := e.Dial()
		c.Send(`{"op":"sub","id":1,"subject":%s}`, options)
		if m := c.Next(); m.Op != "subbed" || strings.Contains(m.Raw, `"key_at":2`) != want {
			t.Errorf("%s: %s", options, m.Raw)
		}
	}
}
