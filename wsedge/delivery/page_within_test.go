package delivery_test

import (
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/url"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/testutil/race"
	"github.com/tidewire/tidewire/wsedge/internal/edgetest"
)

// A pagingClient implements the rules of clients/README.md for a subscription with `within`.
type pagingClient struct {
	tb                    *table
	prefix, order, filter string
	limit                 int

	conn      *edgetest.Client
	rows      map[string]string          // values by subject
	rowAt     map[string]bridge.Position // the position of each subject's last record
	vector    map[int32]bridge.Position
	next      string
	recovered bool
	got       int // records since the last subbed
}

// pagingFrame has the fields of a frame that a pagingClient reads.
type pagingFrame struct {
	Op, Subject, Next string
	At                [][3]uint64
	Pos               [3]uint64
	Data              json.RawMessage
	Recovered, Within bool
}

func positionOf(at [3]uint64) (int32, bridge.Position) {
	return int32(at[0]), bridge.Position{Epoch: bridge.Epoch(at[1]), Seqno: bridge.Seqno(at[2])}
}

func (p *pagingClient) covers(subject string) bool {
	key := fmt.Sprintf("k%x", strings.TrimPrefix(subject, "/orders/"))
	return p.next == "" || p.order == "-changed" || p.order == "key" && key <= p.next || p.order == "-key" && key >= p.next
}

func (p *pagingClient) put(f *pagingFrame) {
	_, pos := positionOf(f.Pos)
	if !pos.After(p.rowAt[f.Subject]) {
		return
	}
	p.rowAt[f.Subject] = pos
	delete(p.rows, f.Subject)
	if f.Data != nil {
		p.rows[f.Subject] = string(f.Data)
	}
}

// readUntil processes frames up to and including the first one with that op.
func (p *pagingClient) readUntil(op string) {
	t := p.tb.e.T
	t.Helper()
	for {
		raw := p.conn.Next().Raw
		var f pagingFrame
		if err := json.Unmarshal([]byte(raw), &f); err != nil || f.Op == "error" || f.Op == "subbed" && !f.Within {
			t.Fatalf("%s: %v", raw, err)
		}
		switch f.Op {
		case "subbed":
			p.vector, p.recovered, p.got = make(map[int32]bridge.Position), f.Recovered, 0
			if !f.Recovered {
				p.rows, p.rowAt, p.next = make(map[string]string), make(map[string]bridge.Position), f.Next
			}
		case "msg":
			if partition, pos := positionOf(f.Pos); !p.covers(f.Subject) || !pos.After(p.vector[partition]) {
				t.Fatalf("%s is beyond %s by %s, or not after %v", raw, p.next, p.order, p.vector)
			}
			p.put(&f)
			p.got++
			f.At = append(f.At, f.Pos)
		}
		for _, at := range f.At {
			partition, pos := positionOf(at)
			p.vector[partition] = pos
		}
		if f.Op == op {
			return
		}
	}
}

func (p *pagingClient) subscribe(more string) {
	p.tb.e.T.Helper()
	if p.vector != nil {
		var vector [][3]uint64
		for partition, at := range p.vector {
			vector = append(vector, [3]uint64{uint64(partition), uint64(at.Epoch), uint64(at.Seqno)})
		}
		text, _ := json.Marshal(vector)
		more += fmt.Sprintf(`,"resume":%s,"next":%q`, text, p.next)
	}
	p.conn.Send(`{"op":"sub","subject":"%s*","state":true,"within":true,"limit":%d,"order":%q,"filter":%q%s}`, p.prefix, max(p.limit, len(p.rows)), p.order, p.filter, more)
	p.readUntil("live")
}

func (p *pagingClient) connect() {
	p.tb.e.T.Helper()
	p.conn = p.tb.e.Dial()
	p.subscribe("")
}

func (p *pagingClient) unsubscribe() {
	p.tb.e.T.Helper()
	p.conn.Send(`{"op":"unsub","subject":"%s*"}`, p.prefix)
	p.readUntil("unsubbed")
}

// more loads the next page. It calls meanwhile before the client has applied the page.
func (p *pagingClient) more(meanwhile func()) {
	t := p.tb.e.T
	t.Helper()
	if p.next == "" {
		return
	}
	asked := maps.Clone(p.vector)
	resp, body := p.tb.e.Get(fmt.Sprintf("/state?subject=%s*&order=%s&limit=%d&filter=%s&after=%s", p.prefix, p.order, p.limit, url.QueryEscape(p.filter), p.next))
	var page []pagingFrame
	if err := json.Unmarshal([]byte(body), &page); err != nil {
		t.Fatal(body)
	}
	meanwhile()
	p.unsubscribe()
	for i := range page {
		p.put(&page[i])
	}
	p.vector, p.next = asked, resp.Header.Get("Tidewire-Next")
	p.subscribe(`,"continues":true`)
}

// wrong describes a row that the client lacks or has a stale value for. It returns "" if there is none.
func (p *pagingClient) wrong() string {
	for subject, value := range p.rows {
		if p.tb.rows[subject].value != value {
			return subject
		}
	}
	for _, subject := range p.tb.want(p.prefix, strings.TrimPrefix(p.filter, "n="), "key") {
		if p.rows[subject] == "" && p.covers(subject) && (p.order != "-changed" || p.next == "") {
			return subject
		}
	}
	return ""
}

// Clients load pages, disconnect and resume, while keys change and the node loses its cache and its tombstones.
// They must get nothing outside their pages, and have the current records within them.
func TestWithinAgainstTheTable(t *testing.T) {
	for seed := range race.Less[uint64](36, 6) {
		r := rand.New(rand.NewPCG(seed, 56))
		tb := newTable(t, 1+r.Int32N(3))
		write := func(n int) {
			for range n {
				value := []string{`{"n":true,"v":%d}`, `{"n":true,"v":%d}`, `{"n":false,"v":%d}`, ""}[r.IntN(4)]
				tb.put(fmt.Sprintf("%c/%d", 'a'+r.IntN(3), r.IntN(60)), strings.Replace(value, "%d", fmt.Sprint(tb.time), 1))
			}
		}
		write(200)
		p := &pagingClient{
			tb: tb, limit: 1 + r.IntN(12), prefix: []string{"/orders/", "/orders/b/"}[r.IntN(2)],
			order: []string{"key", "-key", "-changed"}[seed%3], filter: []string{"", "n=true"}[seed/3%2],
		}
		p.connect()
		for step := range 25 {
			changes := r.IntN([]int{10, 40, 400}[r.IntN(3)])
			switch r.IntN(4) {
			case 0:
				write(changes)
				// If an expected change never arrives, the read times out and fails the test.
				for p.wrong() != "" {
					p.readUntil("msg")
				}
			case 1:
				p.unsubscribe()
				write(changes)
				if r.IntN(4) == 0 {
					tb.e.Node.Forget("orders", 0)
				}
				if r.IntN(2) == 0 {
					tb.e.Node.Evict("orders", 0)
				}
				p.connect()
			default:
				p.more(func() { write(changes) })
			}
			if subject := p.wrong(); subject != "" {
				t.Fatalf("seed %d, step %d: %s is %q, want %q", seed, step, subject, p.rows[subject], tb.rows[subject].value)
			}
		}
	}
}

// After every row of a table was rewritten, a client with a page of 20 must get a new first page, not every
// changed row.
func TestResumeWithinCostsAPage(t *testing.T) {
	for _, order := range []string{"key", "-key", "-changed"} {
		for _, isCached := range []bool{true, false} {
			tb := newTable(t, 2)
			snapshot := func(value string) {
				for i := range 500 {
					tb.put(fmt.Sprint(i), value)
				}
			}
			snapshot("1")
			p := &pagingClient{tb: tb, prefix: "/orders/", order: order, limit: 20}
			p.connect()
			p.unsubscribe()
			snapshot("2")
			if !isCached {
				tb.e.Node.Evict("orders", 0)
				tb.e.Node.Evict("orders", 1)
			}
			p.connect()
			if p.got != 20 || p.recovered != (order != "-changed") || p.wrong() != "" {
				t.Errorf("by %s, cached %v: %d records, recovered %v, wrong %q", order, isCached, p.got, p.recovered, p.wrong())
			}
		}
	}
}

// A resync point concerns only clients that were disconnected. A client that resubscribes just to add a page
// keeps its pages.
func TestPageIsAddedDespiteAResyncPoint(t *testing.T) {
	tb := newTable(t, 1)
	for i := range 30 {
		tb.put(fmt.Sprint(i), "1")
	}
	tb.e.Node.Doubts = true
	p := &pagingClient{tb: tb, prefix: "/orders/", order: "key", limit: 5}
	p.connect()
	p.more(func() {})
	if !p.recovered || len(p.rows) != 10 {
		t.Errorf("after a page: %d rows, recovered %v", len(p.rows), p.recovered)
	}
	p.unsubscribe()
	p.subscribe("")
	if p.recovered {
		t.Error("rows that may come from anywhere are resumed")
	}
	p.conn = tb.e.Dial()
	p.subscribe(`,"continues":true`)
	if p.recovered {
		t.Error("a subscription of another connection is continued")
	}
}

func TestWithinThatIsRefused(t *testing.T) {
	c := newTable(t, 1).e.Dial()
	for _, fields := range []string{`"within":true`, `"limit":2,"within":1`, `"limit":2,"within":true,"next":"c1"`, `"limit":2,"within":true,"next":7`, `"limit":2,"within":true,"continues":"yes"`} {
		c.Send(`{"op":"sub","subject":"/orders/*","state":true,%s}`, fields)
		if m := c.Next(); m.Code != "bad_request" {
			t.Errorf("%s: %s", fields, m.Raw)
		}
	}
}
