package node

import (
	"bufio"
	"bytes"
	"compress/gzip"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
)

// This file tests the section "The same over HTTP" of docs/protocol.md, as the author of a client
// reads it.

// stream is one connection to /sse. It fails the test as soon as something is not as expected.
type stream struct {
	t      *testing.T
	r      *bufio.Reader
	lastID string
	res    *http.Response
}

func openStream(t *testing.T, addr, lastID string, query url.Values) *stream {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), waitTime)
	t.Cleanup(cancel)
	res, err := source(ctx, addr, lastID, query)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = res.Body.Close() })
	return &stream{t: t, r: bufio.NewReader(res.Body), res: res}
}

func (s *stream) next() (serverEvent, *frame) {
	s.t.Helper()
	for {
		ev, err := readEvent(s.r)
		if err != nil {
			s.t.Fatalf("stream: %v", err)
		}
		if ev.id == "" {
			s.t.Fatalf("an event without an id: %+v", ev)
		}
		s.lastID = ev.id
		f := parse(s.t, []byte(ev.data))
		if f.Op != ev.name {
			s.t.Fatalf("event %s is %s", ev.name, ev.data)
		}
		if f.Op != "hb" {
			return ev, f
		}
	}
}

// backlog returns the records up to the live of each of n subjects.
func (s *stream) backlog(n int) (msgs []*frame) {
	s.t.Helper()
	for n > 0 {
		switch _, f := s.next(); f.Op {
		case "msg":
			msgs = append(msgs, f)
		case "live":
			n--
		case "subbed":
		default:
			s.t.Fatalf("before live: %+v", f)
		}
	}
	return msgs
}

// A stream can have several subjects. Each gets its history, then live, then new records. The data
// of an event is byte for byte the frame of a WebSocket. The id of an event resumes all subjects,
// in the header or in the query.
func protocolSSE(t *testing.T, c *aCluster, topic string) {
	fill(t, c, topic, "a", 3)
	fill(t, c, topic, "b/c", 3)
	query := url.Values{"subject": {"/" + topic + "/a", "/" + topic + "/b/*"}, "history": {"2"}}
	s := openStream(t, c.addr(0), "", query)
	if ct := s.res.Header.Get("Content-Type"); ct != "text/event-stream; charset=utf-8" {
		t.Errorf("Content-Type %s", ct)
	}
	got := map[string]string{}
	for _, m := range s.backlog(2) {
		got[m.Subject] += m.value() + " "
	}
	if got["/"+topic+"/a"] != "v1 v2 " || got["/"+topic+"/b/c"] != "v1 v2 " {
		t.Errorf("history: %v", got)
	}
	ws := dial(t, c.addr(0))
	ws.sub("/"+topic+"/*", "")
	ws.want("live")
	pub := dial(t, c.addr(0))
	for i, fields := range []string{`,"data":{"x":[1, 2]},"headers":{"h":"v"}`, `,"text":"line\nbreak\r\u0000"`, `,"b64":"/w=="`, ``} {
		pub.pub("/"+topic+"/a", fmt.Sprint(i), fields)
		ev, _ := s.next()
		if b := ws.bytes(); ev.data != string(b) {
			t.Errorf("event %s, WebSocket %s", ev.data, b)
		}
	}
	// A value whose JSON has line breaks arrives as the same JSON.
	var want, have any
	kafkatest.NewProducer(t, c.kafka.brokers).Produce(&kafkatest.Record{Topic: topic, Key: []byte("a"), Value: []byte("{\n \"x\":\r\n[1,\n\n2]}")})
	ev, f := s.next()
	if json.Unmarshal([]byte(`{"x":[1,2]}`), &want) != nil || json.Unmarshal(f.Data, &have) != nil || fmt.Sprint(want) != fmt.Sprint(have) {
		t.Errorf("%s", ev.data)
	}
	id := s.lastID
	if escaped := url.QueryEscape(id); escaped != id {
		t.Errorf("the id %q has to be escaped", id)
	}
	_ = s.res.Body.Close()
	fill(t, c, topic, "a", 1)
	fill(t, c, topic, "b/c", 1)
	for _, byQuery := range []bool{false, true} {
		q, header := url.Values{"subject": query["subject"]}, id
		if byQuery {
			q.Set("resume", id)
			header = ""
		}
		s := openStream(t, c.addr(0), header, q)
		if msgs := s.backlog(2); len(msgs) != 2 || msgs[0].Subject == msgs[1].Subject {
			t.Errorf("resumed (query: %v): %v", byQuery, values(msgs))
		}
		_ = s.res.Body.Close()
	}
	for _, q := range []string{"", "subject=/" + topic + "&resume=rubbish", "subject=nothing"} {
		res, body := httpDo(t, c, http.MethodGet, "/sse?"+q, nil, nil)
		refusedHTTP(t, q, res, body, http.StatusBadRequest, "")
	}
}

// httpDo sends a request, and repeats it while the answer is "unavailable". A publish that must be
// written only once needs an Idempotency-Key.
func httpDo(t *testing.T, c *aCluster, method, target string, body io.Reader, header http.Header) (*http.Response, []byte) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), waitTime)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, method, "http://"+c.addr(0)+target, body)
	if err != nil {
		t.Fatal(err)
	}
	if header != nil {
		req.Header = header
	}
	for {
		res, err := (&http.Transport{DialContext: simnet.DialContext, DisableKeepAlives: true, DisableCompression: true}).RoundTrip(req)
		if err != nil {
			t.Fatal(err)
		}
		b, err := io.ReadAll(res.Body)
		_ = res.Body.Close()
		if err != nil {
			t.Fatal(err)
		}
		if res.StatusCode != http.StatusServiceUnavailable || !later(t, parse(t, b)) {
			return res, b
		}
		if req.GetBody != nil {
			req.Body, _ = req.GetBody()
		}
	}
}

// refusedHTTP fails the test unless the answer is an error with this status and, if code is set,
// this code.
func refusedHTTP(t *testing.T, what string, res *http.Response, body []byte, status int, code string) {
	t.Helper()
	var f frame
	if err := json.Unmarshal(body, &f); err != nil || res.StatusCode != status || f.Op != "error" || code != "" && f.Code != code || f.Message == "" {
		t.Errorf("%s: %d %s, want %d %s", what, res.StatusCode, body, status, code)
	}
}

// Kafka has each posted record as it was sent, once for each Idempotency-Key, and the answer to the
// client is true.
func protocolPublishOverHTTP(t *testing.T, c *aCluster, topic string) {
	var offset int64
	for _, tc := range []struct {
		target, key, value string
	}{
		{"/k", "k", `{"a": 1}`}, {"/k?ack=kafka", "k", ""}, {"/a/b?ack=replicated", "a/b", "\x00\xff"}, {"/a%2525b", "a%b", "x"}, {"/", "", "x"},
		{"/%25FF%E2%82%AC", "\xff€", "x"}, {"", "<null>", "x"},
	} {
		header := http.Header{"Idempotency-Key": {fmt.Sprint("m", offset)}, "Tidewire-Header-Trace": {"x"}}
		res, body := httpDo(t, c, http.MethodPost, "/publish/"+topic+tc.target, strings.NewReader(tc.value), header)
		f := parse(t, body)
		if res.StatusCode != http.StatusOK || f.Op != "acked" || f.Offset != offset || f.Partition != 0 || strings.Contains(tc.target, "replicated") && len(f.Pos) != 3 {
			t.Fatalf("%s: %d %s", tc.target, res.StatusCode, body)
		}
		offset++
		r := lastRecord(t, c, topic)
		key := string(r.Key)
		if r.Key == nil {
			key = "<null>"
		}
		if key != tc.key || r.Value == nil || string(r.Value) != tc.value {
			t.Errorf("%s: in Kafka %q, %q (null: %v)", tc.target, key, r.Value, r.Value == nil)
		}
		if len(r.Headers) != 1 || r.Headers[0].Key != "trace" || string(r.Headers[0].Value) != "x" {
			t.Errorf("headers in Kafka: %v", r.Headers)
		}
	}
	for range 2 {
		res, body := httpDo(t, c, http.MethodPost, "/publish/"+topic+"/a%2525b", strings.NewReader("other"), http.Header{"Idempotency-Key": {"m3"}})
		if f := parse(t, body); res.StatusCode != http.StatusOK || !f.Duplicate || f.Offset != 3 {
			t.Errorf("the same Idempotency-Key: %d %s", res.StatusCode, body)
		}
	}
	if f := dial(t, c.addr(0)).pub("/"+topic+"/a%25b", "m3", `,"data":1`); !f.Duplicate {
		t.Errorf("the same mid by WebSocket: %+v", f)
	}
	_, other := httpDo(t, c, http.MethodPost, "/publish/"+topic+"/anna", strings.NewReader("x"), http.Header{"Idempotency-Key": {"m3"}})
	if f := parse(t, other); f.Offset != offset {
		t.Errorf("the same Idempotency-Key for another subject: %s", other)
	}
	for _, key := range []string{"anna", "ben"} {
		if f := dial(t, c.addr(0)).pub("/"+topic+"/"+key, "m3", `,"data":1`); f.Offset != offset {
			t.Errorf("the same mid for %s by WebSocket: %+v", key, f)
		}
		offset++
	}
	for target, status := range map[string]int{"/*": 400, "/a/*": 400, "/%0A": 400, "/k?ack=all": 400} {
		res, body := httpDo(t, c, http.MethodPost, "/publish/"+topic+target, strings.NewReader("x"), nil)
		refusedHTTP(t, target, res, body, status, "")
	}
	res, body := httpDo(t, c, http.MethodPost, "/publish/nothing/k", strings.NewReader("x"), nil)
	refusedHTTP(t, "no topic", res, body, http.StatusNotFound, "bad_subject")
	res, body = httpDo(t, c, http.MethodPost, "/publish/"+topic+"/k", bytes.NewReader(make([]byte, 1<<20+1)), nil)
	refusedHTTP(t, "too large", res, body, http.StatusRequestEntityTooLarge, "too_large")
	if n := len(kafkatest.ReadCommitted(t, c.kafka.brokers, topic)); int64(n) != offset {
		t.Errorf("%d records in Kafka, want %d", n, offset)
	}
}

// The answer has the cached records, oldest first, and the vector after them.
func protocolHistoryOverHTTP(t *testing.T, c *aCluster, topic string) {
	written := fill(t, c, topic, "k", 5)
	for target, want := range map[string]string{
		"/k": "v0 v1 v2 v3 v4", "/k?limit=2": "v3 v4", "/*?limit=3": "v2 v3 v4", "/k?limit=0": "", "/none": "", "": "",
	} {
		for _, zip := range []string{"identity", "gzip"} {
			res, body := httpDo(t, c, http.MethodGet, "/history/"+topic+target, nil, http.Header{"Accept-Encoding": {zip}})
			if res.Header.Get("Content-Encoding") == "gzip" != (zip == "gzip") {
				t.Errorf("Accept-Encoding %s: %v", zip, res.Header)
			}
			if zip == "gzip" {
				z, err := gzip.NewReader(bytes.NewReader(body))
				if err != nil {
					t.Fatal(err)
				}
				if body, err = io.ReadAll(z); err != nil {
					t.Fatal(err)
				}
			}
			var msgs []*frame
			if err := json.Unmarshal(body, &msgs); err != nil || res.StatusCode != http.StatusOK {
				t.Fatalf("%s: %d %v %s", target, res.StatusCode, err, body)
			}
			if values(msgs) != want {
				t.Errorf("%s: %q, want %q", target, values(msgs), want)
			}
			for i, m := range msgs {
				if m.Op != "msg" || fmt.Sprint(m.Pos) != fmt.Sprint(written[5-len(msgs)+i].Pos) {
					t.Errorf("%s: record %d is %+v", target, i, m)
				}
			}
			subject, _, _ := strings.Cut("/"+topic+target, "?")
			k := dial(t, c.addr(0))
			f := k.sub(subject, `,"resume":`+res.Header.Get("Tidewire-Vector"))
			if f.Recovered == nil || !*f.Recovered || len(k.backlog(subject)) != 0 {
				t.Errorf("%s: the vector %s: %+v", target, res.Header.Get("Tidewire-Vector"), f)
			}
		}
	}
	res, body := httpDo(t, c, http.MethodGet, "/history/nothing/k", nil, nil)
	refusedHTTP(t, "no topic", res, body, http.StatusNotFound, "bad_subject")
	res, body = httpDo(t, c, http.MethodGet, "/history/"+topic+"/k?limit=x", nil, nil)
	refusedHTTP(t, "limit", res, body, http.StatusBadRequest, "bad_request")
}

// With conflation a client gets at most one record of each key in an interval, always the newest
// and never out of order. It always gets the last one.
func protocolConflation(t *testing.T, c *aCluster, topic string) {
	const every = 200 * time.Millisecond
	ws := dial(t, c.addr(0))
	ws.sub("/"+topic+"/*", fmt.Sprintf(`,"conflate_ms":%d`, every.Milliseconds()))
	ws.want("live")
	sse := openStream(t, c.addr(0), "", url.Values{"subject": {"/" + topic + "/*"}, "conflate_ms": {fmt.Sprint(every.Milliseconds())}})
	sse.backlog(1)
	start := time.Now()
	last := map[string]string{}
	p := kafkatest.NewProducer(t, c.kafka.brokers)
	for i := range 400 {
		key := fmt.Sprintf("k%d", i%3)
		last["/"+topic+"/"+key] = fmt.Sprintf("v%d", i)
		p.Produce(&kafkatest.Record{Topic: topic, Key: []byte(key), Value: fmt.Appendf(nil, "v%d", i)})
	}
	for name, next := range map[string]func() *frame{"WebSocket": ws.next, "SSE": func() *frame { _, f := sse.next(); return f }} {
		got, count, at := map[string]string{}, map[string]int{}, []uint64(nil)
		for fmt.Sprint(got) != fmt.Sprint(last) {
			m := next()
			if m.Op != "msg" || at != nil && !after(m.Pos, at) {
				t.Fatalf("%s: %+v after %v", name, m, at)
			}
			at, got[m.Subject] = m.Pos, m.value()
			count[m.Subject]++
		}
		for subject, n := range count {
			if most := int(time.Since(start)/every) + 2; n > most {
				t.Errorf("%s: %s came %d times, in %v", name, subject, n, time.Since(start))
			}
		}
	}
	if _, err := source(t.Context(), c.addr(0), "", url.Values{"subject": {"/" + topic}, "conflate_ms": {"-1"}}); err == nil || errors.Is(err, context.Canceled) {
		t.Error("conflate_ms -1 is accepted")
	}
}
