package delivery_test

import (
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/cache"
	"github.com/tidewire/tidewire/wsedge/internal/edgetest"
)

// A table writes to the topic orders, and keeps the expected state to compare pages with.
type table struct {
	e          *edgetest.Edge
	partitions int32
	time       int64
	rows       map[string]row // by subject
}

type row struct {
	value string
	time  int64
}

func newTable(t *testing.T, partitions int32) *table {
	e := edgetest.New(t, cache.Config{Budget: 256 << 20}, nil)
	e.Node.SetTopic("orders", bridge.TopicView{Partitions: partitions, Exposed: true, State: true})
	return &table{e: e, partitions: partitions, rows: make(map[string]row)}
}

// put writes a record; an empty value deletes the key.
func (tb *table) put(key, value string) {
	tb.time++
	r := bridge.Record{Key: []byte(key), Timestamp: tb.time}
	if delete(tb.rows, "/orders/"+key); value != "" {
		r.Value, tb.rows["/orders/"+key] = []byte(value), row{value, tb.time}
	}
	tb.e.Node.PutRecord("orders", bridge.PartitionFor(r.Key, tb.partitions), r)
}

// want returns, in the given order, the subjects that have the prefix and whose value contains the text.
func (tb *table) want(prefix, contains, order string) []string {
	all := slices.DeleteFunc(slices.Sorted(maps.Keys(tb.rows)), func(s string) bool {
		return !strings.HasPrefix(s, prefix) || !strings.Contains(tb.rows[s].value, contains)
	})
	if order == "-changed" {
		slices.SortFunc(all, func(a, b string) int { return int(tb.rows[a].time - tb.rows[b].time) })
	}
	if order != "key" {
		slices.Reverse(all)
	}
	return all
}

func (tb *table) page(query string) (subjects []string, head http.Header) {
	tb.e.T.Helper()
	resp, body := tb.e.Get("/state?" + query)
	var records []edgetest.Message
	if err := json.Unmarshal([]byte(body), &records); err != nil || resp.StatusCode != http.StatusOK {
		tb.e.T.Fatalf("%s: %d %.200s", query, resp.StatusCode, body)
	}
	for _, m := range records {
		if subjects = append(subjects, m.Subject); string(m.Data) != tb.rows[m.Subject].value {
			tb.e.T.Errorf("%s: %.200s", query, m.Raw)
		}
	}
	return subjects, resp.Header
}

// pages returns the subjects of all pages, and how many each has.
func (tb *table) pages(query string) (all []string, sizes []int) {
	tb.e.T.Helper()
	for after := ""; len(sizes) < 1000; {
		some, head := tb.page(query + "&after=" + after)
		all, sizes = append(all, some...), append(sizes, len(some))
		if after = head.Get("Tidewire-Next"); after == "" {
			break
		}
	}
	return all, sizes
}

func TestPagesAreTheTable(t *testing.T) {
	for seed := range uint64(12) {
		r := rand.New(rand.NewPCG(seed, 1))
		tb := newTable(t, 1+r.Int32N(5))
		for range r.IntN(300) {
			value := fmt.Sprintf(`{"n":%d}`, r.IntN(4))
			tb.put(fmt.Sprintf("%c/%d", 'a'+r.IntN(3), r.IntN(40)), []string{value, value, ""}[r.IntN(3)])
		}
		for _, order := range []string{"key", "-key", "-changed"} {
			for _, filter := range []string{"", "n=1"} {
				prefix, limit := []string{"/orders/", "/orders/b/"}[r.IntN(2)], 1+r.IntN(12)
				query := fmt.Sprintf("subject=%s*&order=%s&limit=%d&filter=%s", prefix, order, limit, url.QueryEscape(filter))
				want := tb.want(prefix, strings.TrimPrefix(filter, "n="), order)
				got, sizes := tb.pages(query)
				if !slices.Equal(got, want) {
					t.Fatalf("seed %d, %s:\n%v, want\n%v", seed, query, got, want)
				}
				if slices.ContainsFunc(sizes[:len(sizes)-1], func(n int) bool { return n != limit }) || filter == "" && len(sizes) != max(1, (len(want)+limit-1)/limit) {
					t.Errorf("seed %d, %s: pages of %v", seed, query, sizes)
				}
				total := strconv.Itoa(len(want))
				if filter != "" && len(sizes) > 1 {
					total = ""
				}
				if _, head := tb.page(query); head.Get("Tidewire-Total") != total {
					t.Errorf("seed %d, %s: the total is %q, want %q", seed, query, head.Get("Tidewire-Total"), total)
				}
			}
		}
	}
}

// The index may return fewer keys than were asked for. The page must still be filled, by further queries.
func TestPageOfSeveralLists(t *testing.T) {
	tb := newTable(t, 2)
	tb.e.Node.MostKeys = 3
	for i := range 50 {
		tb.put(strconv.Itoa(i), "1")
	}
	if got, sizes := tb.pages("subject=/orders/*&limit=20&order=-changed"); !slices.Equal(sizes, []int{20, 20, 10}) || !slices.Equal(got, tb.want("/", "", "-changed")) {
		t.Errorf("pages of %v with %v", sizes, got)
	}
}

func TestWorkForAPageIsLimited(t *testing.T) {
	tb := newTable(t, 2)
	for i := range 12 {
		tb.put(fmt.Sprint("large/", i), `"`+strings.Repeat("x", 900<<10)+`"`)
	}
	for _, order := range []string{"key", "-changed"} {
		if got, sizes := tb.pages("subject=/orders/large/*&order=" + order); !slices.Equal(sizes, []int{5, 5, 2}) || !slices.Equal(got, tb.want("/", "", order)) {
			t.Errorf("large records by %s: pages of %v with %v", order, sizes, got)
		}
	}

	tb = newTable(t, 2)
	tb.put("a", `{"n":1}`)
	for i := range 5600 {
		tb.put(fmt.Sprint("m", i), `{"n":0}`)
	}
	tb.put("z", `{"n":1}`)
	for _, order := range []string{"-key", "-changed"} {
		if got, sizes := tb.pages("subject=/orders/*&filter=n%3D1&order=" + order); !slices.Equal(sizes, []int{1, 1}) {
			t.Errorf("a rare filter by %s: pages of %v with %v", order, sizes, got)
		}
	}
	if got, _ := tb.page("subject=/orders/*&limit=99999"); len(got) != 1000 {
		t.Errorf("a page of %d", len(got))
	}
}

func TestPagesThatAreRefused(t *testing.T) {
	tb := newTable(t, 1)
	for _, query := range []string{"limit=0", "limit=-1", "limit=x", "order=value", "limit=1&limit=2", "after=k1", "after=c1", "order=-changed&after=k61", "order=-changed&after=c", "order=-changed&after=c-1"} {
		if resp, body := tb.e.Get("/state?subject=/orders/*&" + query); resp.StatusCode != http.StatusBadRequest {
			t.Errorf("%s: %d %s", query, resp.StatusCode, body)
		}
	}
	c := tb.e.Dial()
	for _, fields := range []string{`"limit":2`, `"state":true,"limit":"2"`, `"state":true,"order":1`} {
		if c.Send(`{"op":"sub","subject":"/orders/*",%s}`, fields); c.Next().Code != "bad_request" {
			t.Errorf("%s is accepted", fields)
		}
	}
	if resp, _ := tb.e.Get("/state?subject=/one/*&limit=1"); resp.StatusCode != http.StatusNotFound {
		t.Errorf("a topic without state: %d", resp.StatusCode)
	}
}

// The ETag of a page changes with its records and with its headers.
func TestETagOfAPage(t *testing.T) {
	tb := newTable(t, 1)
	tags := make(map[string]bool)
	for _, key := range []string{"a", "a", "b", "c", "c"} {
		tb.put(key, "1")
		_, head := tb.page("subject=/orders/*&limit=1")
		tags[head.Get("ETag")] = true
	}
	if len(tags) != 4 {
		t.Errorf("%d tags", len(tags))
	}
}

func TestSubscriptionStartsWithAPage(t *testing.T) {
	tb := newTable(t, 3)
	for i := range 50 {
		tb.put(fmt.Sprintf("%02d", i*7%50), "1")
	}
	c, h := tb.e.Dial(), new(edgetest.Holder)
	const sub = `{"op":"sub","subject":"/orders/*","state":true,"limit":9,"order":"-key"%s}`
	holds := func(what string, want ...string) {
		t.Helper()
		if got := slices.Sorted(maps.Keys(h.Held)); !slices.Equal(got, slices.Sorted(slices.Values(want))) {
			t.Fatalf("%s: %v, want %v", what, got, want)
		}
	}
	c.Send(sub, "")
	if subbed := h.UntilLive(c); !strings.HasSuffix(subbed, `"state":true,"limit":9,"order":"-key","next":"k3431","total":50}`) {
		t.Error(subbed)
	}
	page := tb.want("/", "", "-key")[:9]
	holds("the first page", page...)
	tb.put("03", "2")
	if m := c.Next(); m.Subject != "/orders/03" {
		t.Fatalf("a change of another page: %s", m.Raw)
	} else {
		h.Take(&m)
	}

	resume := func() string {
		var vector [][3]uint64
		for p, at := range h.Vector {
			vector = append(vector, [3]uint64{uint64(p), uint64(at.Epoch), uint64(at.Seqno)})
		}
		text, _ := json.Marshal(vector)
		c = tb.e.Dial()
		c.Send(sub, `,"resume":`+string(text))
		return h.UntilLive(c)
	}
	tb.put("49", "")
	if subbed := resume(); !strings.HasSuffix(subbed, `"limit":9,"order":"-key","recovered":true}`) {
		t.Error(subbed)
	}
	holds("after a break", append(page[1:], "/orders/03")...)
	tb.put("48", "")
	for p := range tb.partitions {
		tb.e.Node.Forget("orders", p)
		tb.e.Node.Evict("orders", p)
	}
	if subbed := resume(); !strings.HasSuffix(subbed, `"total":48,"recovered":false,"gap":"state"}`) {
		t.Error(subbed)
	}
	holds("after a long break", tb.want("/", "", "-key")[:9]...)
}

// Keys change at every step of reading a first page. The client must still end up with the current records.
func TestPageWhileKeysChange(t *testing.T) {
	for seed := range uint64(30) {
		r := rand.New(rand.NewPCG(seed, 2))
		tb := newTable(t, 1+r.Int32N(3))
		var mu sync.Mutex
		changes := 30 + r.IntN(12)
		change := func() {
			mu.Lock()
			defer mu.Unlock()
			if changes--; changes >= 0 {
				tb.put(strconv.Itoa(10+r.IntN(20)), []string{`{"n":1}`, `{"n":1,"x":2}`, `{"n":0}`, ""}[r.IntN(4)])
			}
		}
		for range 30 {
			change()
		}
		tb.e.Node.OnStateRead = change
		c, h := tb.e.Dial(), new(edgetest.Holder)
		c.Send(`{"op":"sub","subject":"/orders/*","state":true,"limit":8,"filter":"n=1"}`)
		var subbed struct{ Next string }
		if err := json.Unmarshal([]byte(`{"at":`+h.UntilLive(c)), &subbed); err != nil {
			t.Fatal(err)
		}
		mu.Lock()
		changes = 0
		for p := range tb.partitions { // the last record of each partition
			tb.e.Node.Put("orders", p, fmt.Append(nil, "end", p), []byte(`{"n":1}`))
		}
		mu.Unlock()
		for ends := int32(0); ends < tb.partitions; {
			if m := c.Next(); strings.HasPrefix(m.Subject, "/orders/end") {
				ends++
			} else {
				h.Take(&m)
			}
		}
		for subject, value := range h.Held {
			if tb.rows[subject].value != value {
				t.Errorf("seed %d: %s is %s, want %s", seed, subject, value, tb.rows[subject].value)
			}
		}
		for _, subject := range tb.want("/", `"n":1`, "key") {
			if h.Held[subject] == "" && (subbed.Next == "" || fmt.Sprintf("k%x", strings.TrimPrefix(subject, "/orders/")) <= subbed.Next) {
				t.Errorf("seed %d: %s is missing before %q", seed, subject, subbed.Next)
			}
		}
	}
}

// An EventSource that is disconnected after any event of its first page gets the rest of the page when it
// resumes.
func TestStreamResumesWithinAPage(t *testing.T) {
	tb := newTable(t, 2)
	for i := range 30 {
		tb.put(strconv.Itoa(i), "1")
	}
	query := []string{"subject", "/orders/*", "state", "true", "limit", "6", "order", "-changed"}
	for cut := 1; cut <= 8; cut++ {
		h, s := new(edgetest.Holder), tb.e.Source("", query...)
		for range cut {
			ev := s.Next()
			h.Take(&ev.Message)
		}
		s = tb.e.Source(s.LastID, query...)
		for ev := s.Next(); ev.Name != "live"; ev = s.Next() {
			h.Take(&ev.Message)
		}
		for _, subject := range tb.want("/", "", "-changed")[:6] {
			if h.Held[subject] == "" {
				t.Errorf("cut after %d events: %s is missing", cut, subject)
			}
		}
		if len(h.Held) != 6 {
			t.Errorf("cut after %d events: %d keys", cut, len(h.Held))
		}
	}
}

// A key changes twice while its page is read. The page must not be ahead of its vector, or the changes from
// that vector would begin with an older record than the page has.
func TestPageIsNotAheadOfItsVector(t *testing.T) {
	tb := newTable(t, 2)
	for i := range 20 {
		tb.put(strconv.Itoa(i), `{"n":0}`)
	}
	// This runs when the first partition is read, before the other one.
	tb.e.Node.OnStateRead = sync.OnceFunc(func() {
		for i := range 40 {
			tb.put(strconv.Itoa(i%20), fmt.Sprintf(`{"n":%d}`, 1+i/20))
		}
	})
	_, first := tb.page("subject=/orders/*&limit=20")
	if _, again := tb.page("subject=/orders/*&limit=20"); first.Get("Tidewire-Vector") != again.Get("Tidewire-Vector") {
		t.Errorf("the newest rows have the vector %s, want %s", first.Get("Tidewire-Vector"), again.Get("Tidewire-Vector"))
	}
}

// If a page is ahead of its vector and the attempt to rebuild it fails, the first result is returned instead of
// an error.
func TestPageWhoseRebuildFails(t *testing.T) {
	tb := newTable(t, 2)
	putAll := func(n int) {
		for i := range 20 {
			tb.put(strconv.Itoa(i), fmt.Sprintf(`{"n":%d}`, n))
		}
	}
	putAll(0)
	tb.e.Node.OnStateRead = sync.OnceFunc(func() {
		putAll(1)
		// Index queries fail from now on.
		tb.e.Node.SetTopic("orders", bridge.TopicView{Partitions: 2, Exposed: true})
	})
	if subjects, _ := tb.page("subject=/orders/*&limit=20"); len(subjects) != 20 {
		t.Errorf("%d rows", len(subjects))
	}
}
