package centrifuge_test

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	cf "github.com/centrifugal/protocol"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/cache"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/wsedge"
	"github.com/tidewire/tidewire/wsedge/internal/edgetest"
	"github.com/tidewire/tidewire/wsedge/protocol"
)

// SDKs with random tags filters follow keys, partitions and patterns, with and without lists, while
// the cache is emptied. They lose their connections, stop reading, and change their filters. Each
// publication is compared with the record that was written, and what each client got in the end
// with what fits. If the node says `recovered`, nothing that fits may be missing.
func TestSDKFilters(t *testing.T) {
	simnet.Seeds(t, 20, func(t *testing.T, seed uint64) { newSDKModel(t, seed).run() })
}

type sdkModel struct {
	t   *testing.T
	rng *rand.Rand
	e   *edgetest.Edge

	mu      sync.Mutex
	logs    map[string][]sdkRecord // by "partition:topic"
	clients []*sdkGuest
	over    bool
	// Counters, which show whether the test covered what it should.
	records, left, moves, recovered, anew int
}

type sdkRecord struct {
	pos    bridge.Position
	key    string
	n      int
	state  string // empty: the value is null
	region string // empty: it has no such header
}

// A wish is a random filter, as an SDK sends it and as the model understands it.
type wish struct {
	tf   string
	fits func(r *sdkRecord, subject string) bool
}

func (m *sdkModel) wish(depth int) wish {
	if depth > 0 && m.rng.IntN(2) == 0 {
		a, b := m.wish(depth-1), m.wish(depth-1)
		switch m.rng.IntN(3) {
		case 0:
			return wish{`{"op":"and","nodes":[` + a.tf + `,` + b.tf + `]}`, func(r *sdkRecord, s string) bool { return a.fits(r, s) && b.fits(r, s) }}
		case 1:
			return wish{`{"op":"or","nodes":[` + a.tf + `,` + b.tf + `]}`, func(r *sdkRecord, s string) bool { return a.fits(r, s) || b.fits(r, s) }}
		}
		return wish{`{"op":"not","nodes":[` + a.tf + `]}`, func(r *sdkRecord, s string) bool { return !a.fits(r, s) }}
	}
	n, letter := m.rng.IntN(400), string("abc"[m.rng.IntN(3)])
	switch m.rng.IntN(7) {
	case 0:
		return wish{`{"key":"value.state","cmp":"eq","val":"` + letter + `"}`, func(r *sdkRecord, _ string) bool { return r.state == letter }}
	case 1:
		return wish{`{"key":"value.state","cmp":"nin","vals":["` + letter + `","x"]}`, func(r *sdkRecord, _ string) bool { return r.state != letter }}
	case 2:
		return wish{fmt.Sprintf(`{"key":"value.n","cmp":"gte","val":"%d"}`, n), func(r *sdkRecord, _ string) bool { return r.state != "" && r.n >= n }}
	case 3:
		return wish{`{"key":"region","cmp":"ex"}`, func(r *sdkRecord, _ string) bool { return r.region != "" }}
	case 4:
		return wish{`{"key":"region","cmp":"sw","val":"` + letter + `"}`, func(r *sdkRecord, _ string) bool { return strings.HasPrefix(r.region, letter) }}
	case 5:
		return wish{`{"key":"tidewire-subject","cmp":"ew","val":"` + strconv.Itoa(n%3) + `"}`, func(_ *sdkRecord, s string) bool { return strings.HasSuffix(s, strconv.Itoa(n%3)) }}
	}
	return wish{`{"key":"value.none","cmp":"ex"}`, func(*sdkRecord, string) bool { return false }}
}

func newSDKModel(t *testing.T, seed uint64) *sdkModel {
	m := &sdkModel{t: t, rng: rand.New(rand.NewPCG(seed, 71)), logs: make(map[string][]sdkRecord)}
	cc := cache.Config{Budget: 40 << 10, SegmentBytes: 2 << 10}
	if seed%3 == 0 {
		cc = cache.Config{}
	}
	m.e = edgetest.New(t, cc, func(c *wsedge.Config) { c.Centrifuge, c.Heartbeat = true, 5*time.Second })
	m.e.Node.SetTopic("scattered", bridge.TopicView{Partitions: 3, Exposed: true, Scattered: true})
	m.e.Node.SetTopic("orders", bridge.TopicView{Partitions: 2, Exposed: true, State: true})
	for _, channel := range []string{"/scattered/k1", "1:/scattered/*", "/one/*", "/orders/k1", "/orders/*", "/orders/*", "/orders/*"} {
		g := &sdkGuest{m: m, channel: channel, binary: m.rng.IntN(2) == 0, wish: m.wish(2), flag: 1}
		var err error
		if g.subject, err = protocol.ParseSubject(channel[strings.IndexByte(channel, '/'):]); err != nil {
			t.Fatal(err)
		}
		switch n := m.rng.IntN(3); {
		case n == 0 && g.subject.Topic == "orders":
			g.data = `{"state":true}`
		case n == 1:
			g.data = `{"left":true}`
		default:
			g.data = `{}`
		}
		if g.exact() && m.rng.IntN(4) == 0 {
			g.flag = 0 // an older SDK, which resubscribes only on a new connection
		}
		m.clients = append(m.clients, g)
	}
	return m
}

func (m *sdkModel) write() {
	topic, partitions := "scattered", int32(3)
	switch m.rng.IntN(3) {
	case 0:
		topic, partitions = "one", 1
	case 1:
		topic, partitions = "orders", 2
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.records++
	r := sdkRecord{key: fmt.Sprint("k", m.rng.IntN(4)), n: m.records, state: []string{"a", "b", "c", ""}[m.rng.IntN(4)], region: []string{"a1", "b1", ""}[m.rng.IntN(3)]}
	partition := m.rng.Int32N(partitions)
	if topic == "orders" {
		partition = bridge.PartitionFor([]byte(r.key), partitions)
	}
	record := bridge.Record{Timestamp: int64(r.n), Key: []byte(r.key)}
	if r.state != "" {
		record.Value = []byte(r.value())
	}
	if r.region != "" {
		record.Headers = []bridge.Header{{Key: "region", Value: []byte(r.region)}}
	}
	r.pos = m.e.Node.PutRecord(topic, partition, record)
	name := fmt.Sprint(partition, ":", topic)
	m.logs[name] = append(m.logs[name], r)
}

func (r *sdkRecord) value() string {
	return fmt.Sprintf(`{"n":%d,"state":%q,"pad":%q}`, r.n, r.state, strings.Repeat("x", r.n%7*100))
}

func (m *sdkModel) run() {
	for _, g := range m.clients {
		g.connect()
	}
	for range 200 {
		time.Sleep(time.Duration(m.rng.IntN(8)) * time.Millisecond)
		switch n := m.rng.IntN(20); {
		case n < 12:
			for range 1 + m.rng.IntN(6) {
				m.write()
			}
		case n < 18:
			m.clients[m.rng.IntN(len(m.clients))].act()
		case n == 18:
			m.e.Node.Evict([]string{"one", "orders", "scattered"}[m.rng.IntN(3)], 0)
		default:
			time.Sleep(time.Duration(m.rng.IntN(300)) * time.Millisecond)
		}
	}
	m.mu.Lock()
	for _, g := range m.clients {
		g.stalled = false
	}
	m.mu.Unlock()
	time.Sleep(time.Minute)
	m.mu.Lock()
	m.over = true
	for _, g := range m.clients {
		g.check()
		if g.c != nil {
			g.c.WS.CloseNow()
		}
	}
	m.mu.Unlock()
	time.Sleep(time.Second)
	if m.recovered == 0 || m.anew == 0 {
		m.t.Errorf("recovered %d times, and not %d times: the test shows less than it says", m.recovered, m.anew)
	}
	m.t.Logf("%d records, %d left, recovered %d times, not %d times, %d moves", m.records, m.left, m.recovered, m.anew, m.moves)
}

// An sdkGuest is an SDK with one subscription, and an app that keeps the rules of README.md.
type sdkGuest struct {
	m       *sdkModel
	channel string
	subject protocol.Subject
	binary  bool
	flag    int
	data    string

	// Guarded by m.mu.
	c       *edgetest.SDKClient // nil: it has no connection
	stalled bool
	wish    wish
	before  wish               // the filter at the last answer
	asked   uint32             // the id of the subscribe without an answer; 0: none
	at      *edgetest.SDKPlace // nil: none yet
	next    map[string]int
	begun   map[string]int // where the list begins
	loose   bool           // only the newest record of a key need come, see Op.NewestOnly
	held    map[string]int // the list: by key, the number in the value
}

// exact reports whether every record that fits has to come once.
func (g *sdkGuest) exact() bool {
	return !g.state() && (g.subject.Kind == protocol.KeySubject || g.channel != "/orders/*")
}

func (g *sdkGuest) state() bool { return g.data == `{"state":true}` }

func (g *sdkGuest) list() bool { return g.data != `{}` }

func (g *sdkGuest) fits(r *sdkRecord) bool {
	return g.wish.fits(r, "/"+g.subject.Topic+"/"+r.key)
}

// mine yields the names of the logs that the channel covers.
func (g *sdkGuest) mine(yield func(string) bool) {
	for name := range g.m.logs {
		only, _, _ := strings.Cut(g.channel, "/")
		if strings.HasPrefix(name, only) && strings.HasSuffix(name, ":"+g.subject.Topic) && !yield(name) {
			return
		}
	}
}

func (g *sdkGuest) act() {
	g.m.mu.Lock()
	stay := g.c != nil && g.m.rng.IntN(2) == 0
	if g.m.rng.IntN(4) > 0 {
		if stay {
			g.stalled = !g.stalled
		}
	} else if stay = stay && g.asked == 0; stay { // setTagsFilter, unsubscribe, subscribe
		g.wish = g.m.wish(2)
		_ = g.c.Write(fmt.Sprintf(`"unsubscribe":{"channel":%q}`, g.channel), g.subscribe())
		g.asked = g.c.ID
	} else {
		g.wish = g.m.wish(2)
	}
	c := g.c
	if !stay {
		g.c = nil
	}
	g.m.mu.Unlock()
	if !stay {
		if c != nil {
			c.WS.CloseNow()
		}
		time.Sleep(time.Duration(g.m.rng.IntN(20)) * time.Millisecond)
		g.connect()
	}
}

// differs reports whether two filters select different records.
func (w *wish) differs(from *wish) bool {
	for n := range 400 * 12 {
		r := sdkRecord{n: n / 12, state: []string{"a", "b", "c", ""}[n%4], region: []string{"a1", "b1", ""}[n%3]}
		if subject := fmt.Sprint("/", n%5); w.fits(&r, subject) != from.fits(&r, subject) {
			return true
		}
	}
	return false
}

// subscribe returns the command that an SDK sends. m.mu is held.
func (g *sdkGuest) subscribe() string {
	from := ""
	if g.at != nil {
		from = fmt.Sprintf(`,"recover":true,"epoch":%q,"offset":%d`, g.at.Epoch, g.at.Offset)
	}
	return fmt.Sprintf(`"subscribe":{"channel":%q,"flag":%d,"data":%s,"tf":%s%s}`, g.channel, g.flag, g.data, g.wish.tf, from)
}

func (g *sdkGuest) connect() {
	c := g.m.e.Connected(g.binary)
	g.m.mu.Lock()
	g.c, g.stalled = c, false
	_ = c.Write(g.subscribe())
	g.asked = c.ID
	g.m.mu.Unlock()
	go func() {
		for {
			time.Sleep(time.Millisecond)
			g.m.mu.Lock()
			mine, wait := g.c == c && !g.m.over, g.stalled
			g.m.mu.Unlock()
			if !mine {
				return
			}
			if wait {
				continue
			}
			r, err := c.Read()
			g.m.mu.Lock()
			if mine = g.c == c && !g.m.over; mine && err == nil {
				g.take(r)
			} else if mine {
				g.c = nil
			}
			g.m.mu.Unlock()
			if mine && err != nil {
				time.Sleep(100 * time.Millisecond)
				g.connect()
				return
			}
		}
	}()
}

// take does with a reply what SDKs do. m.mu is held.
func (g *sdkGuest) take(r *cf.Reply) {
	m := g.m
	switch {
	case r.Id != 0 && r.Id == g.asked:
		if r.Subscribe == nil {
			if r.Error.GetTemporary() {
				_ = g.c.Write(g.subscribe())
				g.asked = g.c.ID
				return
			}
			m.t.Errorf("%s with %s: %v", g.channel, g.wish.tf, r)
			return
		}
		g.asked = 0
		g.answered(r.Subscribe)
	case g.asked != 0: // an SDK drops what comes between its unsubscribe and the answer
	case r.Push.GetPub() != nil:
		g.at.Offset = r.Push.Pub.Offset
		g.publication(r.Push.Pub)
	case r.Push.GetUnsubscribe() != nil:
		if r.Push.Unsubscribe.Code != 2500 {
			m.t.Errorf("%s: %v", g.channel, r)
		}
		m.moves++
		_ = g.c.Write(g.subscribe())
		g.asked = g.c.ID
	case r.Id == 0 && r.Push == nil: // a ping
	default:
		m.t.Errorf("%s: %v", g.channel, r)
	}
}

func (g *sdkGuest) answered(s *cf.SubscribeResult) {
	m, first := g.m, g.at == nil
	changed := !first && g.before.tf != g.wish.tf
	at := make(map[string]int)
	vector, _, _ := strings.Cut(s.Epoch, "/")
	for text := range strings.SplitSeq(vector, ",") {
		var p int32
		var pos bridge.Position
		if _, err := fmt.Sscanf(text, "%d.%d.%d", &p, &pos.Epoch, &pos.Seqno); err != nil {
			m.t.Errorf("%s: the epoch %s", g.channel, s.Epoch)
		}
		name := fmt.Sprint(p, ":", g.subject.Topic)
		at[name] = slices.IndexFunc(m.logs[name], func(r sdkRecord) bool { return r.pos.After(pos) })
		if at[name] < 0 {
			at[name] = len(m.logs[name])
		}
	}
	if m.anew++; s.Recovered {
		m.anew--
		m.recovered++
	}
	switch {
	case s.Recovered && changed && g.list() && g.wish.differs(&g.before):
		m.t.Errorf("%s with %s: recovered with another filter", g.channel, g.data)
	case s.Recovered && g.exact():
		for name, i := range at {
			g.passed(name, i)
			at[name] = max(i, g.next[name])
		}
	case !first && !s.Recovered && !changed && g.exact():
		m.t.Errorf("%s with %s, %s: not recovered", g.channel, g.data, g.wish.tf)
	case !s.Recovered && (first || changed || g.state()):
		g.held, g.begun = make(map[string]int), at
	}
	if g.next == nil {
		g.next = make(map[string]int)
	}
	maps.Copy(g.next, at)
	g.loose = !g.exact() && (g.loose || g.state() || !first && !s.Recovered)
	g.at, g.before = &edgetest.SDKPlace{Epoch: s.Epoch}, g.wish
}

// passed fails if something that fits is missing before an index of a log.
func (g *sdkGuest) passed(name string, i int) {
	log := g.m.logs[name]
	for k := g.next[name]; k < i; k++ {
		r := &log[k]
		if !g.subject.Matches([]byte(r.key)) || !g.fits(r) {
			continue
		}
		if g.loose && slices.ContainsFunc(log[k+1:], func(newer sdkRecord) bool { return newer.key == r.key }) {
			continue
		}
		if g.state() && r.state == "" {
			continue // the client may never have had the key
		}
		g.m.t.Errorf("%s with %s, %s: record %d (%+v) of %s is missing", g.channel, g.data, g.wish.tf, k, *r, name)
	}
}

// publication fails unless a publication is a record that the client may get now, and updates the
// list.
func (g *sdkGuest) publication(pub *cf.Publication) {
	m := g.m
	subject := pub.Tags["tidewire-subject"]
	if subject == "" {
		subject = g.channel
	}
	null, left := pub.Tags["tidewire-null"] == "true", pub.Tags["tidewire-left"] == "true"
	for name := range g.mine {
		i := int(pub.Offset) - 1
		if i >= len(m.logs[name]) {
			continue
		}
		r := &m.logs[name][i]
		if pub.Tags["tidewire-ts"] != strconv.Itoa(r.n) || subject != "/"+g.subject.Topic+"/"+r.key || i < g.next[name] {
			continue
		}
		switch {
		case left && null && g.list() && !g.fits(r) && r.state != "" && pub.Tags["region"] == "":
			m.left++
		case !left && (g.fits(r) || g.list() && null) && null == (r.state == "") && (null || string(pub.Data) == r.value()) && pub.Tags["region"] == r.region:
		default:
			continue
		}
		g.passed(name, i)
		g.next[name] = i + 1
		if g.held[r.key] = r.n; null {
			delete(g.held, r.key)
		}
		return
	}
	m.t.Errorf("%s with %s, %s: %v is a repeat, does not fit, or was never written", g.channel, g.data, g.wish.tf, pub)
}

// check fails if a record is missing in the end, or the list is wrong.
func (g *sdkGuest) check() {
	want := make(map[string]int)
	for name := range g.mine {
		log := g.m.logs[name]
		g.passed(name, len(log))
		for _, r := range log[min(g.begun[name], len(log)):] {
			if !g.subject.Matches([]byte(r.key)) {
				continue
			}
			if want[r.key] = r.n; r.state == "" || !g.fits(&r) {
				delete(want, r.key)
			}
		}
	}
	if g.list() && g.subject.Topic != "scattered" && !maps.Equal(g.held, want) {
		g.m.t.Errorf("%s with %s, %s: the list is %v, want %v", g.channel, g.data, g.wish.tf, g.held, want)
	}
}
