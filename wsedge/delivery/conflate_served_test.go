package delivery_test

import (
	"bufio"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"net/url"
	"sort"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/cache"
	"github.com/tidewire/tidewire/internal/testutil/race"
	"github.com/tidewire/tidewire/wsedge"
	"github.com/tidewire/tidewire/wsedge/internal/edgetest"
	"github.com/tidewire/tidewire/wsedge/protocol"
)

// The tests of conflation run in virtual time: the server and its clients have the same clock, and
// code takes no time. So it can be checked exactly when each record comes.

// bubbleEdge is a server whose clients come over pipes.
func bubbleEdge(t *testing.T, cc cache.Config, change func(*wsedge.Config)) *edgetest.Edge {
	node := edgetest.NewNode(cc)
	node.SetTopic("prices", bridge.TopicView{Partitions: 3, Exposed: true})
	node.SetTopic("one", bridge.TopicView{Partitions: 1, Exposed: true})
	cfg := wsedge.Config{Backend: node, Cache: node.Store, Encoder: node.Encoder, Heartbeat: 5 * time.Second, Shards: 2}
	if change != nil {
		change(&cfg)
	}
	srv, err := wsedge.New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	return &edgetest.Edge{T: t, Node: node, Server: srv}
}

// pipeListener accepts one connection.
type pipeListener struct {
	conn   net.Conn
	once   sync.Once
	closed chan struct{}
}

func (l *pipeListener) Accept() (net.Conn, error) {
	if conn := l.conn; conn != nil {
		l.conn = nil
		return conn, nil
	}
	<-l.closed
	return nil, net.ErrClosed
}

func (l *pipeListener) Close() error {
	l.once.Do(func() { close(l.closed) })
	return nil
}

func (l *pipeListener) Addr() net.Addr { return &net.TCPAddr{} }

// pipeSource requests an event stream over a pipe.
func pipeSource(e *edgetest.Edge, query url.Values, lastID string) *edgetest.EventSource {
	ours, theirs := net.Pipe()
	go func() { _ = e.Server.Serve(&pipeListener{conn: ours, closed: make(chan struct{})}) }()
	if _, err := theirs.Write([]byte("GET /sse?" + query.Encode() + " HTTP/1.1\r\nHost: x\r\n" + edgetest.LastIDHeader(lastID) + "\r\n")); err != nil {
		e.T.Fatal(err)
	}
	s := &edgetest.EventSource{T: e.T, Conn: theirs, Wire: bufio.NewReaderSize(theirs, 1<<20)}
	resp, err := http.ReadResponse(s.Wire, nil)
	if err != nil || resp.StatusCode != 200 {
		e.T.Fatalf("%v, %+v", err, resp)
	}
	s.Body = bufio.NewReader(resp.Body)
	return s
}

// arrival is a record or gap, and when it came.
type arrival struct {
	at        time.Time
	partition int32
	pos       bridge.Position
	key       string // see keyName; "gap" for a gap
}

func keyName(key []byte) string {
	if key == nil {
		return "null"
	}
	return "k" + string(key)
}

// collect reads a stream until it ends.
func collect(s *edgetest.EventSource, into func(arrival)) {
	for {
		ev, err := s.Read()
		if err != nil {
			if !edgetest.IsBreak(err) && err != io.ErrClosedPipe {
				s.T.Errorf("stream: %v", err)
			}
			return
		}
		switch ev.Name {
		case "msg":
			subject, _ := protocol.ParseSubject(ev.Subject)
			into(arrival{time.Now(), int32(ev.Pos[0]), bridge.Position{Epoch: bridge.Epoch(ev.Pos[1]), Seqno: bridge.Seqno(ev.Pos[2])}, keyName(subject.Key)})
		case "gap":
			into(arrival{time.Now(), int32(ev.At[0][0]), bridge.Position{Epoch: bridge.Epoch(ev.At[0][1]), Seqno: bridge.Seqno(ev.At[0][2])}, "gap"})
		}
	}
}

// A conflated subscription sends the same at the same time as its naive twin, with random records,
// gaps, keys and intervals. The twin keeps everything, and in each round selects the newest record
// of each key.
func TestConflationAgainstTwin(t *testing.T) {
	subjects := []string{"/prices/*", "/prices/a/*", "/prices/a/1", "/prices"}
	for round := range 40 {
		synctest.Test(t, func(t *testing.T) {
			e := bubbleEdge(t, cache.Config{Budget: 8 << 20}, nil)
			defer e.Server.Close()
			text := subjects[round%len(subjects)]
			subject, _ := protocol.ParseSubject(text)
			every := time.Duration(1+rand.IntN(200)) * time.Millisecond
			s := pipeSource(e, url.Values{"subject": {text}, "conflate_ms": {fmt.Sprint(every.Milliseconds())}}, "")
			var got []arrival
			go collect(s, func(a arrival) { got = append(got, a) })
			synctest.Wait()

			var put []arrival
			for range 300 {
				time.Sleep(time.Microsecond) // so that no two records have the same time
				switch rand.IntN(6) {
				case 0: // a burst
				case 1:
					time.Sleep(time.Duration(rand.Int64N(int64(3 * every))))
				default:
					time.Sleep(time.Duration(rand.Int64N(int64(every/4) + 1)))
				}
				keys := [][]byte{nil, {}, []byte("a/1"), []byte("a/2"), []byte("a/"), []byte("b")}
				key := keys[rand.IntN(len(keys))]
				partition := int32(len(keyName(key)) % 3)
				if text == "/prices/a/1" {
					partition = bridge.PartitionFor([]byte("a/1"), 3)
				}
				if rand.IntN(40) == 0 {
					tp := bridge.TopicPartition{Topic: "prices", Partition: partition}
					e.Node.Lock()
					head := &e.Node.Part(tp).Head
					head.Epoch, head.Seqno = head.Epoch+1, 0
					pos := *head
					e.Node.Unlock()
					put = append(put, arrival{time.Now(), partition, pos, "gap"})
					e.Node.Store.Log("prices", partition).AppendGap(cache.Gap{At: pos, Reason: "truncated"})
				} else {
					pos := e.Node.Put("prices", partition, key, edgetest.Value(1))
					if subject.Matches(key) {
						put = append(put, arrival{time.Now(), partition, pos, keyName(key)})
					}
				}
				synctest.Wait()
			}
			time.Sleep(2*every + time.Second)
			synctest.Wait()
			s.Conn.Close()
			synctest.Wait()
			for partition := range int32(3) {
				checkRounds(t, fmt.Sprintf("%s every %v, partition %d", text, every, partition), every, of(put, partition), of(got, partition))
			}
		})
	}
}

func of(all []arrival, partition int32) (list []arrival) {
	for _, a := range all {
		if a.partition == partition {
			list = append(list, a)
		}
	}
	return list
}

// checkRounds is the twin: it finds out from the records put what each round must have, and
// compares that with what the client got.
func checkRounds(t *testing.T, what string, every time.Duration, put, got []arrival) {
	t.Helper()
	const late = 10 * time.Millisecond // two ticks of the wheel
	due := time.Time{}                 // the next round may not come earlier
	for len(got) > 0 || len(put) > 0 {
		if len(got) == 0 {
			t.Fatalf("%s: %d records are left, the first of %v", what, len(put), put[0])
		}
		// A round is all that comes at the same time. It covers everything that was put until then.
		now, n, k := got[0].at, 0, 0
		for n < len(got) && got[n].at.Equal(now) {
			n++
		}
		for k < len(put) && !put[k].at.After(now) {
			k++
		}
		var want []arrival
		sent := false
		for i, a := range put[:k] {
			latest := true
			for _, later := range put[i+1 : k] {
				latest = latest && (a.key == "gap" || later.key != a.key)
			}
			if latest {
				want = append(want, a)
				sent = sent || a.key != "gap"
			}
		}
		if len(want) != n {
			t.Fatalf("%s: %d came at %v, want %d: %v, %v", what, n, now, len(want), got[:n], want)
		}
		for i := range want {
			if want[i].pos != got[i].pos || want[i].key != got[i].key {
				t.Fatalf("%s: %v, want %v", what, got[:n], want)
			}
		}
		first := put[0].at
		if first.Before(due) {
			first = due
		}
		if now.Before(due) || now.Sub(first) > late {
			t.Fatalf("%s: a round at %v, %v after it was due", what, now, now.Sub(first))
		}
		if sent {
			due = now.Add(every)
		}
		put, got = put[k:], got[n:]
	}
}

// Slow clients, conflated or not, are cut off in the middle of rounds and resume with their vector,
// also after the cache has lost what they missed. No record is repeated or out of order, the last
// record of each key arrives, and after each left-out record comes a newer one of its key.
func TestConflationCutAndResume(t *testing.T) {
	for round := range race.Less(12, 2) {
		synctest.Test(t, func(t *testing.T) {
			cc := cache.Config{Budget: 8 << 20}
			if round%2 == 1 {
				cc = cache.Config{Budget: 40 << 10, SegmentBytes: 2 << 10}
			}
			e := bubbleEdge(t, cc, nil)
			defer e.Server.Close()
			text := []string{"/one/*", "/one/a/*", "/one/a/7"}[round%3]
			subject, _ := protocol.ParseSubject(text)
			var got []arrival
			last := map[string]arrival{}
			lastID := ""
			take := func(a arrival) {
				if n := len(got); n > 0 && !a.pos.After(got[n-1].pos) {
					t.Fatalf("%s: %v after %v", text, a, got[n-1])
				}
				if a.key == "gap" {
					t.Fatalf("a gap: %v", a)
				}
				got, last[a.key] = append(got, a), a
			}
			wrote := map[string]bridge.Position{}
			write := func(n int) {
				for range n {
					key := fmt.Appendf(nil, "a/%d", rand.IntN(20))
					pos := e.Node.Put("one", 0, key, []byte(`"`+strings.Repeat("x", rand.IntN(200))+`"`))
					if subject.Matches(key) {
						wrote[keyName(key)] = pos
					}
				}
			}
			for visit := range 25 {
				q := url.Values{"subject": {text}}
				if visit%5 != 4 {
					q.Set("conflate_ms", fmt.Sprint(1+rand.IntN(50)))
				}
				s := pipeSource(e, q, lastID)
				cut := rand.IntN(30)
				done := make(chan struct{})
				go func() {
					defer close(done)
					defer s.Conn.Close()
					for n := 0; n < cut; {
						ev, err := s.Read()
						if err != nil {
							return
						}
						switch ev.Name {
						case "msg":
							n++
							sub, _ := protocol.ParseSubject(ev.Subject)
							take(arrival{time.Now(), 0, bridge.Position{Epoch: bridge.Epoch(ev.Pos[1]), Seqno: bridge.Seqno(ev.Pos[2])}, keyName(sub.Key)})
						case "subbed":
							if ev.Recovered != nil && !*ev.Recovered {
								t.Errorf("%s", ev.Raw)
							}
						case "gap":
							t.Errorf("%s", ev.Raw)
						}
						lastID = s.LastID
						if rand.IntN(4) == 0 {
							time.Sleep(time.Duration(rand.IntN(30)) * time.Millisecond)
						}
					}
				}()
				for range 10 {
					write(rand.IntN(40))
					time.Sleep(time.Duration(rand.IntN(20)) * time.Millisecond)
				}
				time.Sleep(time.Second) // time for the client to get all that there is
				s.Conn.Close()
				<-done
				synctest.Wait()
				if visit%8 == 7 {
					write(1000) // more than the small cache holds
				}
			}
			s := pipeSource(e, url.Values{"subject": {text}, "conflate_ms": {"20"}}, lastID)
			write(10)
			go collect(s, take)
			time.Sleep(30 * time.Second)
			synctest.Wait()
			s.Conn.Close()
			synctest.Wait()
			for key, pos := range wrote {
				if last[key].pos != pos {
					t.Errorf("%s: the last of %s is %v, got %v", text, key, pos, last[key].pos)
				}
			}
			if len(got) == 0 || cc.Budget < 1<<20 && e.Node.Replayed() == 0 {
				t.Errorf("%d came, %d replays: the test shows less than it says", len(got), e.Node.Replayed())
			}
		})
	}
}

// A round of a thousand keys needs many flushes of a small socket. Each key comes once, in order.
func TestConflatedRoundOverManyFlushes(t *testing.T) {
	e := edgetest.New(t, cache.Config{Budget: 16 << 20}, func(c *wsedge.Config) { c.SendBuffer = 4 << 10 })
	v := []byte(`"` + strings.Repeat("x", 1000) + `"`)
	const keys, times = 1000, 5
	want := []uint64{}
	for i := range times * keys {
		pos := e.Node.Put("one", 0, fmt.Append(nil, i*7919%keys), v)
		if i >= (times-1)*keys {
			want = append(want, uint64(pos.Seqno))
		}
	}
	c := e.Dial()
	c.Send(`{"op":"sub","subject":"/one/*","history":-1,"conflate_ms":3600000}`)
	c.Next()
	var got []uint64
	for len(got) < len(want) {
		got = append(got, c.Next().Pos[2])
	}
	if !sort.SliceIsSorted(got, func(i, j int) bool { return got[i] < got[j] }) || fmt.Sprint(got) != fmt.Sprint(want) {
		t.Errorf("%d came, from %d to %d", len(got), got[0], got[len(got)-1])
	}
}

// A slow client takes long to read a round, and meanwhile every key gets a new record. These belong
// to the next round. Otherwise a key that was already sent would be sent again at once, and if keys
// are written faster than the client reads, some would never be sent.
func TestConflatedRoundStaysWhatItWas(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const keys, every = 1500, time.Minute
		e := bubbleEdge(t, cache.Config{Budget: 32 << 20}, nil)
		defer e.Server.Close()
		v := []byte(`"` + strings.Repeat("x", 1000) + `"`)
		write := func() {
			for i := range keys {
				e.Node.Put("one", 0, fmt.Append(nil, i), v)
			}
		}
		write()
		s := pipeSource(e, url.Values{"subject": {"/one/*"}, "history": {"-1"}, "conflate_ms": {fmt.Sprint(every.Milliseconds())}}, "")
		last := map[string]time.Time{}
		n := 0
		for n < 2*keys {
			ev, err := s.Read()
			if err != nil {
				t.Fatal(err)
			}
			if ev.Name != "msg" {
				continue
			}
			n++
			if n%300 == 150 {
				time.Sleep(2 * time.Second) // the pipe is full, and the server waits
				if n < keys {
					write()
				}
			}
			if was, ok := last[ev.Subject]; ok && time.Since(was) < every/2 || !ok && n > keys {
				t.Fatalf("record %d is %s, which came %v ago (%v)", n, ev.Subject, time.Since(was), ok)
			}
			last[ev.Subject] = time.Now()
		}
	})
}
