package delivery_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/coder/websocket"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/cache"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/wsedge/internal/edgetest"
	"github.com/tidewire/tidewire/wsedge/protocol"
)

// Writers put and delete keys under every fault there is: the cache is too small or empty, tombstones are
// forgotten, Kafka is unavailable, the topic is re-created, and clients are slow, disconnect at any point,
// resume or start over. Each record that a client gets is compared with what was written, and so is its whole
// state at each `live` and at the end.
func TestStateModel(t *testing.T) {
	simnet.Seeds(t, 12, func(t *testing.T, seed uint64) { newStateModel(t, seed).run() })
}

const modelPartitions = 2

// written is a record as the model keeps it.
type written struct {
	pos   bridge.Position
	key   string
	value string // empty for a tombstone
	lost  bool   // whether a truncation of the log has removed it
}

type stateModel struct {
	t    *testing.T
	rng  *rand.Rand
	e    *edgetest.Edge
	calm bool // the cache keeps everything, so no client that keeps up may miss a change after live

	mu      sync.Mutex
	log     [modelPartitions][]written
	clients []*modelClient
	lives   int
	anew    int
	barred  int
}

func newStateModel(t *testing.T, seed uint64) *stateModel {
	m := &stateModel{t: t, rng: rand.New(rand.NewPCG(seed, 29)), calm: seed%3 == 0}
	cc := cache.Config{Budget: 40 << 10, SegmentBytes: 2 << 10}
	if m.calm {
		cc = cache.Config{}
	}
	var tokens *edgetest.Auth
	m.e, tokens = edgetest.NewWithAuth(t, cc, nil)
	tokens.Give(t, "all", "alice", 0, "/orders/*")
	tokens.Give(t, "none", "alice", 0, "/prices/*")
	m.e.Node.SetTopic("orders", bridge.TopicView{Partitions: modelPartitions, Exposed: true, State: true})
	m.e.Node.OnStateRead = func() { time.Sleep(10 * time.Millisecond) } // keys change while Kafka is read
	for p := range int32(modelPartitions) {
		for i := range m.rng.IntN(30) {
			key := m.key(p)
			m.e.Node.Old("orders", p, key)
			m.log[p] = append(m.log[p], written{pos: bridge.Position{Seqno: bridge.Seqno(i + 1)}, key: key, value: fmt.Sprintf("%q", "old "+key)})
		}
	}
	for i, text := range []string{"/orders/*", "/orders/a/*", "/orders/a/0", "/orders/b/*"} {
		subject, err := protocol.ParseSubject(text)
		if err != nil {
			t.Fatal(err)
		}
		c := &modelClient{m: m, subject: subject}
		if i == 1 {
			c.conflate = 50
		}
		m.clients = append(m.clients, c)
		if i != 2 {
			m.clients = append(m.clients, &modelClient{m: m, subject: subject, conflate: c.conflate, filter: "open=true"})
		}
	}
	return m
}

// key chooses one of a partition's keys.
func (m *stateModel) key(p int32) string {
	for {
		key := fmt.Sprintf("%c/%d", "ab"[m.rng.IntN(2)], m.rng.IntN(12))
		if bridge.PartitionFor([]byte(key), modelPartitions) == p {
			return key
		}
	}
}

func (m *stateModel) run() {
	for range 150 {
		time.Sleep(time.Duration(m.rng.IntN(8)) * time.Millisecond)
		p := m.rng.Int32N(modelPartitions)
		switch n := m.rng.IntN(40); {
		case n < 15:
			for range 1 + m.rng.IntN(20) {
				m.write(p)
			}
		case n < 32:
			m.clients[m.rng.IntN(len(m.clients))].act()
		case n < 34 && !m.calm:
			m.e.Node.Evict("orders", p)
		case n == 34:
			m.e.Node.Forget("orders", p)
		case n == 35 && !m.calm:
			m.away(true)
			time.Sleep(time.Duration(m.rng.IntN(100)) * time.Millisecond)
			m.away(false)
		case n == 36 && m.rng.IntN(2) == 0:
			m.truncate(p)
		default:
			time.Sleep(time.Duration(m.rng.IntN(300)) * time.Millisecond)
		}
	}
	for _, c := range m.clients {
		c.stall(false)
	}
	// This gives clients whose permission was just removed the time to notice.
	time.Sleep(5 * time.Second)
	for _, c := range m.clients {
		if c.conn() == nil || c.is(&c.barred) {
			c.cut()
			c.connect()
		}
	}
	time.Sleep(5 * time.Second)
	synctest.Wait()
	for _, c := range m.clients {
		m.mu.Lock()
		if want := m.state(c); !c.live || fmt.Sprint(want) != fmt.Sprint(c.held) {
			m.t.Errorf("%s (live: %v) holds %v, want %v", &c.subject, c.live, positionsOf(c.held), positionsOf(want))
		}
		m.mu.Unlock()
		c.cut()
	}
	if m.lives < 5 {
		m.t.Errorf("only %d times live: the test shows less than it says", m.lives)
	}
	m.t.Logf("%d times live, %d times from the start, %d times without the right, %d lists, %d reads", m.lives, m.anew, m.barred, m.e.Node.Lists, m.e.Node.StateReads)
}

func positionsOf(held map[string]written) string {
	var s []string
	for subject, w := range held {
		s = append(s, fmt.Sprint(subject, w.pos))
	}
	slices.Sort(s)
	return strings.Join(s, " ")
}

func (m *stateModel) away(down bool) {
	m.e.Node.Lock()
	m.e.Node.Down = down
	m.e.Node.Unlock()
}

// truncate makes Kafka lose a partition's newest records, or all of them, as when the topic is re-created.
func (m *stateModel) truncate(p int32) {
	m.mu.Lock()
	defer m.mu.Unlock()
	var have []*written
	for i := range m.log[p] {
		if w := &m.log[p][i]; !w.lost {
			have = append(have, w)
		}
	}
	left := 0
	if m.rng.IntN(2) == 0 {
		left = len(have) - min(len(have), m.rng.IntN(30))
	}
	for _, w := range have[left:] {
		w.lost = true
	}
	m.e.Node.Truncate("orders", p, left)
}

func (m *stateModel) write(p int32) {
	w := written{key: m.key(p)}
	var value []byte
	if m.rng.IntN(4) > 0 {
		w.value = fmt.Sprintf(`{"n":%d,"open":%v,"more":"%s"}`, len(m.log[p]), m.rng.IntN(2) == 0, strings.Repeat("x", m.rng.IntN(40)*m.rng.IntN(1000)))
		value = []byte(w.value)
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	w.pos = m.e.Node.Put("orders", p, []byte(w.key), value)
	m.log[p] = append(m.log[p], w)
}

// newest returns the newest record of each key of a subject. mu is held.
func (m *stateModel) newest(s *protocol.Subject) map[string]written {
	newest := make(map[string]written)
	for p := range m.log {
		for _, w := range m.log[p] {
			if !w.lost && s.Matches([]byte(w.key)) {
				newest["/orders/"+w.key] = w
			}
		}
	}
	return newest
}

// state returns what a client should have: the newest record of each key, except for tombstones and records
// that do not match its filter. The caller holds mu.
func (m *stateModel) state(c *modelClient) map[string]written {
	newest := m.newest(&c.subject)
	for subject, w := range newest {
		if !c.wants(&w) {
			delete(newest, subject)
		}
	}
	return newest
}

// A modelClient does what docs/protocol.md requires of clients.
type modelClient struct {
	m        *stateModel
	subject  protocol.Subject
	conflate int
	filter   string // empty, or open=true

	// Guarded by m.mu.
	c       *edgetest.Client
	stalled bool
	barred  bool // whether it has lost the permission for its subject
	live    bool
	paused  time.Duration // for how long it has refused to read this connection
	held    map[string]written
	vector  map[int32]bridge.Position
	need    map[string]written // the newest records when it subscribed
}

// wants reports whether a record is part of the client's state.
func (c *modelClient) wants(w *written) bool {
	return w.value != "" && (c.filter == "" || strings.Contains(w.value, `"open":true`))
}

func (c *modelClient) conn() *edgetest.Client {
	c.m.mu.Lock()
	defer c.m.mu.Unlock()
	return c.c
}

func (c *modelClient) is(what *bool) bool {
	c.m.mu.Lock()
	defer c.m.mu.Unlock()
	return *what
}

func (c *modelClient) stall(yes bool) {
	c.m.mu.Lock()
	c.stalled = yes
	c.m.mu.Unlock()
}

// act performs one random client action.
func (c *modelClient) act() {
	rng := c.m.rng
	synctest.Wait() // its reader may be about to connect again
	switch {
	case c.conn() == nil:
		if rng.IntN(4) == 0 {
			c.m.mu.Lock()
			c.vector = nil
			c.m.mu.Unlock()
		}
		c.connect()
	case c.is(&c.barred):
		c.m.mu.Lock()
		conn := c.c
		c.barred = false
		c.m.mu.Unlock()
		c.send(conn, `{"op":"auth","token":"all"}`)
		c.subscribe(conn)
	case rng.IntN(2) == 0:
		c.stall(rng.IntN(2) == 0)
	case rng.IntN(3) == 0:
		c.send(c.conn(), `{"op":"auth","token":"none"}`)
	default:
		c.cut()
	}
}

// send ignores errors: a connection may end at any moment, and its reader handles that.
func (c *modelClient) send(conn *edgetest.Client, format string, args ...any) {
	_ = conn.WS.Write(c.m.t.Context(), websocket.MessageText, fmt.Appendf(nil, format, args...))
}

func (c *modelClient) cut() {
	c.m.mu.Lock()
	conn := c.c
	c.c = nil
	c.m.mu.Unlock()
	if conn != nil {
		conn.WS.CloseNow()
	}
}

func (c *modelClient) connect() {
	conn := c.m.e.DialAs("all")
	c.m.mu.Lock()
	c.c, c.stalled, c.barred, c.paused = conn, false, false, 0
	c.m.mu.Unlock()
	c.subscribe(conn)
	go func() {
		for {
			time.Sleep(time.Millisecond)
			c.m.mu.Lock()
			mine, wait := c.c == conn, c.stalled
			if mine && wait {
				c.paused += time.Millisecond
			}
			c.m.mu.Unlock()
			if !mine {
				return
			}
			if wait {
				continue
			}
			msg, err := conn.Read()
			c.m.mu.Lock()
			again := false
			if mine = c.c == conn; mine && err == nil {
				again = c.take(&msg)
			}
			c.m.mu.Unlock()
			if mine && err != nil {
				c.cut()
				c.connect()
				return
			}
			if again {
				c.subscribe(conn)
			}
		}
	}()
}

func (c *modelClient) subscribe(conn *edgetest.Client) {
	c.m.mu.Lock()
	c.need, c.live = c.m.newest(&c.subject), false
	resume := ""
	if c.vector != nil {
		resume = `,"resume":` + textOf(c.vector)
	}
	c.m.mu.Unlock()
	c.send(conn, `{"op":"sub","subject":%q,"state":true,"filter":%q,"conflate_ms":%d%s}`, c.subject.String(), c.filter, c.conflate, resume)
}

// take checks a message against the model, and reports whether the client must subscribe again. The caller
// holds m.mu.
func (c *modelClient) take(msg *edgetest.Message) (again bool) {
	m := c.m
	switch msg.Op {
	case "subbed":
		if msg.Recovered == nil || !*msg.Recovered {
			c.held = make(map[string]written)
			if c.vector != nil && msg.Gap != "state" {
				m.t.Errorf("%s: %s", &c.subject, msg.Raw)
			}
			m.anew++
		}
		c.vector = make(map[int32]bridge.Position)
		c.reach(msg.At)
	case "msg":
		if c.barred {
			m.t.Errorf("%s: after the right was lost came %.200s", &c.subject, msg.Raw)
		}
		c.record(msg)
		c.reach([][3]uint64{msg.Pos})
	case "live":
		c.reach(msg.At)
		c.live = true
		m.lives++
		for subject, w := range c.need {
			if h := c.held[subject]; c.lacks(&w, &h) {
				m.t.Errorf("%s is live with %v of %s, and %v was written before", &c.subject, h.pos, subject, w.pos)
			}
		}
	case "error":
		if msg.Code == "forbidden" {
			c.barred = true
			return false
		}
		if msg.Code != "unavailable" {
			m.t.Errorf("%s: %s", &c.subject, msg.Raw)
		}
		conn := c.c
		time.AfterFunc(time.Duration(msg.RetryMS)*time.Millisecond, func() {
			if c.conn() == conn {
				c.subscribe(conn)
			}
		})
	case "unsubbed":
		if msg.Reason == "forbidden" {
			c.barred, c.live = true, false
			m.barred++
			return false
		}
		if msg.Reason != "state" {
			m.t.Errorf("%s: %s", &c.subject, msg.Raw)
		}
		return true
	case "hb", "bye", "authed":
	default:
		m.t.Errorf("%s: %s", &c.subject, msg.Raw)
	}
	return false
}

func (w *written) partition() int32 { return bridge.PartitionFor([]byte(w.key), modelPartitions) }

// lacks reports whether a live client is missing a key that existed when it subscribed. need was the key's
// newest record at that time; a later record may have replaced or deleted it. The caller holds m.mu.
func (c *modelClient) lacks(need, held *written) bool {
	for _, w := range c.m.log[need.partition()] {
		if w.key == need.key && !need.pos.After(w.pos) && (w.lost || w.pos == held.pos || held.key == "" && !c.wants(&w)) {
			return false
		}
	}
	return true
}

// replaced reports whether a newer record of the same key was written. If Kafka has since lost that record, the
// client has to resync. The caller holds mu.
func (m *stateModel) replaced(p int32, i int) bool {
	return slices.ContainsFunc(m.log[p][i+1:], func(w written) bool { return w.key == m.log[p][i].key })
}

// record checks that a record is as it was written and that none before it is missing. m.mu is
// held.
func (c *modelClient) record(msg *edgetest.Message) {
	m, p := c.m, int32(msg.Pos[0])
	pos := bridge.Position{Epoch: bridge.Epoch(msg.Pos[1]), Seqno: bridge.Seqno(msg.Pos[2])}
	if !pos.After(c.vector[p]) {
		m.t.Errorf("%s: repeated: %.200s at %v", &c.subject, msg.Raw, c.vector[p])
	}
	i := slices.IndexFunc(m.log[p], func(w written) bool { return w.pos == pos })
	if i < 0 {
		m.t.Errorf("%s: never written: %.200s", &c.subject, msg.Raw)
		return
	}
	w := m.log[p][i]
	left := strings.Contains(msg.Raw, `"left":true`)
	if left && (c.filter == "" || w.value == "" || c.wants(&w)) || !left && w.value != "" && !c.wants(&w) {
		m.t.Errorf("%s with the filter %q: %.200s of %.200v", &c.subject, c.filter, msg.Raw, w)
	}
	if value := string(msg.Data); msg.Subject != "/orders/"+w.key || !left && (value != w.value || msg.Null != (w.value == "")) || left && !msg.Null {
		m.t.Errorf("%s: %.200s, want %.200v", &c.subject, msg.Raw, w)
	}
	// Reading the backlog of a pause takes time too.
	keepsUp := c.paused < 900*time.Millisecond
	for k := i - 1; k >= 0 && m.log[p][k].pos.After(c.vector[p]); k-- {
		missed := &m.log[p][k]
		_, held := c.held["/orders/"+missed.key]
		needs := held || c.wants(missed)
		if !missed.lost && c.subject.Matches([]byte(missed.key)) && (m.calm && c.live && keepsUp && c.conflate == 0 && (needs || c.filter == "") || !m.replaced(p, k) && needs) {
			m.t.Errorf("%s with the filter %q (live: %v): %v %.30s is missing before %v of %s", &c.subject, c.filter, c.live, missed.pos, missed.key+missed.value, pos, w.key)
		}
	}
	if c.held[msg.Subject] = w; msg.Null {
		delete(c.held, msg.Subject)
	}
}

func (c *modelClient) reach(at [][3]uint64) {
	for _, a := range at {
		if pos := (bridge.Position{Epoch: bridge.Epoch(a[1]), Seqno: bridge.Seqno(a[2])}); pos.After(c.vector[int32(a[0])]) {
			c.vector[int32(a[0])] = pos
		}
	}
}
