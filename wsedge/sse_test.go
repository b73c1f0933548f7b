package wsedge_test

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/cache"
	"github.com/tidewire/tidewire/wsedge"
	"github.com/tidewire/tidewire/wsedge/internal/edgetest"
	"github.com/tidewire/tidewire/wsedge/protocol"
	"github.com/tidewire/tidewire/wsedge/protocol/sse"
)

// A whole stream: its beginning, each kind of event, the positions in the ids, and a resume.
func TestStream(t *testing.T) {
	e := edgetest.New(t, cache.Config{}, nil)
	home := bridge.PartitionFor([]byte("k"), 4)
	for i := range 3 {
		e.Node.Put("prices", home, []byte("k"), edgetest.Value(i))
	}
	s := e.Source("", "subject", "/prices/k", "subject", "/one/*", "history", "2")
	if s.Status != 200 || s.Header.Get("Content-Type") != "text/event-stream; charset=utf-8" || s.Header.Get("Content-Length") != "" ||
		!strings.Contains(s.Header.Get("Cache-Control"), "no-cache") || s.Header.Get("Content-Encoding") != "" {
		t.Fatalf("%d %v", s.Status, s.Header)
	}
	if ev := s.Want("subbed"); ev.Subject != "/prices/k" || ev.Recovered != nil || ev.At[0][2] != 1 {
		t.Fatal(ev.Raw)
	}
	if len(s.Retry) != 1 || s.Retry[0] < 250 {
		t.Errorf("retry %v", s.Retry)
	}
	s.Want("subbed")
	ev := s.Want("live")
	if ev.Subject != "/one/*" {
		t.Error(ev.Raw)
	}
	if got := edgetest.VectorIn(t, ev.EventID, "/prices/k")[home]; got.Seqno != 1 {
		t.Errorf("before the history the id says %v", got)
	}
	for i := 2; i <= 3; i++ {
		ev := s.Want("msg")
		if string(ev.Data) != string(edgetest.Value(i-1)) || edgetest.VectorIn(t, ev.EventID, "/prices/k")[home].Seqno != bridge.Seqno(i) {
			t.Fatal(ev.Raw, ev.EventID)
		}
	}
	s.Want("live")
	e.Node.Put("one", 0, []byte("x"), edgetest.Value(7))
	ev = s.Want("msg")
	if ev.Subject != "/one/x" || edgetest.VectorIn(t, ev.EventID, "/one/*")[0].Seqno != 1 || edgetest.VectorIn(t, ev.EventID, "/prices/k")[home].Seqno != 3 {
		t.Fatal(ev.Raw, ev.EventID)
	}
	s.Conn.Close()
	edgetest.Until(t, "the end of the session", func() bool { return e.Server.Stats().Connections == 0 })
	if n := e.Server.Stats().Subscriptions; n != 0 {
		t.Errorf("%d subscriptions are left", n)
	}

	e.Node.Put("one", 0, []byte("y"), edgetest.Value(8))
	e.Node.Put("prices", home, []byte("k"), edgetest.Value(3))
	for _, how := range []string{"header", "query", "header before query"} {
		q := []string{"subject", "/prices/k", "subject", "/one/*", "history", "2"}
		header := s.LastID
		switch how {
		case "query":
			q, header = append(q, "resume", s.LastID), ""
		case "header before query":
			q = append(q, "resume", "1AAAAAA")
		}
		r := e.Source(header, q...)
		seen := map[string]bool{}
		for len(seen) < 6 {
			switch ev := r.Next(); ev.Name {
			case "subbed":
				if ev.Recovered == nil || !*ev.Recovered {
					t.Fatalf("%s: %s", how, ev.Raw)
				}
				seen[ev.Raw] = true
			case "live":
				seen[ev.Raw] = true
			case "msg":
				if ev.Subject != "/one/y" && string(ev.Data) != string(edgetest.Value(3)) {
					t.Fatalf("%s: repeated %s", how, ev.Raw)
				}
				seen[ev.Raw] = true
			}
		}
		r.Conn.Close()
	}
	// A subject that is not in the token starts with its history.
	r := e.Source(s.LastID, "subject", "/prices/k", "subject", "/one/x", "history", "5")
	var got []string
	for lives := 0; lives < 2; {
		switch ev := r.Next(); ev.Name {
		case "live":
			lives++
		case "msg":
			got = append(got, ev.Subject)
		}
	}
	if fmt.Sprint(got) != "[/prices/k /one/x]" && fmt.Sprint(got) != "[/one/x /prices/k]" {
		t.Error(got)
	}
}

// A request that cannot become a stream gets an error status and object. If it may succeed later,
// an EventSource gets a stream that ends, because after any error status it would give up.
func TestStreamRefused(t *testing.T) {
	e := edgetest.New(t, cache.Config{}, func(c *wsedge.Config) { c.Limits.Subscriptions = 3; c.Nodes = []string{"ws://other/ws"} })
	e.Node.SetTopic("wide", bridge.TopicView{Partitions: sse.MaxPositions + 1, Exposed: true})
	e.Node.SetTopic("closed", bridge.TopicView{Partitions: 1, Publish: true})
	var manySubjects strings.Builder
	for i := range sse.MaxSubjects + 1 {
		fmt.Fprintf(&manySubjects, "subject=/one/%d&", i)
	}
	for _, c := range []struct {
		query  string
		last   string
		status int
		code   string
	}{
		{"", "", 400, "bad_request"}, {"subject=", "", 400, "bad_subject"}, {"subject=one", "", 400, "bad_subject"}, {"subject=/one/a%", "", 400, "bad_request"},
		{"subject=/one/a%25", "", 400, "bad_subject"}, {"subject=/one/%FF", "", 400, "bad_subject"}, {"subject=/one/a%0Ab", "", 400, "bad_subject"},
		{"subject=/none/a", "", 404, "bad_subject"}, {"subject=/closed/a", "", 404, "bad_subject"},
		{"subject=/one/a&history=x", "", 400, "bad_request"}, {"subject=/one/a&history=-2", "", 400, "bad_request"},
		{"subject=/one/a&history=1&history=2", "", 400, "bad_request"}, {"subject=/one/a&conflate_ms=x", "", 400, "bad_request"}, {"subject=/one/a&conflate_ms=3600001", "", 400, "bad_request"},
		{"subject=/one/a&resume=x", "", 400, "bad_request"}, {"subject=/one/a", "x", 400, "bad_request"}, {"subject=/one/a", "1AAAAAA", 400, "bad_request"},
		{"subject=/wide/*", "", 400, "limit"}, {"subject=/one/a&subject=/one/b&subject=/one/c&subject=/one/d", "", 400, "limit"},
		{manySubjects.String(), "", 400, "limit"},
	} {
		s := e.SourceRaw("GET /sse?"+c.query+" HTTP/1.1\r\nHost: x\r\nAccept: text/event-stream\r\n"+edgetest.LastIDHeader(c.last)+"\r\n", 0)
		m := s.Refusal()
		if s.Status != c.status || m.Code != c.code || m.Message == "" || s.Header.Get("Content-Type") != "application/json" {
			t.Errorf("%.60s %s: %d %+v, want %d %s", c.query, c.last, s.Status, m, c.status, c.code)
		}
		if _, err := s.Body.ReadByte(); err == nil {
			t.Errorf("%.60s: more after the error", c.query)
		}
	}
	if st := e.Server.Stats(); st.Subscriptions != 0 || st.Connections != 0 {
		t.Errorf("%+v are left of what was refused", st)
	}

	e.Server.SetNotServing("isolated")
	s := e.Source("", "subject", "/one/a")
	if ev := s.Want("bye"); s.Status != 200 || ev.Reason != "isolated" || ev.RetryMS < 250 || len(s.Retry) != 1 || int64(s.Retry[0]) != ev.RetryMS || len(ev.Nodes) != 1 || ev.EventID != "" {
		t.Errorf("%d %s, retry %v", s.Status, ev.Raw, s.Retry)
	}
	s.WantBreak()
	last := edgetest.TokenOf(nil, nil)
	if ev := e.Source(last, "subject", "/one/a").Want("bye"); ev.EventID != last {
		t.Errorf("the id is %q, not the client's %q", ev.EventID, last)
	}
	s = e.SourceRaw("GET /sse?subject=/one/a HTTP/1.1\r\nHost: x\r\n\r\n", 0)
	if m := s.Refusal(); s.Status != 503 || m.Code != "unavailable" || m.RetryMS < 1 || s.Header.Get("Retry-After") == "" {
		t.Errorf("%d %+v %v", s.Status, m, s.Header)
	}
	e.Server.SetNotServing("")
	e.Node.Lock()
	e.Node.Down = true
	e.Node.Unlock()
	s = e.Source(edgetest.TokenOf([]uint64{sse.Hash("/one/a")}, []protocol.Vector{{edgetest.Position(0, 1, 0)}}), "subject", "/one/a")
	if ev := s.Want("bye"); ev.Reason != "unavailable" || ev.RetryMS < 1 {
		t.Error(ev.Raw)
	}
}

// A page builds the URL from a list that has a subject twice. The stream opens, and sends each
// record once. After a refusal, an EventSource would never reconnect.
func TestStreamOfASubjectTwice(t *testing.T) {
	e := edgetest.New(t, cache.Config{}, func(c *wsedge.Config) { c.Limits.Subscriptions = 2 })
	s := e.SourceRaw("GET /sse?subject=/one/a&history=1&subject=/one/b&subject=/one/a&history=1&subject=/one/%61 HTTP/1.1\r\nHost: x\r\n\r\n", 0)
	subbed := map[string]int{}
	for range 4 {
		if ev := s.Next(); ev.Name == "subbed" {
			subbed[ev.Subject]++
		}
	}
	if fmt.Sprint(subbed) != "map[/one/a:1 /one/b:1]" {
		t.Error(subbed)
	}
	for i := range 2 {
		e.Node.Put("one", 0, []byte("a"), edgetest.Value(i))
		if ev := s.Want("msg"); string(ev.Data) != string(edgetest.Value(i)) {
			t.Errorf("%s", ev.Raw)
		}
	}
}

// A topic was created again with fewer partitions than a client's id has. The stream opens, because
// after a refusal an EventSource would never reconnect.
func TestStreamOutlivesASmallerTopic(t *testing.T) {
	e := edgetest.New(t, cache.Config{}, nil)
	e.Node.Put("one", 0, []byte("a"), edgetest.Value(1))
	s := e.Source(edgetest.TokenOf([]uint64{sse.Hash("/one/a")}, []protocol.Vector{{edgetest.Position(1, 1, 1)}}), "subject", "/one/a")
	if ev := s.Want("subbed"); s.Status != http.StatusOK || ev.Recovered == nil || *ev.Recovered {
		t.Fatalf("%d %s", s.Status, ev.Raw)
	}
	for ev := s.Next(); ev.Name != "msg"; ev = s.Next() {
	}
}

// Nothing in a key, a value or a header can end a line or an event of a stream.
func TestStreamKeepsItsLines(t *testing.T) {
	e := edgetest.New(t, cache.Config{}, nil)
	s := e.Source("", "subject", "/one/*")
	s.Want("subbed")
	s.Want("live")
	nasty := []string{"\n", "\r", "\r\n", "\n\n", "\n\ndata: {}\n\n", "\x00", "\u2028", "\u2029", "\u0085", "\xff\n", ": x\n", "\nid: 1AAAAAA\n", "é\r"}
	unescape := strings.NewReplacer(`\u2028`, "\u2028", `\u2029`, "\u2029", `\u0085`, "\u0085")
	for i, n := range nasty {
		for _, v := range [][]byte{
			[]byte(n), []byte("a" + n + "b"), []byte("{" + n + "}"), []byte("[1," + "\r\n\t" + `{"a":` + "\n\n" + "2}]"), []byte(`"` + n + `"`), []byte("\n1\n"), nil, {},
		} {
			key := []byte(n + "k" + n)
			e.Node.PutRecord("one", 0, bridge.Record{Key: key, Value: v, Headers: []bridge.Header{{Key: "h" + n, Value: []byte(n)}, {Key: n, Value: nil}}})
			ev := s.Want("msg")
			subject, err := protocol.ParseSubject(ev.Subject)
			if err != nil || !bytes.Equal(subject.Key, key) {
				t.Fatalf("%d: key %q came as %q", i, key, ev.Subject)
			}
			switch {
			case ev.Text != nil && *ev.Text != string(v), ev.Null != (v == nil):
				t.Fatalf("%d: %q came as %s", i, v, ev.Raw)
			case ev.Data != nil && (strings.Join(strings.Fields(unescape.Replace(string(ev.Data))), "") != strings.Join(strings.Fields(string(v)), "")):
				t.Fatalf("%d: %q came as %s", i, v, ev.Raw)
			}
			parseTokenOf(t, ev.EventID)
		}
	}
}

// Python's usual readers end a line at U+0085, U+2028 and U+2029, so no event has them unescaped.
func TestStreamEscapesLineSeparators(t *testing.T) {
	for _, separator := range []string{"\u0085", "\u2028", "\u2029"} {
		e := edgetest.New(t, cache.Config{}, nil)
		subject := "/one/k" + strings.ReplaceAll(separator, "\u0085", "%C2%85") // Subjects escape control characters.
		s := e.Source("", "subject", subject)
		next := func(op string) edgetest.Event {
			t.Helper()
			ev := s.Want(op)
			if strings.Contains(string(ev.Raw), separator) || ev.Subject != subject {
				t.Fatalf("got %+q", ev.Raw)
			}
			return ev
		}
		next("subbed")
		next("live")
		for _, size := range []int{1, 20, 12_000} { // Escaping lets the frames outgrow each size of their header.
			text := "\\…£" + strings.Repeat(separator, size)
			value := `"\` + text + `"`
			e.Node.PutRecord("one", 0, bridge.Record{Key: []byte("k" + separator), Value: []byte("[\n" + value + "]")})
			var got []string
			if err := json.Unmarshal(next("msg").Data, &got); err != nil || got[0] != text {
				t.Fatalf("the value came as %+.80q: %v", got, err)
			}
			e.Node.PutRecord("one", 0, bridge.Record{
				Key: []byte("k" + separator), Value: []byte(text), Headers: []bridge.Header{{Key: separator, Value: []byte(separator)}},
			})
			if ev := next("msg"); *ev.Text != text {
				t.Fatalf("the text came as %+.80q", *ev.Text)
			}
		}
	}
}

func parseTokenOf(t *testing.T, id string) {
	t.Helper()
	if _, err := sse.Parse(id); err != nil {
		t.Fatalf("id %q", id)
	}
}

// Without records a stream gets heartbeats, which have an id too. If a key is quiet and its
// partition is not, its position advances in these ids. Otherwise it would be as old as the key's
// last record, and Kafka might no longer have what follows it.
func TestStreamHeartbeat(t *testing.T) {
	e := edgetest.New(t, cache.Config{Budget: 16 << 10, SegmentBytes: 1 << 10}, func(c *wsedge.Config) { c.Heartbeat = 50 * time.Millisecond })
	s := e.Source("", "subject", "/one/quiet", "subject", "/one/quiet/*")
	for range 4 {
		s.Next()
	}
	all := e.Source("", "subject", "/one/*")
	go func() {
		for {
			if _, err := all.Read(); err != nil {
				return
			}
		}
	}()
	edgetest.Until(t, "the subscription to the whole topic", func() bool { return e.Server.Stats().Subscriptions == 3 })
	for i := range 300 {
		e.Node.Put("one", 0, []byte("other"), edgetest.Value(i))
		if i%10 == 0 { // the dispatcher must keep up: this test is not about one that does not
			edgetest.Until(t, "the dispatcher", func() bool { return e.Server.Stats().Delivered > int64(i) })
		}
	}
	beats := 0
	for {
		ev, err := s.Read()
		if err != nil || ev.Name != "hb" || ev.Raw != `{"op":"hb"}` {
			t.Fatalf("%v, %+v", err, ev)
		}
		if beats++; beats > 10 && edgetest.VectorIn(t, ev.EventID, "/one/quiet")[0].Seqno == 300 && edgetest.VectorIn(t, ev.EventID, "/one/quiet/*")[0].Seqno == 300 {
			break // more than three beats without any pong, too: a stream has none
		}
		if beats > 200 {
			t.Fatalf("the id says %v", edgetest.VectorIn(t, ev.EventID, "/one/quiet"))
		}
	}
	e.Node.Put("one", 0, []byte("quiet"), edgetest.Value(9))
	if ev := s.Want("msg"); ev.Pos[2] != 301 {
		t.Fatal(ev.Raw)
	}
	if e.Node.Replayed() != 0 {
		t.Error("the record was read from Kafka")
	}
}

// A node that drains sends a bye with a retry time, ends the stream, and does not wait for the
// client.
func TestStreamDrain(t *testing.T) {
	e := edgetest.New(t, cache.Config{}, func(c *wsedge.Config) { c.Nodes = []string{"ws://b/ws"} })
	const n = 20
	var all []*edgetest.EventSource
	for range n {
		s := e.Source("", "subject", "/one/*")
		s.Want("subbed")
		s.Want("live")
		all = append(all, s)
	}
	e.Node.Put("one", 0, []byte("k"), edgetest.Value(1))
	for _, s := range all {
		s.Want("msg")
	}
	drained := make(chan error, 1)
	go func() { drained <- e.Server.Drain(t.Context()) }()
	retries := map[int]bool{}
	for _, s := range all {
		ev := s.Want("bye")
		if ev.Reason != "draining" || ev.RetryMS < 1 || int64(s.Retry[1]) != ev.RetryMS || len(ev.Nodes) != 1 || edgetest.VectorIn(t, ev.EventID, "/one/*")[0].Seqno != 1 {
			t.Fatalf("%s, retry %v", ev.Raw, s.Retry)
		}
		s.WantBreak()
		retries[s.Retry[0]], retries[s.Retry[1]] = true, true
	}
	if err := <-drained; err != nil {
		t.Error(err)
	}
	if len(retries) < n {
		t.Errorf("%d clients got only %d different retry times", n, len(retries)/2)
	}
}

// Clients that read a stream with fetch instead of EventSource reconnect only after an incomplete
// answer. So the answer is always incomplete, even at planned ends. HTTP/1.0, the default of nginx,
// has no chunks, so its clients must not get any (RFC 9112, section 6.1).
func TestStreamNeverEndsRegularly(t *testing.T) {
	for name, end := range map[string]func(*wsedge.Server){
		"drained": func(srv *wsedge.Server) { _ = srv.Drain(t.Context()) }, "closed": func(srv *wsedge.Server) { srv.Close() }, "away": func(srv *wsedge.Server) { srv.SetNotServing("isolated") },
	} {
		t.Run(name, func(t *testing.T) {
			e := edgetest.New(t, cache.Config{}, nil)
			ask := "GET /sse?subject=/one/* HTTP/1.%d\r\nHost: x\r\nAccept: text/event-stream\r\n\r\n"
			s, old := e.SourceRaw(fmt.Sprintf(ask, 1), 0), e.SourceRaw(fmt.Sprintf(ask, 0), 0)
			for _, s := range []*edgetest.EventSource{s, old} {
				s.Want("subbed")
				s.Want("live")
			}
			for i := range 20 {
				e.Node.Put("one", 0, []byte("k"), []byte(`"`+strings.Repeat("x", i*i*i)+`"`))
				s.Want("msg")
				old.Want("msg")
			}
			end(e.Server)
			for _, s := range []*edgetest.EventSource{s, old} {
				ev, err := s.Read()
				for ; err == nil; ev, err = s.Read() {
					if ev.Name != "bye" && ev.Name != "hb" {
						t.Errorf("%s at the end", ev.Raw)
					}
				}
				if !edgetest.IsBreak(err) {
					t.Errorf("the end looks like %v, HTTP/1.0: %v", err, s == old)
				}
			}
			if name == "away" { // a client that reconnects to a node that serves nobody must try again
				s := e.SourceRaw(fmt.Sprintf(ask, 1), 0)
				s.Want("bye")
				s.WantBreak()
			}
		})
	}
}

// Proxies of Node.js pass on only a complete end. So an EventSource behind one gets that, also
// after a refusal, and other clients still do not.
func TestStreamEndsForAnEventSourceBehindAProxy(t *testing.T) {
	const proxied = "Connection: close\r\nUser-Agent: Mozilla/5.0\r\nCache-Control: no-cache\r\n"
	without := func(name string) string { return strings.Replace(proxied, name, "X-"+name, 1) }
	for _, headers := range []string{proxied, without("Connection"), without("User-Agent"), without("Cache-Control"), proxied + "Authorization: Basic eDp5\r\n"} {
		e := edgetest.New(t, cache.Config{}, nil)
		ask := "GET /sse?subject=/one/* HTTP/1.1\r\nHost: x\r\nAccept: text/event-stream\r\n" + headers + "\r\n"
		served := e.SourceRaw(ask, 0)
		served.Want("subbed")
		served.Want("live")
		e.Server.SetNotServing("isolated")
		for _, s := range []*edgetest.EventSource{served, e.SourceRaw(ask, 0)} {
			s.Want("bye")
			if headers != proxied || s.Wire == nil {
				s.WantBreak()
			} else if _, err := s.Read(); err != io.EOF {
				t.Errorf("the stream ended with %v", err)
			}
		}
	}
}

// A client that stops reading is disconnected when its next record leaves the cache, and resumes
// from its own id. The others notice nothing.
func TestStreamSlowReader(t *testing.T) {
	e := edgetest.New(t, cache.Config{Budget: 1 << 20, SegmentBytes: 32 << 10}, func(c *wsedge.Config) { c.SendBuffer, c.CloseTimeout = 4<<10, edgetest.WaitTime })
	slow := e.SourceRaw("GET /sse?subject=/one/*&subject=/prices/k HTTP/1.1\r\nHost: x\r\n\r\n", 4<<10)
	quick := e.Source("", "subject", "/one/*")
	quick.Want("subbed")
	quick.Want("live")
	edgetest.Until(t, "both to be subscribed", func() bool { return e.Server.Stats().Subscriptions == 3 })
	big := []byte(`"` + strings.Repeat("x", 4000) + `"`)
	n := 0
	for e.Server.Stats().SlowCloses == 0 {
		e.Node.Put("one", 0, []byte("k"), big)
		n++
		if m := quick.Want("msg"); m.Pos[2] != uint64(n) {
			t.Fatalf("the quick one got %v after %d", m.Pos, n)
		}
		if n == 5000 { // it has been left behind long ago: all that is missing is that the sweep looks
			edgetest.Until(t, "the slow one to be closed", func() bool { return e.Server.Stats().SlowCloses > 0 })
		}
		if n%64 == 0 {
			time.Sleep(5 * time.Millisecond) // time for the sweep
		}
	}
	last, bye := uint64(0), false
	for {
		ev, err := slow.Read()
		if err != nil {
			if !edgetest.IsBreak(err) || !bye {
				t.Fatalf("ended with %v, bye: %v", err, bye)
			}
			break
		}
		switch ev.Name {
		case "msg":
			if last++; ev.Pos[2] != last || edgetest.VectorIn(t, ev.EventID, "/one/*")[0].Seqno != bridge.Seqno(last) {
				t.Fatalf("%v after %d, id %s", ev.Pos, last-1, ev.EventID)
			}
		case "bye":
			bye = ev.Reason == "slow" && ev.RetryMS > 0
		}
	}
	if last == 0 || last == uint64(n) {
		t.Fatalf("the slow one had %d of %d", last, n)
	}
	edgetest.Until(t, "the slow one to be gone", func() bool { return e.Server.Stats().Connections == 1 })
	again := e.Source(slow.LastID, "subject", "/one/*", "subject", "/prices/k")
	for last < uint64(n) {
		if ev := again.Next(); ev.Name == "msg" {
			if last++; ev.Pos[2] != last || edgetest.VectorIn(t, ev.EventID, "/one/*")[0].Seqno != bridge.Seqno(last) {
				t.Fatalf("%.60s after %d, id %s", ev.Raw, last-1, ev.EventID)
			}
		}
	}
}

// A stream of several subjects is cut at random again and again, also within events, over a socket
// that takes a few bytes at a time, and with a cache so small that records often come from Kafka. A
// client that resumes with the id of the last whole event misses and repeats no record of any
// subject.
func TestStreamCutAndResume(t *testing.T) {
	e := edgetest.New(t, cache.Config{Budget: 40 << 10, SegmentBytes: 1 << 10}, func(c *wsedge.Config) { c.SendBuffer = 8 << 10 })
	texts := []string{"/prices/k/3", "/prices", "/one/a/*", "/one/b"}
	var subjects []protocol.Subject
	query := "GET /sse?"
	for _, text := range texts {
		subject, _ := protocol.ParseSubject(text)
		subjects = append(subjects, subject)
		query += "subject=" + text + "&"
	}
	type place struct {
		subject   int
		partition int32
	}
	got := map[place][]bridge.Position{}
	type claim struct { // how many records of each place had come with an id
		id    string
		count map[place]int
	}
	var claims []claim
	lastID := ""
	// visit reads n records, or until stop says that it has all.
	visit := func(n int, stop func() bool) {
		s := e.SourceRaw(query+" HTTP/1.1\r\nHost: x\r\n"+edgetest.LastIDHeader(lastID)+"\r\n", 8<<10)
		defer s.Conn.Close()
		for i := 0; i < n && !stop(); {
			ev := s.Next()
			lastID = s.LastID
			switch ev.Name {
			case "subbed":
				if ev.Recovered != nil && !*ev.Recovered {
					t.Fatal(ev.Raw)
				}
			case "live":
			case "bye": // too slow for a cache so small
				return
			case "msg":
				if i++; i%16 == 0 {
					time.Sleep(5 * time.Millisecond) // the socket fills, in the middle of a turn
				}
				record, _ := protocol.ParseSubject(ev.Subject)
				k := slices.IndexFunc(subjects, func(s protocol.Subject) bool { return s.Topic == record.Topic && s.Matches(record.Key) })
				at := place{k, int32(ev.Pos[0])}
				pos := bridge.Position{Epoch: bridge.Epoch(ev.Pos[1]), Seqno: bridge.Seqno(ev.Pos[2])}
				if list := got[at]; len(list) > 0 && !pos.After(list[len(list)-1]) {
					t.Fatalf("repeated: %.80s after %v", ev.Raw, list[len(list)-1])
				}
				got[at] = append(got[at], pos)
			default:
				t.Fatalf("%s", ev.Raw)
			}
			count := map[place]int{}
			for at, list := range got {
				count[at] = len(list)
			}
			claims = append(claims, claim{ev.EventID, count})
		}
	}
	begin := e.SourceRaw(query+" HTTP/1.1\r\nHost: x\r\n\r\n", 0)
	lastID = begin.Want("subbed").EventID
	begin.Conn.Close()
	n := 0
	write := func() { // a burst: several cursors have more than the socket takes
		for range 100 {
			v := fmt.Appendf(nil, `"%d%s"`, n, strings.Repeat("x", n*7919%300))
			switch n % 4 {
			case 0:
				e.Node.Put("prices", int32(n/4%4), nil, v)
			case 1:
				key := fmt.Appendf(nil, "k/%d", n%11)
				e.Node.Put("prices", bridge.PartitionFor(key, 4), key, v)
			default:
				e.Node.Put("one", 0, fmt.Appendf(nil, "%c", 'a'+n%3), v)
				e.Node.Put("one", 0, fmt.Appendf(nil, "a/%d", n%5), v)
			}
			n++
		}
	}
	for range 10 {
		var writing sync.WaitGroup
		writing.Go(func() { write(); write() })
		visit(50+rand.IntN(100), func() bool { return false })
		writing.Wait()
	}
	want := map[place][]bridge.Position{}
	for k, subject := range subjects {
		for partition, list := range e.Node.Wanted(subject) {
			want[place{k, partition}] = list
		}
	}
	all := func() bool {
		for at, list := range want {
			if len(got[at]) < len(list) {
				return false
			}
		}
		return true
	}
	for !all() {
		visit(1<<30, all)
	}
	for at, list := range want {
		if fmt.Sprint(list) != fmt.Sprint(got[at]) {
			t.Errorf("%s, partition %d: got %d of %d", texts[at.subject], at.partition, len(got[at]), len(list))
		}
	}
	for i, c := range claims {
		for k, text := range texts {
			for partition, pos := range edgetest.VectorIn(t, c.id, text) {
				n, _ := slices.BinarySearchFunc(want[place{k, partition}], pos, func(p, pos bridge.Position) int {
					if p.After(pos) {
						return 1
					}
					return -1
				})
				if n != c.count[place{k, partition}] {
					t.Fatalf("id %d, %s, says that %d records of %s in partition %d have come; %d had", i, c.id, n, text, partition, c.count[place{k, partition}])
				}
			}
		}
	}
	if e.Node.Replayed() == 0 {
		t.Error("nothing was read from Kafka: the test shows less than it says")
	}
}

// A stream gets gaps. It ends when the last of its topics is deleted.
func TestStreamGapsAndTopicGone(t *testing.T) {
	e := edgetest.New(t, cache.Config{}, nil)
	s := e.Source("", "subject", "/one/*", "subject", "/prices/k")
	for range 4 {
		s.Next()
	}
	log := e.Node.Store.Log("one", 0)
	e.Node.Put("one", 0, []byte("k"), edgetest.Value(1))
	if ev := s.Want("msg"); edgetest.VectorIn(t, ev.EventID, "/one/*")[0].Epoch != 1 {
		t.Fatal(ev.EventID)
	}
	log.AppendGap(cache.Gap{At: bridge.Position{Epoch: 2}, Reason: "truncated"})
	if ev := s.Want("gap"); ev.Reason != "truncated" || edgetest.VectorIn(t, ev.EventID, "/one/*")[0] != (bridge.Position{Epoch: 2}) {
		t.Fatal(ev.Raw, edgetest.VectorIn(t, ev.EventID, "/one/*"))
	}
	e.Node.Lock()
	delete(e.Node.Topics, "one")
	e.Node.Unlock()
	e.Node.Store.Drop("one", 0)
	e.Server.TopicsChanged()
	if ev := s.Want("unsubbed"); ev.Reason != "topic_gone" {
		t.Fatal(ev.Raw)
	}
	e.Node.Put("prices", bridge.PartitionFor([]byte("k"), 4), []byte("k"), edgetest.Value(1))
	s.Want("msg")
	e.Node.Lock()
	delete(e.Node.Topics, "prices")
	e.Node.Unlock()
	e.Server.TopicsChanged()
	s.Want("unsubbed")
	if ev := s.Want("bye"); ev.Reason != "topic_gone" {
		t.Fatal(ev.Raw)
	}
	s.WantBreak()
	if s := e.Source("", "subject", "/one/*"); s.Status != http.StatusNotFound {
		t.Fatal(s.Status)
	}
}

// A client that keeps sending after its request is disconnected.
func TestStreamClientThatTalks(t *testing.T) {
	e := edgetest.New(t, cache.Config{}, nil)
	s := e.Source("", "subject", "/one/*")
	s.Want("subbed")
	go func() {
		for {
			if _, err := s.Conn.Write(bytes.Repeat([]byte("GET / HTTP/1.1\r\n"), 100)); err != nil {
				return
			}
		}
	}()
	edgetest.Until(t, "the client to be disconnected", func() bool { return e.Server.Stats().Connections == 0 })
}

// A stream may begin with a later request on a connection of plain HTTP, as from a proxy.
func TestStreamAsALaterRequest(t *testing.T) {
	e := edgetest.New(t, cache.Config{}, nil)
	s := e.SourceRaw("GET /history/one HTTP/1.1\r\nHost: x\r\n\r\nGET /sse?subject=/one/* HTTP/1.1\r\nHost: x\r\n\r\n", 0)
	if b, err := s.Body.ReadString('\n'); err != nil || b != "[]\n" && !strings.Contains(b, "3") {
		t.Fatalf("%q %v", b, err)
	}
	s.Answer()
	s.Want("subbed")
	s.Want("live")
	e.Node.Put("one", 0, nil, edgetest.Value(1))
	s.Want("msg")
}
