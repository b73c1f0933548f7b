package delivery_test

import (
	"fmt"
	"net"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/cache"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/wsedge"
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

// newInterleavedKey returns an edge on which each record of /prices/k is in another partition than the one before.
func newInterleavedKey(t *testing.T, records int) *edgetest.Edge {
	e := edgetest.New(t, cache.Config{}, nil)
	e.Node.SetTopic("prices", bridge.TopicView{Partitions: 12, Exposed: true, Scattered: true})
	began := time.Now().UnixMilli() - int64(records)
	for i := range records {
		record := bridge.Record{Timestamp: began + int64(i), Key: []byte("k"), Value: edgetest.Value(i)}
		e.Node.PutRecord("prices", int32(i*5%12), record)
	}
	return e
}

// A writeCounter counts the writes to the connections that it accepts.
type writeCounter struct {
	net.Listener
	writes *atomic.Int64
}

func (l writeCounter) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	return countedConn{conn, l.writes}, err
}

type countedConn struct {
	net.Conn
	writes *atomic.Int64
}

func (c countedConn) Write(b []byte) (int, error) {
	c.writes.Add(1)
	return c.Conn.Write(b)
}

// A write for each change of partition made such a history many times as costly as that of one partition.
func TestMergedHistoryNeedsFewWrites(t *testing.T) {
	const records = 1000
	e := newInterleavedKey(t, records)
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	var writes atomic.Int64
	go func() { _ = e.Server.Serve(writeCounter{listener, &writes}) }()
	e.Addr = listener.Addr().String()
	want := make([]string, records)
	for i := range want {
		want[i] = strconv.Itoa(i)
	}
	for _, start := range []string{"history", "last"} {
		writes.Store(0)
		client := e.Dial()
		client.Send(`{"op":"sub","subject":"/prices/k",%q:%d}`, start, records)
		if got := untilLive(client); got != strings.Join(want, " ") || writes.Load() > records/20 {
			t.Errorf("%s: %d writes for %.100s", start, writes.Load(), got)
		}
	}
}

// Heartbeats come in the middle of pages. A position from before the page would make the client get records again.
func TestMergeReportsNoPositionBeforeASentRecord(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		const records = 120
		e := edgetest.New(t, cache.Config{}, func(c *wsedge.Config) { c.Heartbeat = time.Second })
		e.Node.SetTopic("prices", bridge.TopicView{Partitions: 2, Exposed: true, Scattered: true})
		value := fmt.Appendf(nil, "%q", strings.Repeat("x", 10<<10))
		for i := range int32(records) {
			e.Node.PutRecord("prices", i%2, bridge.Record{Timestamp: int64(i + 1), Key: []byte("k"), Value: value})
		}
		client := e.DialByHand(4096)
		client.Op(`{"op":"sub","subject":"/prices/k","history":%d}`, records)
		seqnos := make(map[uint64]uint64)
		for got := 0; got < records; {
			m, err := client.Message()
			if err != nil {
				t.Fatal(err)
			}
			if m.Op == "msg" {
				got, seqnos[m.Pos[0]] = got+1, m.Pos[2]
				client.Op(`{"op":"ping"}`)
				time.Sleep(100 * time.Millisecond)
			}
			for _, at := range m.At {
				if at[2] < seqnos[at[0]] {
					t.Fatalf("after %v the client got %s", seqnos, m.Raw)
				}
			}
		}
	})
}

// One cursor sends the records of all partitions, but each must advance its own partition in the event's id.
func TestMergedStreamResumesAfterAnyRecord(t *testing.T) {
	const records = 30
	e := newInterleavedKey(t, records)
	read := func(lastID string, from int) (ids []string) {
		stream := e.Source(lastID, "subject", "/prices/k", "history", strconv.Itoa(records))
		defer stream.Conn.Close()
		for event := stream.Next(); event.Op != "live"; event = stream.Next() {
			if event.Op != "msg" {
				continue
			}
			if want := from + len(ids); string(event.Data) != string(edgetest.Value(want)) {
				t.Fatalf("want record %d, got %s", want, event.Raw)
			}
			ids = append(ids, stream.LastID)
		}
		if from+len(ids) != records {
			t.Fatalf("from record %d on, the stream has %d", from, len(ids))
		}
		return ids
	}
	for i, id := range read("", 0) {
		read(id, i+1)
	}
}
