package delivery_test

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/cache"
	"github.com/tidewire/tidewire/wsedge/internal/edgetest"
	"github.com/tidewire/tidewire/wsedge/protocol"
	"github.com/tidewire/tidewire/wsedge/protocol/native"
)

// follower is a client that follows docs/protocol.md: it keeps its vector, and checks that no
// record is repeated or missing.
type follower struct {
	t       *testing.T
	subject protocol.Subject
	vector  map[int32]bridge.Position
	got     map[int32][]bridge.Position
	began   bool
}

func (f *follower) vectorText() string {
	var v protocol.Vector
	for p, pos := range f.vector {
		v = append(v, protocol.PartitionPosition{Partition: p, Position: pos})
	}
	return string(native.AppendVector(nil, v))
}

// visit connects, resumes, and reads n messages, or fewer if all returns true.
func (f *follower) visit(e *edgetest.Edge, n int, all func() bool) {
	c := e.Dial()
	defer c.WS.CloseNow()
	if !f.began {
		c.Send(`{"op":"sub","id":1,"subject":%q}`, f.subject.String())
	} else {
		c.Send(`{"op":"sub","id":1,"subject":%q,"resume":%s}`, f.subject.String(), f.vectorText())
	}
	m := c.Next()
	if m.Op != "subbed" || f.began && (m.Recovered == nil || !*m.Recovered) {
		f.t.Fatalf("resume with %s: %s", f.vectorText(), m.Raw)
	}
	for _, at := range m.At {
		pos := bridge.Position{Epoch: bridge.Epoch(at[1]), Seqno: bridge.Seqno(at[2])}
		if was, ok := f.vector[int32(at[0])]; ok && was.After(pos) {
			f.t.Fatalf("resumed at %s from %s", m.Raw, f.vectorText())
		}
		f.vector[int32(at[0])] = pos
	}
	f.began = true
	for i := 0; i < n && !all(); i++ {
		m := c.Next()
		if m.Op == "live" || m.Op == "hb" {
			i--
			continue
		}
		if m.Op != "msg" {
			f.t.Fatalf("%s", m.Raw)
		}
		p, pos := int32(m.Pos[0]), bridge.Position{Epoch: bridge.Epoch(m.Pos[1]), Seqno: bridge.Seqno(m.Pos[2])}
		if !pos.After(f.vector[p]) {
			f.t.Fatalf("repeated: %s at %v", m.Raw, f.vector[p])
		}
		if m.Prev != nil && (bridge.Position{Epoch: bridge.Epoch(m.Prev[0]), Seqno: bridge.Seqno(m.Prev[1])}).After(f.vector[p]) {
			f.t.Fatalf("missed what is before %s: at %v", m.Raw, f.vector[p])
		}
		f.vector[p] = pos
		f.got[p] = append(f.got[p], pos)
	}
}

// Subscribers are disconnected at random, again and again, and the cache is so small that they
// often need records from Kafka. None of them misses or repeats a record, whether it follows one
// key, a prefix, a whole topic or null keys.
func TestCutAndResume(t *testing.T) {
	e := edgetest.New(t, cache.Config{Budget: 20 << 10, SegmentBytes: 1 << 10}, nil)
	subjects := []string{"/prices/k/3", "/prices/k/*", "/prices/*", "/prices"}
	var followers sync.WaitGroup
	stop := make(chan struct{})
	var writing sync.WaitGroup
	begun, cut := make(chan struct{}, len(subjects)), make(chan struct{}, len(subjects))
	for _, text := range subjects {
		subject, err := protocol.ParseSubject(text)
		if err != nil {
			t.Fatal(err)
		}
		f := &follower{t: t, subject: subject, vector: make(map[int32]bridge.Position), got: make(map[int32][]bridge.Position)}
		followers.Go(func() {
			var once, twice sync.Once // a follower that fails must not keep the others waiting
			defer once.Do(func() { begun <- struct{}{} })
			defer twice.Do(func() { cut <- struct{}{} })
			f.visit(e, 0, func() bool { return true })
			once.Do(func() { begun <- struct{}{} })
			for range 20 {
				f.visit(e, rand.IntN(50), func() bool { return false })
				time.Sleep(time.Duration(rand.IntN(40)) * time.Millisecond) // meanwhile more records are written
			}
			twice.Do(func() { cut <- struct{}{} })
			<-stop
			want := e.Node.Wanted(subject)
			f.visit(e, 1<<30, func() bool {
				for p, list := range want {
					if len(f.got[p]) < len(list) {
						return false
					}
				}
				return true
			})
			for p, list := range want {
				if fmt.Sprint(list) != fmt.Sprint(f.got[p]) {
					t.Errorf("%s, partition %d: got %d of %d", subject, p, len(f.got[p]), len(list))
				}
			}
		})
	}
	for range subjects {
		<-begun
	}
	quit := make(chan struct{})
	writing.Go(func() {
		for i := 0; ; i++ {
			select {
			case <-quit:
				return
			default:
			}
			key := fmt.Appendf(nil, "k/%d", i%11)
			if i%13 == 0 {
				e.Node.Put("prices", int32(i%4), nil, edgetest.Value(i))
			} else {
				e.Node.Put("prices", bridge.PartitionFor(key, 4), key, edgetest.Value(i))
			}
			if i%3 == 0 {
				time.Sleep(time.Millisecond)
			}
		}
	})
	for range subjects {
		<-cut
	}
	close(quit)
	writing.Wait()
	close(stop)
	followers.Wait()
	e.Node.Lock()
	replays := e.Node.Replays
	e.Node.Unlock()
	if replays == 0 {
		t.Error("nothing was read from Kafka: the test shows less than it says")
	}
	t.Logf("%d replays", replays)
}

// A client comes from a node that was a little ahead. Its position is valid, but this node's cache
// does not have the records up to it yet. When they arrive, they must not be sent to the client
// again.
func TestResumeAheadOfTheCache(t *testing.T) {
	for _, subject := range []string{"/one/a/k", "/one/a/*", "/one/*"} {
		e := edgetest.New(t, cache.Config{}, nil)
		tp := bridge.TopicPartition{Topic: "one"}
		for i := range 5 {
			e.Node.Put("one", 0, []byte("a/k"), edgetest.Value(i))
		}
		e.Node.Lock()
		e.Node.Part(tp).Head.Seqno = 8
		e.Node.Unlock()
		c := e.Dial()
		c.Send(`{"op":"sub","subject":%q,"resume":[[0,1,8]]}`, subject)
		if m := c.Next(); m.Recovered == nil || !*m.Recovered || m.At[0] != [3]uint64{0, 1, 8} {
			t.Fatal(m.Raw)
		}
		c.Expect(fmt.Sprintf(`{"op":"live","subject":%q}`, subject))
		e.Node.Lock()
		e.Node.Part(tp).Head.Seqno = 5
		e.Node.Unlock()
		for i := 5; i < 8; i++ {
			e.Node.Put("one", 0, []byte("a/k"), edgetest.Value(i))
			c.Send(`{"op":"ping"}`)
			c.Expect(`{"op":"pong"}`) // and no msg
		}
		for i := 8; i < 12; i++ {
			e.Node.Put("one", 0, []byte("a/k"), edgetest.Value(i))
		}
		for i := uint64(9); i <= 12; i++ {
			if m := c.Next(); m.Pos[2] != i {
				t.Fatalf("%s: %s, not %d", subject, m.Raw, i)
			}
		}
	}
}

// A node has just started and fills its cache, and clients resume that were ahead of it. Before,
// records that were appended between looking up the end of the cache and reading it were sent
// again.
func TestResumeWhileTheCacheIsFilled(t *testing.T) {
	const had = 20000
	for _, subject := range []string{"/one/a/k", "/one/a/*", "/one/*"} {
		e := edgetest.New(t, cache.Config{}, nil)
		tp := bridge.TopicPartition{Topic: "one"}
		setHead := func(seqno bridge.Seqno) {
			e.Node.Lock()
			defer e.Node.Unlock()
			e.Node.Part(tp).Head.Seqno = seqno
		}
		setHead(had)
		c := e.Dial()
		c.Send(`{"op":"sub","subject":%q,"resume":[[0,1,%d]]}`, subject, had)
		if m := c.Next(); m.Recovered == nil || !*m.Recovered {
			t.Fatal(m.Raw)
		}
		c.Expect(fmt.Sprintf(`{"op":"live","subject":%q}`, subject))
		setHead(0)
		for i := range had + 3 {
			e.Node.Put("one", 0, []byte("a/k"), edgetest.Value(i))
		}
		for i := uint64(had + 1); i <= had+3; i++ {
			if m := c.Next(); m.Pos[2] != i {
				t.Fatalf("%s: %s, not %d", subject, m.Raw, i)
			}
		}
	}
}

// While a sub waits for the answer about another partition, the cache reaches the client's
// position. Before, delivery began at the end that the cache had earlier, so the client got records
// again.
func TestResumeCaughtUpWithMeanwhile(t *testing.T) {
	for _, subject := range []string{"/prices/a/*", "/prices/*"} {
		e := edgetest.New(t, cache.Config{}, nil)
		tp := bridge.TopicPartition{Topic: "prices"}
		e.Node.Lock()
		e.Node.Part(tp).Head.Seqno = 5
		e.Node.Unlock()
		e.Node.OnResolve = func(other bridge.TopicPartition) {
			if other.Partition != 1 {
				return
			}
			edgetest.Until(t, "the other partition's answer", func() bool {
				e.Node.Lock()
				defer e.Node.Unlock()
				return e.Node.Resolved > 0
			})
			e.Node.Lock()
			e.Node.Part(tp).Head.Seqno = 0
			e.Node.Unlock()
			for i := range 8 {
				e.Node.Put("prices", 0, []byte("a/k"), edgetest.Value(i))
			}
		}
		c := e.Dial()
		c.Send(`{"op":"sub","subject":%q,"resume":[[0,1,5],[1,1,0]]}`, subject)
		if m := c.Next(); m.Recovered == nil || !*m.Recovered || m.At[0] != [3]uint64{0, 1, 5} {
			t.Fatal(m.Raw)
		}
		for i := uint64(6); i <= 8; i++ {
			if m := c.Next(); m.Pos[2] != i {
				t.Fatalf("%s: %s, not %d", subject, m.Raw, i)
			}
		}
	}
}

// A topic grows, and a client comes with the vector of a node that has learned of that earlier.
// Before, the client got bad_request, after which it does not try again.
func TestResumeFromANodeThatKnowsMorePartitions(t *testing.T) {
	e := edgetest.New(t, cache.Config{}, nil)
	const sub = `{"op":"sub","id":1,"subject":"/prices/*","resume":[[0,0,0],[4,0,0]]}`
	ask := func() edgetest.Message {
		c := e.Dial()
		defer c.WS.CloseNow()
		c.Send(sub)
		return c.Next()
	}
	e.Node.Lock()
	e.Node.Down = true
	e.Node.Unlock()
	if m := ask(); m.Op != "error" || m.Code != "unavailable" || m.RetryMS == 0 {
		t.Errorf("with Kafka down: %s", m.Raw)
	}
	e.Node.Lock()
	e.Node.Down = false
	e.Node.Unlock()
	if m := ask(); m.Op != "error" || m.Code != "bad_request" {
		t.Errorf("a partition that does not exist: %s", m.Raw)
	}
	e.Node.Lock()
	e.Node.GrownTo = map[string]bridge.TopicView{"prices": {Partitions: 5, Exposed: true}}
	e.Node.Unlock()
	if m := ask(); m.Op != "subbed" || m.Recovered == nil || !*m.Recovered || len(m.At) != 5 {
		t.Errorf("an added partition: %s", m.Raw)
	}
}

// The partitions of one sub are resolved at the same time, because a lagging node asks a
// coordinator for each. If one of them cannot be resolved, the client gets an error with a retry
// time.
func TestPositionsAreResolvedTogether(t *testing.T) {
	e := edgetest.New(t, cache.Config{}, nil)
	const partitions = 4 // of prices
	var asked atomic.Int32
	all := make(chan struct{})
	e.Node.OnResolve = func(bridge.TopicPartition) {
		if asked.Add(1) == partitions {
			close(all)
		}
		select {
		case <-all:
		case <-time.After(edgetest.WaitTime):
			t.Errorf("%d of %d are resolved at the same time", asked.Load(), partitions)
		}
	}
	c := e.Dial()
	const sub = `{"op":"sub","subject":"/prices/*","resume":[[0,1,0],[1,1,0],[2,1,0],[3,1,0]]}`
	c.Send(sub)
	if m := c.Next(); m.Op != "subbed" || len(m.At) != partitions {
		t.Error(m.Raw)
	}
	c.Send(`{"op":"unsub","subject":"/prices/*"}`)
	for c.Next().Op != "unsubbed" {
	}
	e.Node.Lock()
	e.Node.Down = true
	e.Node.Unlock()
	c.Send(sub)
	if m := c.Next(); m.Code != "unavailable" || m.RetryMS != 20 {
		t.Error(m.Raw)
	}
}

// The subject is quiet and its partition busy, and the client's position has left the cache. So
// `live` has the position up to which Kafka was searched. Before, it had none, and each resume
// searched the same records and all newer ones.
func TestLiveHasThePositionAfterAReplay(t *testing.T) {
	e := edgetest.New(t, cache.Config{Budget: 16 << 10, SegmentBytes: 1 << 10}, nil)
	for i := range 300 {
		e.Node.Put("one", 0, []byte("busy"), edgetest.Value(i))
	}
	for _, subject := range []string{"/one/k", "/one/a/*"} {
		c := e.Dial()
		c.Send(`{"op":"sub","subject":%q,"resume":[[0,1,1]]}`, subject)
		if m := c.Next(); m.Recovered == nil || !*m.Recovered || m.At[0] != [3]uint64{0, 1, 1} {
			t.Fatal(m.Raw)
		}
		c.Expect(fmt.Sprintf(`{"op":"live","subject":%q,"at":[[0,1,300]]}`, subject))
	}
}

// A topic grows from three partitions to four while clients are disconnected, for so long that
// records of the new one have left the cache. Before, clients got the cached ones, and no gap. The
// key is one that murmur2 puts into another partition, because producers may use other
// partitioners. If a partition existed all the time, the vector omits it for another reason, and
// nothing is read from Kafka. That is a gap, unless the vector is of a key, which was then elsewhere.
func TestResumeAfterTheTopicGrew(t *testing.T) {
	const records = 500
	e := edgetest.New(t, cache.Config{Budget: 20 << 10, SegmentBytes: 1 << 10}, nil)
	key := "k/0"
	for i := 0; bridge.PartitionFor([]byte(key), 3) != 0 || bridge.PartitionFor([]byte(key), 4) == 3; i++ {
		key = fmt.Sprintf("k/%d", i)
	}
	e.Node.SetTopic("prices", bridge.TopicView{Partitions: 4, Exposed: true, Scattered: true})
	for i := range records {
		e.Node.Put("prices", 3, []byte(key), edgetest.Value(i))
	}
	for _, tc := range []struct {
		subject, vector string
		atStart         int32
		whole           bool
	}{
		{"/prices/*", "[[0,1,0],[1,1,0],[2,1,0]]", 3, true},
		{"/prices/k/*", "[[0,1,0],[1,1,0],[2,1,0]]", 3, true},
		{"/prices/" + key, "[[0,1,0]]", 3, true},
		{"/prices/" + key, "[[0,1,0],[1,1,0],[2,1,0]]", 3, true},
		{"/prices/" + key, "[[0,1,0]]", 4, false},
		{"/prices/*", "[[0,1,0]]", 4, false},
		{"/prices/*", "[]", 3, false},
	} {
		e.Node.Lock()
		e.Node.AtStart = map[string]int32{"prices": tc.atStart}
		e.Node.Unlock()
		before := e.Metric("tidewire_resumes_total", "kafka")
		c := e.Dial()
		c.Send(`{"op":"sub","subject":%q,"resume":%s}`, tc.subject, tc.vector)
		if m := c.Next(); m.Recovered == nil || *m.Recovered != (tc.whole || tc.subject != "/prices/*") {
			t.Fatalf("%+v: %s", tc, m.Raw)
		}
		for next := uint64(1); next <= records; next++ {
			m := c.Next()
			if !tc.whole && next == 1 {
				next = m.Pos[2]
			}
			if m.Pos != [3]uint64{3, 1, next} || !tc.whole && next == 1 {
				t.Fatalf("%+v: %s, not record %d", tc, m.Raw, next)
			}
		}
		if read := e.Metric("tidewire_resumes_total", "kafka") > before; read != tc.whole {
			t.Errorf("%+v: read from Kafka: %v", tc, read)
		}
		c.WS.CloseNow()
	}
}

// The vector of a key needs only the key's own partition. Without that, the client gets the cached records and a gap.
func TestResumeOfAKeyWithoutItsPartition(t *testing.T) {
	e := edgetest.New(t, cache.Config{Budget: 20 << 10, SegmentBytes: 1 << 10}, nil)
	own := bridge.PartitionFor([]byte("k"), 2)
	for i := range 500 {
		e.Node.Put("prices", own, []byte("k"), edgetest.Value(i))
	}
	for vector, isScattered := range map[string]bool{"[]": true, fmt.Sprintf("[[%d,1,0]]", 1-own): false} {
		e.Node.SetTopic("prices", bridge.TopicView{Partitions: 2, Exposed: true, Scattered: isScattered})
		c := e.Dial()
		c.Send(`{"op":"sub","subject":"/prices/k","resume":%s}`, vector)
		if m := c.Next(); m.Gap != bridge.ReasonUnknownEpoch {
			t.Errorf("%s: %s", vector, m.Raw)
		}
		if m := c.Next(); m.Op != "msg" || e.Node.Replayed() > 0 {
			t.Errorf("%s: %s, after %d replays", vector, m.Raw, e.Node.Replayed())
		}
		c.WS.CloseNow()
	}
}

// The gap of an omitted partition is before its cached records, so those of a key that has moved still come in order.
func TestResumeWithoutPositionsKeepsAKeysOrder(t *testing.T) {
	const records = 6
	e := edgetest.New(t, cache.Config{Budget: 20 << 10, SegmentBytes: 1 << 10}, nil)
	e.Node.SetTopic("prices", bridge.TopicView{Partitions: 2, Exposed: true, Scattered: true})
	for i := range 500 {
		e.Node.Put("prices", 0, []byte("evicted"), edgetest.Value(i))
	}
	began := time.Now().UnixMilli()
	for i := range records {
		e.Node.PutRecord("prices", int32(i%2), bridge.Record{Timestamp: began + int64(i), Key: []byte("k"), Value: edgetest.Value(i)})
	}
	c := e.Dial()
	c.Send(`{"op":"sub","subject":"/prices/k","resume":[]}`)
	if m := c.Next(); m.Gap != bridge.ReasonUnknownEpoch {
		t.Fatalf("want a gap, got %s", m.Raw)
	}
	for i := range records {
		if m := c.Next(); string(m.Data) != string(edgetest.Value(i)) {
			t.Fatalf("want record %d, got %s", i, m.Raw)
		}
	}
}

// While Kafka is down, a node cannot tell whether the cache has all of an omitted partition. It serves the cache, with a gap.
func TestResumeWithoutPositionsWhileKafkaIsDown(t *testing.T) {
	for isDown, gap := range map[bool]string{false: "", true: bridge.ReasonUnknownEpoch} {
		e := edgetest.New(t, cache.Config{}, nil)
		e.Node.Put("one", 0, []byte("k"), edgetest.Value(1))
		e.Node.Down = isDown
		c := e.Dial()
		c.Send(`{"op":"sub","subject":"/one/*","resume":[]}`)
		if m := c.Next(); m.Recovered == nil || *m.Recovered == isDown || m.Gap != gap {
			t.Fatalf("Kafka is down: %t; want the gap %q, got %s", isDown, gap, m.Raw)
		}
		if m := c.Next(); m.Op != "msg" {
			t.Errorf("Kafka is down: %t; want the cached record, got %s", isDown, m.Raw)
		}
	}
}

// While a client's position is resolved, its topic gets another partition, and a key has a record
// in an unexpected one. The node dispatches both before the subscription begins. Before, these
// records were lost.
func TestTopicGrowsDuringSub(t *testing.T) {
	for _, subject := range []string{"/prices/*", "/prices/k"} {
		e := edgetest.New(t, cache.Config{}, nil)
		other := e.Dial()
		other.Send(`{"op":"sub","subject":"/prices/*"}`)
		for other.Next().Op != "live" {
		}
		var once sync.Once
		e.Node.OnResolve = func(bridge.TopicPartition) {
			once.Do(func() {
				e.Node.SetTopic("prices", bridge.TopicView{Partitions: 5, Exposed: true, Scattered: true})
				e.Server.TopicsChanged()
				for p := range int32(5) {
					e.Node.Put("prices", p, []byte("k"), edgetest.Value(int(p)))
					other.Next()
				}
			})
		}
		c := e.Dial()
		c.Send(`{"op":"sub","subject":%q,"resume":[[0,1,0]]}`, subject)
		seen := map[uint64]bool{}
		for len(seen) < 5 {
			if m := c.Next(); m.Op == "msg" {
				seen[m.Pos[0]] = true
			}
		}
	}
}

// A node learns of an added partition by a snapshot, so its cache lacks the first records. Before,
// clients that were subscribed all the time got only the records after the snapshot.
func TestAddedPartitionBeginsWithASnapshot(t *testing.T) {
	e := edgetest.New(t, cache.Config{}, nil)
	c := e.Dial()
	for _, subject := range []string{"/prices/*", "/prices/a/*"} {
		c.Send(`{"op":"sub","subject":%q}`, subject)
		for c.Next().Op != "live" {
		}
	}
	e.Node.Lock()
	p := e.Node.Part(bridge.TopicPartition{Topic: "prices", Partition: 4})
	for range 3 {
		p.Head.Seqno++
		p.Records = append(p.Records, bridge.ReplayedRecord{Record: bridge.Record{Offset: p.Next, Key: []byte("a/b"), Value: edgetest.Value(1)}, Pos: p.Head})
		p.Next++
	}
	e.Node.Unlock()
	e.Node.Store.Log("prices", 4).Reset(p.Head)
	got := map[uint64]int{}
	for range 6 {
		got[c.Next().Pos[2]]++
	}
	if want := map[uint64]int{1: 2, 2: 2, 3: 2}; !maps.Equal(got, want) {
		t.Errorf("records %v", got)
	}
}

// Compaction has removed records from Kafka while a client was disconnected. The next record of
// their key is in the cache, and its frame, which is older, names the last removed one as `prev`.
// Before, the client took that for a record that it had missed.
func TestResumeOverCompactedRecords(t *testing.T) {
	e := edgetest.New(t, cache.Config{Budget: 20 << 10, SegmentBytes: 1 << 10}, nil)
	other := e.Dial() // frames are made at once if there is a subscriber
	other.Send(`{"op":"sub","subject":"/one/*"}`)
	for other.Next().Op != "live" {
	}
	for i := range 500 {
		e.Node.Put("one", 0, []byte("a/k"), edgetest.Value(i))
		other.Next()
	}
	e.Node.Lock()
	e.Node.Part(bridge.TopicPartition{Topic: "one"}).Compacted = bridge.Offset(e.Node.Store.Log("one", 0).Bounds().Base.Seqno) + 10
	e.Node.Unlock()
	for _, subject := range []string{"/one/a/k", "/one/a/*", "/one/*"} {
		c := e.Dial()
		c.Send(`{"op":"sub","subject":%q,"resume":[[0,1,1]]}`, subject)
		if m := c.Next(); m.Recovered == nil || !*m.Recovered {
			t.Fatal(m.Raw)
		}
		m := c.Next()
		if m.Op != "msg" || m.Prev != nil {
			t.Errorf("%s: the first record is %s", subject, m.Raw)
		}
		if next := c.Next(); next.Prev == nil || *next.Prev != [2]uint64{1, m.Pos[2]} {
			t.Errorf("%s: after %v came %s", subject, m.Pos, next.Raw)
		}
	}
}
