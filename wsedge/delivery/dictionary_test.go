package delivery

import (
	"bytes"
	"cmp"
	"compress/flate"
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/rs/zerolog"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/cache"
	"github.com/tidewire/tidewire/internal/fetchqueue"
	"github.com/tidewire/tidewire/internal/mono"
	"github.com/tidewire/tidewire/internal/sched"
	"github.com/tidewire/tidewire/internal/testutil/race"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/wsedge/filter"
	"github.com/tidewire/tidewire/wsedge/limits"
	"github.com/tidewire/tidewire/wsedge/protocol"
	"github.com/tidewire/tidewire/wsedge/protocol/native"
	"github.com/tidewire/tidewire/wsedge/wsframe"
)

// TestWindows has random clients, with and without compression and filters, follow random subjects,
// while logs are reset and evicted, and sockets take only parts of flushes. Each client decompresses
// for itself, and every text that it reads must be, to the byte, one that a record had. A client
// without conflation must get each record that fits its filter as often as its twin, which has
// neither compression nor a filter. If a client keeps a list of what fits, that must be right in
// the end.
func TestWindows(t *testing.T) {
	seeds := race.Less(60, 10)
	plain, packed := 0, 0
	for seed := range uint64(seeds) {
		simnet.Bubble(t, func(t *testing.T) {
			m := newFair(t, seed)
			m.run()
			for _, g := range m.guests {
				if !g.unlike && !g.phase.isAborted() && g.Subscriber.dictionary.contextTakeover {
					plain, packed = plain+g.twin.bytes, packed+g.bytes
				}
			}
		})
		if t.Failed() {
			t.Fatalf("seed %d", seed)
		}
	}
	if t.Logf("%d bytes became %d", plain, packed); packed > plain*3/4 {
		t.Error("the records are not compressed to three quarters")
	}
}

// A fair is a service whose subscribers are flushed by the test, one after the other.
type fair struct {
	oneTopic
	t       *testing.T
	r       *rand.Rand
	svc     *Service
	store   *cache.Store
	workers [2]flusher
	guests  []*guest
	records map[string][]bridge.ReplayedRecord // by topic; all that Kafka has
	mu      sync.Mutex                         // guards texts, and records while replays may read them
	texts   map[string]string                  // all that a record may be, and its name
	fits    map[string]bool                    // by the name of a record and of one of wishes
	other   bool                               // loudFrames makes another text of the same record
}

// A guest is a client that reads each byte as it comes. Its twin does the same without compression
// and filter.
type guest struct {
	wish string            // the filter of all its subscriptions; empty: none
	list map[string]string // the names of the records that fit, by subject; nil: it does not ask what has left

	*Subscriber
	f      *flusher
	twin   *guest
	unlike bool // it may get other records than its twin

	unread []byte
	window []byte
	got    map[string]int // records, by name
	bytes  int
}

func newFair(t *testing.T, seed uint64) *fair {
	m := &fair{t: t, r: rand.New(rand.NewPCG(seed, 1)), records: make(map[string][]bridge.ReplayedRecord), texts: make(map[string]string), fits: make(map[string]bool)}
	given := limits.Limits{}
	given.SetDefaults(1 << 20)
	m.store = cache.NewStore(cache.Config{Budget: 64 << 10, SegmentBytes: 4 << 10})
	m.svc = New(Config{
		Backend: m, Cache: m.store, Encoder: native.NewFrameEncoder(nil), Limits: limits.New(&given, sched.New(), fetchqueue.New(), zerolog.Nop()), Crew: limits.NewCrew(),
		Log: zerolog.Nop(), Shards: len(m.workers), CloseTimeout: time.Second, StallTimeout: time.Hour,
		Latency: prometheus.NewHistogram(prometheus.HistogramOpts{Name: "x"}), Resumes: prometheus.NewCounterVec(prometheus.CounterOpts{Name: "y"}, []string{"outcome"}),
	})
	m.svc.frames = newFrameCache(32 << 10)
	m.svc.Start()
	for i := range m.workers {
		m.workers[i].init(m.svc.shards[i])
	}
	for range 8 {
		m.enter()
	}
	return m
}

// enter makes a guest and its twin.
func (m *fair) enter() {
	g, keeps, moody := new(guest), m.r.IntN(5) > 0, m.r.IntN(3) == 0
	g.twin = new(guest)
	for _, c := range []*guest{g, g.twin} {
		ours, theirs := net.Pipe()
		m.t.Cleanup(func() { ours.Close(); theirs.Close() })
		c.Subscriber, c.f, c.got = new(Subscriber), &m.workers[m.r.IntN(len(m.workers))], make(map[string]int)
		var words protocol.Protocol = native.Protocol{}
		if moody {
			words = &moodyProtocol{m: m}
		}
		c.Init(m.svc, stranger{}, ours, words)
		c.Hold() // the service's workers leave it alone
	}
	if m.r.IntN(2) == 0 {
		g.wish = modelFilters[m.r.IntN(len(modelFilters))]
		if m.r.IntN(2) == 0 {
			g.list = make(map[string]string)
		}
	}
	g.unlike = moody
	g.Deflate(keeps)
	m.guests = append(m.guests, g)
}

func (m *fair) run() {
	defer func() {
		m.svc.Crew.Close()
		m.svc.Crew.Wait()
	}()
	for range 400 {
		synctest.Wait() // so that no other goroutine reads what is written here
		switch n := m.r.IntN(100); {
		case n < 45:
			m.put()
		case n < 48:
			m.reset()
		case n < 60:
			m.subscribe(m.guests[m.r.IntN(len(m.guests))])
		case n < 62:
			m.forbid(m.guests[m.r.IntN(len(m.guests))])
		case n < 63: // a worker may not compress for a while
			m.workers[m.r.IntN(len(m.workers))].effort.pausedUntil = mono.Now() + int64(m.r.IntN(50))*int64(time.Millisecond)
		case n < 65:
			m.other = !m.other
		case n < 70:
			time.Sleep(time.Duration(m.r.IntN(20)) * time.Millisecond)
		default:
			g := m.guests[m.r.IntN(len(m.guests))]
			m.flush(g, m.r.IntN(3) > 0)
			m.flush(g.twin, true)
		}
	}
	for _, g := range m.guests {
		m.rest(g)
		m.rest(g.twin)
	}
	for i, g := range m.guests {
		if m.checkList(i, g); g.phase.isAborted() || g.twin.phase.isAborted() || g.unlike {
			continue
		}
		for _, name := range m.texts {
			want := g.twin.got[name]
			if g.wish != "" && !m.fits[name+g.wish] {
				want = 0
			}
			if g.got[name] != want {
				m.t.Fatalf("guest %d with the filter %q got %s %d times, its twin %d times", i, g.wish, name, g.got[name], g.twin.got[name])
			}
		}
	}
}

// rest flushes a guest until there is nothing more for it.
func (m *fair) rest(g *guest) {
	for still := 0; still < 5; still++ {
		time.Sleep(50 * time.Millisecond)
		synctest.Wait()
		if m.flush(g, false) > 0 {
			still = 0
		}
	}
}

// put writes a record to Kafka and the cache.
func (m *fair) put() {
	topic := []string{"t", "u"}[m.r.IntN(2)]
	key := []byte{'a' + byte(m.r.IntN(4))}
	value := fmt.Sprintf(`{"n":%d,"symbol":%q,"currency":"USD","state":"REGULAR","more":%q}`, m.r.Uint32(), key, strings.Repeat("abcdef", m.r.IntN(40)))
	if m.r.IntN(3) == 0 {
		value = fmt.Sprint(m.r.IntN(10))
	}
	n := len(m.records[topic])
	r := bridge.ReplayedRecord{Record: bridge.Record{Key: key, Value: []byte(value), Offset: bridge.Offset(n)}, Pos: bridge.Position{Epoch: 1, Seqno: bridge.Seqno(n + 1)}}
	m.mu.Lock()
	m.records[topic] = append(m.records[topic], r)
	m.mu.Unlock()
	m.recordMatches(fmt.Sprint(topic, r.Offset), value)
	m.append(topic, r)
}

func (m *fair) append(topic string, r bridge.ReplayedRecord) {
	tp := bridge.TopicPartition{Topic: topic}
	name := fmt.Sprint(topic, r.Offset)
	m.may(name, m.svc.Encoder.AppendMsg(nil, tp, r.Record, r.Pos, bridge.Position{}, false)) // as replays have it
	records := m.records[topic]
	frame := func(dst []byte, r bridge.ReplayedRecord, prev bridge.Position, hasPrev bool) []byte {
		m.may(fmt.Sprint(topic, r.Offset), m.svc.Encoder.AppendMsg(nil, tp, r.Record, r.Pos, prev, hasPrev))
		return m.svc.Encoder.AppendMsg(dst, tp, r.Record, r.Pos, prev, hasPrev)
	}
	m.store.Log(topic, 0).Append(cache.Batch{
		Records: []cache.Record{{Key: r.Key, Pos: r.Pos}}, Head: r.Pos, MaxUnframed: 1 + m.r.IntN(20),
		Encode: func(dst []byte, _ int, prev bridge.Position, hasPrev bool) []byte {
			return frame(dst, r, prev, hasPrev)
		},
		Keep: func(dst []byte, _ int) []byte { return append(dst, r.Value...) },
		Frame: func(dst, _ []byte, at cache.Record, prev bridge.Position, hasPrev bool) []byte {
			return frame(dst, records[at.Pos.Seqno-1], prev, hasPrev)
		},
	})
}

// may notes a frame that a client may get for a record, also as moodyProtocol has it.
func (m *fair) may(name string, frame []byte) {
	text := string(wsframe.Payload(frame))
	m.mu.Lock()
	defer m.mu.Unlock()
	m.texts[text], m.texts[strings.ToUpper(text)], m.texts[strings.ToUpper(text)+" "] = name, name, name
}

// reset empties a log and appends its last records again. These then have no prev, or another one.
func (m *fair) reset() {
	topic := []string{"t", "u"}[m.r.IntN(2)]
	n := len(m.records[topic])
	back := min(n, m.r.IntN(6))
	m.store.Log(topic, 0).Reset(bridge.Position{Epoch: 1, Seqno: bridge.Seqno(n - back)})
	for _, r := range m.records[topic][n-back:] {
		m.append(topic, r)
	}
}

// subscribe subscribes a guest and its twin to the same subject, or unsubscribes them if they have
// it.
func (m *fair) subscribe(g *guest) {
	topic := []string{"t", "u"}[m.r.IntN(2)]
	text := "/" + topic + "/" + []string{"a", "b", "*"}[m.r.IntN(3)]
	op := protocol.Op{Kind: protocol.OpSub, Text: text}
	if m.r.IntN(5) == 0 {
		op.Conflate = time.Duration(1+m.r.IntN(30)) * time.Millisecond
	}
	if back := m.r.IntN(60); m.r.IntN(3) == 0 {
		op.Resumed, op.Resume = true, protocol.Vector{{Position: bridge.Position{Epoch: 1, Seqno: bridge.Seqno(max(0, len(m.records[topic])-back))}}}
	}
	m.beginList(g, topic)
	for _, c := range []*guest{g, g.twin} {
		if c.subs.get(text) != nil {
			m.rest(c)
			_ = c.Unsubscribe(&op)
			continue
		}
		op := op
		var err error
		if op.Subject, err = protocol.ParseSubject(text); err != nil {
			m.t.Fatal(err)
		}
		if c.wish != "" {
			op.Left = c.list != nil
			if op.Filter, err = filter.Parse(c.wish); err != nil {
				m.t.Fatal(err)
			}
		}
		from, oe := m.svc.Locate(m.t.Context(), &op)
		if oe == nil {
			_, oe = c.Subscribe(&op, from)
		}
		if oe != nil {
			m.t.Fatal(oe)
		}
	}
	g.unlike = g.unlike || op.Conflate > 0
}

// forbid takes a right from a guest, perhaps while half of a record is sent.
func (m *fair) forbid(g *guest) {
	g.Lock()
	for sub := range g.Subscriptions() {
		g.Forbid(sub)
		break
	}
	g.Unlock()
	g.unlike = true
}

// flush runs one flush of a subscriber, and returns how many bytes its client got. With part, the
// socket takes only some of them.
func (m *fair) flush(g *guest, part bool) int {
	g.Lock()
	defer g.Unlock()
	if g.phase.isAborted() {
		return 0
	}
	f := g.f
	defer f.reset()
	f.most = 1 << (8 + m.r.IntN(8))
	f.collect(g.Subscriber)
	n := f.size
	if part {
		n = m.r.IntN(n + 1)
	}
	var all []byte
	for i := range f.pieces {
		p := &f.pieces[i]
		all = append(append(append(all, p.head...), p.buf...), p.tail...)
	}
	f.commit(g.Subscriber, n)
	f.endFlush(g.Subscriber)
	g.bytes += n
	m.read(g, all[:n])
	if m.r.IntN(10) == 0 {
		f.clearRecent()
	}
	return n
}

// read decodes what a client gets, and counts its records.
func (m *fair) read(g *guest, b []byte) {
	g.unread = append(g.unread, b...)
	for len(g.unread) >= 10 && len(g.unread) >= wsframe.Len(g.unread) || len(g.unread) >= 2 && len(g.unread) < 10 && g.unread[1] < 126 && len(g.unread) >= wsframe.Len(g.unread) {
		frame := g.unread[:wsframe.Len(g.unread)]
		g.unread = g.unread[len(frame):]
		text := wsframe.Payload(frame)
		if frame[0]&0x40 != 0 {
			var err error
			if text, err = io.ReadAll(flate.NewReaderDict(io.MultiReader(bytes.NewReader(text), strings.NewReader("\x00\x00\xff\xff\x01\x00\x00\xff\xff")), g.window)); err != nil {
				m.t.Fatalf("after %q: %v", g.window, err)
			}
			if g.Subscriber.dictionary.contextTakeover {
				g.window = append(g.window, text...)
				g.window = g.window[max(0, len(g.window)-32<<10):]
			}
		}
		if !bytes.HasPrefix(bytes.ToLower(text), []byte(`{"op":"msg"`)) {
			continue
		}
		if m.left(g, text) {
			continue
		}
		m.mu.Lock()
		name, ok := m.texts[string(text)]
		m.mu.Unlock()
		if !ok {
			m.t.Fatalf("no record is %s", text)
		}
		g.got[name]++
		if g.list != nil {
			g.list[m.subjectOf(name)] = name
		}
	}
}

// The following methods are Kafka, which still has all records.

func (m *fair) Topic(name string) (bridge.TopicView, bool) {
	return bridge.TopicView{Partitions: 1, Exposed: true}, name == "t" || name == "u"
}

func (m *fair) Resolve(_ context.Context, tp bridge.TopicPartition, at bridge.Position) (bridge.Resolution, error) {
	if m.store.Log(tp.Topic, 0).Bounds().Base.After(at) {
		return bridge.Resolution{Verdict: bridge.FromKafka, Offset: bridge.Offset(at.Seqno)}, nil
	}
	return bridge.Resolution{Verdict: bridge.FromCache, At: at}, nil
}

func (m *fair) written(topic string) []bridge.ReplayedRecord {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.records[topic]
}

func (m *fair) Replay(ctx context.Context, tp bridge.TopicPartition, from bridge.Offset, _ bridge.FetchOptions, emit func(bridge.Replayed) error) error {
	for ; ; from++ {
		all := m.written(tp.Topic)
		for int(from) >= len(all) {
			if err := mono.Sleep(ctx, time.Millisecond); err != nil {
				return err
			}
			all = m.written(tp.Topic)
		}
		if err := emit(bridge.Replayed{Records: all[from : from+1], At: all[from].Pos}); err != nil {
			return err
		}
	}
}

// moodyProtocol sends records in capitals, and now and then ends a subscription instead of sending
// one.
type moodyProtocol struct {
	native.Protocol
	m *fair
}

func (p *moodyProtocol) Resume(*protocol.Op) {}
func (p *moodyProtocol) Begin(*protocol.Op, []protocol.PartitionPosition) (protocol.SubscriptionWrapper, *protocol.Error) {
	return p, nil
}
func (p *moodyProtocol) Turn()                                  {}
func (p *moodyProtocol) Message(_ *[]byte, frame []byte) []byte { return frame }
func (p *moodyProtocol) Converter() protocol.Converter          { return loudFrames{p.m} }
func (p *moodyProtocol) Record(_ *[]byte, _ protocol.PartitionPosition, frame []byte) protocol.Wrapped {
	if p.m.r.IntN(30) == 0 {
		return protocol.Wrapped{End: "moved"}
	}
	return protocol.Wrapped{Body: frame}
}
func (p *moodyProtocol) Gap(*[]byte, protocol.PartitionPosition, []byte) protocol.Wrapped {
	return protocol.Wrapped{End: "gap"}
}
func (p *moodyProtocol) Reached(protocol.PartitionPosition) {}

// loudFrames may make another text of a record than before, as centrifuge does if an offset is no
// longer known.
type loudFrames struct{ m *fair }

func (loudFrames) Fits([]byte) bool { return false }
func (l loudFrames) Convert(_ bridge.TopicPartition, _ bridge.Position, frame []byte) []byte {
	text := bytes.ToUpper(wsframe.Payload(frame))
	if l.m.other {
		text = append(text, ' ')
	}
	return append(wsframe.AppendHead(nil, wsframe.Text, len(text)), text...)
}

// A worker that always has something to compress keeps to its rate.
func TestEffort(t *testing.T) {
	var e effort
	const seconds, each = 60, 1000
	total := 0
	for now := int64(1); now < seconds*int64(time.Second); now += int64(4 * time.Microsecond) {
		if e.pausedUntil <= now {
			e.spent(now, each)
			total += each + effortEach
		}
	}
	if rate := total / seconds; rate < effortRate*9/10 || rate > effortRate*11/10 {
		t.Errorf("%d bytes a second", rate)
	}
}

// Clients that got different records before, as conflated ones do, would each need another
// compression of the next record. However many there are, it is compressed only a few times, and
// each client gets one of the results.
func TestCompressionsOfARecord(t *testing.T) {
	r := newRoom(t)
	const clients = 200
	for range clients + 1 {
		r.put("k")
	}
	var f flusher
	f.init(r.svc.shards[0])
	c := &cursor{log: r.log, sub: &Subscription{th: &topicHub{}}}
	newest, _ := r.log.Record(clients)
	var frames []*madeFrame
	for i := range clients {
		before, ok := r.log.Record(cache.Index(i))
		if !ok {
			t.Fatal("a record has gone")
		}
		f.dictionary = dictionary{contextTakeover: true, last: text{hash: hashOf(wsframe.Payload(before.Frame)), log: r.log, at: before.Index}}
		p := piece{buf: newest.Frame, c: c}
		if f.compress(&p, newest.Index); p.text == nil || f.dictionary.last.at != newest.Index {
			t.Fatalf("client %d gets a plain frame", i)
		}
		if p.text.base != 0 && p.text.base != hashOf(wsframe.Payload(before.Frame)) {
			t.Fatalf("client %d gets a frame that refers to a record that it did not get last", i)
		}
		frames = append(frames, p.text)
	}
	slices.SortFunc(frames, func(a, b *madeFrame) int { return cmp.Compare(a.key.compression, b.key.compression) })
	n := len(slices.Compact(frames))
	if made := r.svc.Deflated.Frames.Load(); n > maxBases+1 || made != int64(n) {
		t.Errorf("%d compressions for %d clients, of which %d were used", made, clients, n)
	}
}
