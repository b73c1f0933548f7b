package httpapi_test

import (
	"bufio"
	"bytes"
	"compress/gzip"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/cache"
	"github.com/tidewire/tidewire/wsedge"
	"github.com/tidewire/tidewire/wsedge/internal/edgetest"
	"github.com/tidewire/tidewire/wsedge/limits"
	"github.com/tidewire/tidewire/wsedge/protocol"
)

// What is published is what was sent: value, key, headers, mid and ack.
func TestPublishOverHTTP(t *testing.T) {
	e := edgetest.New(t, cache.Config{}, nil)
	var got bridge.PublishRequest
	e.Node.OnPublish = func(r bridge.PublishRequest) (bridge.PublishResult, error) {
		got = r
		return bridge.PublishResult{Partition: 2, Offset: 7, Pos: bridge.Position{Epoch: 3, Seqno: 4}, Duplicate: r.Mid == "again"}, nil
	}
	for _, c := range []struct {
		path, body string
		headers    []string
		want       bridge.PublishRequest
		answer     string
	}{
		{"/publish/one/k", `{"a":1}`, nil, bridge.PublishRequest{Topic: "one", Key: []byte("k"), Value: []byte(`{"a":1}`)}, `{"op":"acked","partition":2,"offset":7,"pos":[2,3,4]}`},
		{"/publish/one", "\x00\xff\n", nil, bridge.PublishRequest{Topic: "one", Value: []byte("\x00\xff\n")}, ""},
		{"/publish/one/", "", nil, bridge.PublishRequest{Topic: "one", Key: []byte{}, Value: []byte{}}, ""},
		{"/publish/one/a//b?ack=replicated&other=1", "x", []string{"Idempotency-Key", "again", "Tidewire-Header-Trace-ID", "é 1", "tidewire-header-b", "", "Content-Type", "image/png"},
			bridge.PublishRequest{Topic: "one", Key: []byte("a//b"), Value: []byte("x"), Mid: "again", Ack: bridge.AckReplicated, Headers: []bridge.Header{{Key: "b", Value: []byte{}}, {Key: "trace-id", Value: []byte("é 1")}}},
			`{"op":"acked","partition":2,"offset":7,"pos":[2,3,4],"duplicate":true}`},
		{"/publish/one/k?ack=kafka", "x", []string{"Content-Encoding", "identity"}, bridge.PublishRequest{Topic: "one", Key: []byte("k"), Value: []byte("x")}, ""},
	} {
		for _, chunked := range []bool{false, true} {
			body := io.Reader(strings.NewReader(c.body))
			if chunked {
				body = struct{ io.Reader }{body}
			}
			resp, b := e.Request("POST", c.path, body, c.headers...)
			if resp.StatusCode != 200 || resp.Header.Get("Content-Type") != "application/json" || c.answer != "" && string(b) != c.answer+"\n" {
				t.Errorf("%s: %d %s", c.path, resp.StatusCode, b)
			}
			if fmt.Sprintf("%#v", got) != fmt.Sprintf("%#v", c.want) {
				t.Errorf("%s: published %#v, want %#v", c.path, got, c.want)
			}
		}
	}
}

// Each kind of wrong publish gets its own status and error, and is not written.
func TestPublishOverHTTPRefused(t *testing.T) {
	e := edgetest.New(t, cache.Config{}, func(c *wsedge.Config) { c.MaxFrameBytes = 2000; c.Limits.Publishes = 1 })
	e.Node.SetTopic("quiet", bridge.TopicView{Partitions: 1, Exposed: true})
	outcomes := map[string]error{
		"large": bridge.ErrTooLarge, "closed": bridge.ErrNotExposed, "refused": &bridge.RejectedError{Err: errors.New("no")},
		"uncertain": port.ErrUncertain,
		"forbidden": &bridge.RejectedError{Forbidden: true, Err: errors.New("no")},
		"away":      &bridge.UnavailableError{RetryAfter: 1200 * time.Millisecond, Err: errors.New("no")},
	}
	hang, begun := make(chan struct{}), make(chan struct{})
	e.Node.OnPublish = func(r bridge.PublishRequest) (bridge.PublishResult, error) {
		if r.Topic == "none" {
			return bridge.PublishResult{}, bridge.ErrNotExposed
		}
		if string(r.Key) == "hang" {
			close(begun)
			<-hang
		}
		if err := outcomes[string(r.Key)]; err != nil {
			return bridge.PublishResult{}, err
		}
		if len(r.Value) != 2000 && string(r.Key) != "hang" {
			t.Errorf("published %+v", r)
		}
		return bridge.PublishResult{}, nil
	}
	many := []string{}
	for i := range limits.MaxRecordHeaders + 1 {
		many = append(many, fmt.Sprintf("Tidewire-Header-%d", i), "x")
	}
	for _, c := range []struct {
		path    string
		status  int
		code    string
		headers []string
	}{
		{"/publish", 400, "bad_subject", nil}, {"/publish/", 400, "bad_subject", nil}, {"/publish/a%20b/k", 400, "bad_subject", nil}, {"/publish//k", 400, "bad_subject", nil},
		{"/publish/one/*", 400, "bad_subject", nil}, {"/publish/one/a/*", 400, "bad_subject", nil}, {"/publish/one/%0A", 400, "bad_subject", nil}, {"/publish/one/%FF", 400, "bad_subject", nil},
		{"/publish/one/%2541", 400, "bad_subject", nil}, {"/publish/one/a%25", 400, "bad_subject", nil},
		{"/publish/one/uncertain", 409, "uncertain", nil},
		{"/publish/none/k", 404, "bad_subject", nil}, {"/publish/quiet/k", 404, "bad_subject", nil}, {"/publish/one/closed", 404, "bad_subject", nil},
		{"/publish/one/k?ack=all", 400, "bad_request", nil}, {"/publish/one/k?ack=", 400, "bad_request", nil}, {"/publish/one/k?ack=kafka&ack=replicated", 400, "bad_request", nil},
		{"/publish/one/k", 400, "bad_request", []string{"Idempotency-Key", ""}}, {"/publish/one/k", 400, "bad_request", []string{"Idempotency-Key", strings.Repeat("m", 129)}},
		{"/publish/one/k", 400, "bad_request", []string{"Idempotency-Key", "a", "Idempotency-Key", "a"}}, {"/publish/one/k", 400, "bad_request", []string{"Idempotency-Key", "\xff"}},
		{"/publish/one/k", 400, "bad_request", []string{"Tidewire-Header-", "x"}}, {"/publish/one/k", 400, "bad_request", []string{"Tidewire-Header-A", "x", "Tidewire-Header-a", "x"}},
		{"/publish/one/k", 400, "bad_request", []string{"Tidewire-Header-tidewire-mid", "x"}}, {"/publish/one/k", 400, "bad_request", many},
		{"/publish/one/k", 400, "bad_request", []string{"Content-Encoding", "gzip"}},
		{"/publish/one/large", 413, "too_large", nil}, {"/publish/one/refused", 400, "bad_request", nil}, {"/publish/one/forbidden", 403, "forbidden", nil}, {"/publish/one/away", 503, "unavailable", nil},
	} {
		resp, b := e.Request("POST", c.path, strings.NewReader("x"), c.headers...)
		e.Refusal(c.path+fmt.Sprintf("%.60q", c.headers), resp, b, c.status, c.code)
		if c.code == "unavailable" && resp.Header.Get("Retry-After") != "2" {
			t.Errorf("Retry-After %q for 1200 ms", resp.Header.Get("Retry-After"))
		}
	}
	// A body that is too large is refused before it is read or, if its length is unknown, while it
	// is read.
	resp, b := e.Request("POST", "/publish/one/k", strings.NewReader(strings.Repeat("x", 2001)))
	if m := e.Refusal("too large", resp, b, 413, "too_large"); !strings.Contains(m.Message, "2000") {
		t.Errorf("the limit is not in %q", m.Message)
	}
	resp, b = e.Request("POST", "/publish/one/k", struct{ io.Reader }{strings.NewReader(strings.Repeat("x", 1<<20))})
	e.Refusal("too large, in chunks", resp, b, 413, "too_large")
	conn := e.Connect()
	defer conn.Close()
	fmt.Fprint(conn, "POST /publish/one/k HTTP/1.1\r\nHost: x\r\nContent-Length: 9000000000000000\r\n\r\n")
	_ = conn.SetReadDeadline(time.Now().Add(10 * time.Second))
	line := make([]byte, 12)
	if _, err := io.ReadFull(conn, line); err != nil || string(line) != "HTTP/1.1 413" {
		t.Errorf("a body of 9 PB was answered %q, %v", line, err)
	}
	if resp, b := e.Request("POST", "/publish/one/k", strings.NewReader(strings.Repeat("x", 2000))); resp.StatusCode != 200 {
		t.Errorf("a value as large as the limit: %d %s", resp.StatusCode, b)
	}
	done := make(chan struct{})
	go func() {
		defer close(done)
		if resp, b := e.Request("POST", "/publish/one/hang", nil); resp.StatusCode != 200 {
			t.Errorf("hung: %d %s", resp.StatusCode, b)
		}
	}()
	<-begun
	resp, b = e.Request("POST", "/publish/one/k", strings.NewReader("x"))
	if m := e.Refusal("too many", resp, b, 429, "rate_limited"); m.RetryMS < 1 {
		t.Error(m)
	}
	close(hang)
	<-done
	e.Server.SetNotServing("isolated")
	if e.Server.NotServing() != "isolated" || e.Server.Stats().NotServing != "isolated" {
		t.Errorf("the reason is %q, and %q in the stats", e.Server.NotServing(), e.Server.Stats().NotServing)
	}
	resp, b = e.Request("POST", "/publish/one/k", strings.NewReader("x"))
	e.Refusal("away", resp, b, 503, "unavailable")
	resp, b = e.Request("GET", "/history/one/k", nil)
	e.Refusal("away", resp, b, 503, "unavailable")
}

// Every key has a path: its subject, escaped as URLs are.
func TestKeysInPaths(t *testing.T) {
	e := edgetest.New(t, cache.Config{}, nil)
	var got []byte
	e.Node.OnPublish = func(r bridge.PublishRequest) (bridge.PublishResult, error) {
		got = r.Key
		return bridge.PublishResult{}, nil
	}
	try := func(path, key string) {
		t.Helper()
		conn := e.Connect()
		defer conn.Close()
		fmt.Fprintf(conn, "POST %s HTTP/1.1\r\nHost: x\r\nContent-Length: 1\r\nConnection: close\r\n\r\nx", path)
		b, _ := io.ReadAll(conn)
		if !bytes.HasPrefix(b, []byte("HTTP/1.1 200")) || string(got) != key {
			t.Errorf("%s: key %q, want %q: %.60s", path, got, key, b)
		}
	}
	for _, key := range []string{"k", "a/b", "a//b", "/", "//", "..", "a/../b", ".", "%", "a%b", "%41", "%2F", "*", "a/*", "a*b", "+", "a+b", "a b", "?", "#", "&=;", "é", "日本", "\x00", "\n\r", "\xff\xfe", "\u0085", `"\`, "a%25"} {
		text := (protocol.Subject{Kind: protocol.KeySubject, Topic: "one", Key: []byte(key)}).String()
		try("/publish"+(&url.URL{Path: text}).EscapedPath(), key)
		try("/publish/one/"+url.PathEscape(strings.TrimPrefix(text, "/one/")), key) // slashes escaped too
		var all strings.Builder
		for _, c := range []byte(text) {
			fmt.Fprintf(&all, "%%%02x", c)
		}
		try("/publish/"+all.String()[3:], key) // everything escaped but the first slash
	}
	try("/publish/one/a%2525b", "a%b")
	try("/publish/one/%25FF", "\xff")
}

// The answer has the newest records, oldest first, and a vector that continues after them.
func TestHistoryOverHTTP(t *testing.T) {
	e := edgetest.New(t, cache.Config{}, nil)
	put := func(p int32, key string, ts int64) {
		e.Node.PutRecord("prices", p, bridge.Record{Timestamp: ts, Key: []byte(key), Value: fmt.Append(nil, ts)})
	}
	// As in TestHistory: timestamps go back within partition 1.
	put(0, "a/1", 10)
	put(1, "a/2", 50)
	put(1, "a/3", 20)
	put(2, "b", 30)
	put(0, "a/1", 40)
	e.Node.Store.Log("prices", 0).AppendGap(cache.Gap{At: bridge.Position{Epoch: 2}, Reason: "truncated"})
	e.Node.Lock()
	e.Node.Part(bridge.TopicPartition{Topic: "prices"}).Head = bridge.Position{Epoch: 2}
	e.Node.Unlock()
	put(0, "a/1", 60)
	home := bridge.PartitionFor([]byte("k"), 4)
	e.Node.PutRecord("prices", home, bridge.Record{Timestamp: 70, Key: []byte("k"), Value: []byte("70")})
	e.Node.PutRecord("prices", home, bridge.Record{Timestamp: 71, Key: []byte("k"), Value: []byte("[\n71]")})
	for _, c := range []struct{ path, want string }{
		{"/prices/*", "10 30 40 50 20 60 70 [71]"}, {"/prices/*?limit=3", "60 70 [71]"}, {"/prices/a/*?limit=2", "40 60"}, {"/prices/a/*?limit=4", "40 50 20 60"},
		{"/prices/a%2F*?limit=1", "60"}, {"/prices/k?limit=1", "[71]"}, {"/prices/k?limit=10000", "70 [71]"}, {"/prices/k?limit=0", ""}, {"/prices/none", ""}, {"/prices", ""},
	} {
		for _, zip := range []string{"", "gzip", "br, gzip;q=0.5", "*", "gzip;q=0", "deflate"} {
			resp, b := e.Request("GET", "/history"+c.path, nil, "Accept-Encoding", zip)
			if wants := zip == "gzip" || zip == "*" || strings.HasPrefix(zip, "br"); wants != (resp.Header.Get("Content-Encoding") == "gzip") {
				t.Errorf("%s with %q: %v", c.path, zip, resp.Header)
			} else if wants {
				z, err := gzip.NewReader(bytes.NewReader(b))
				if err != nil {
					t.Fatal(err)
				}
				if b, err = io.ReadAll(z); err != nil {
					t.Fatal(err)
				}
			}
			var list []edgetest.Message
			if err := json.Unmarshal(b, &list); err != nil || resp.StatusCode != 200 {
				t.Fatalf("%s: %d, %v: %s", c.path, resp.StatusCode, err, b)
			}
			var got []string
			for _, m := range list {
				if m.Op != "msg" || m.Subject == "" {
					t.Errorf("%s: %+v", c.path, m)
				}
				got = append(got, strings.ReplaceAll(string(m.Data), "\n", ""))
			}
			if strings.Join(got, " ") != c.want {
				t.Errorf("%s: %v, want %s", c.path, got, c.want)
			}
			cl := e.Dial()
			subject, _, _ := strings.Cut(strings.ReplaceAll(c.path, "%2F", "/"), "?")
			cl.Send(`{"op":"sub","subject":%q,"resume":%s}`, subject, resp.Header.Get("Tidewire-Vector"))
			if m := cl.Next(); m.Recovered == nil || !*m.Recovered {
				t.Fatalf("%s: the vector %s: %s", c.path, resp.Header.Get("Tidewire-Vector"), m.Raw)
			}
			if m := cl.Next(); m.Op != "live" {
				t.Fatalf("%s: after the history came %s", c.path, m.Raw)
			}
			cl.WS.CloseNow()
		}
	}
	for path, want := range map[string]int{"/history": 400, "/history/": 400, "/history/none/a": 404, "/history/prices/k?limit=10001": 400, "/history/prices/k?limit=-1": 400, "/history/prices/k?limit=": 400, "/history/prices/k?limit=1&limit=2": 400, "/history/prices/k?filter=a=1&filter=b=2": 400, "/history/prices/%FF": 400} {
		resp, b := e.Request("GET", path, nil)
		e.Refusal(path, resp, b, want, map[bool]string{true: "bad_request", false: "bad_subject"}[strings.Contains(path, "?")])
	}
	resp, b := e.Request("HEAD", "/history/prices/*", nil)
	if resp.StatusCode != 200 || len(b) != 0 || resp.Header.Get("Tidewire-Vector") == "" {
		t.Errorf("HEAD: %d %v %q", resp.StatusCode, resp.Header, b)
	}
}

// A large history is read while it is written: it needs no more memory than a small one, and
// excludes records that arrive meanwhile. If its next record leaves the cache, the answer is
// aborted.
func TestLongHistoryOverHTTP(t *testing.T) {
	e := edgetest.New(t, cache.Config{Budget: 4 << 20, SegmentBytes: 64 << 10}, func(c *wsedge.Config) { c.SendBuffer = 16 << 10 })
	v := []byte(`"` + strings.Repeat("x", 2000) + `"`)
	for range 1000 {
		e.Node.Put("one", 0, []byte("k"), v)
	}
	for _, path := range []string{"/one/*", "/one/k"} {
		conn := e.ConnectWith(16 << 10)
		fmt.Fprintf(conn, "GET /history%s?limit=1000 HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n", path)
		first := make([]byte, 100)
		if _, err := io.ReadFull(conn, first); err != nil {
			t.Fatal(err)
		}
		bounds := e.Node.Store.Log("one", 0).Bounds()
		for range 4000 { // more than the cache holds
			e.Node.Put("one", 0, []byte("k"), v)
		}
		if e.Node.Store.Log("one", 0).Bounds().Start <= bounds.End {
			t.Fatal("the cache holds too much for this test")
		}
		rest, _ := io.ReadAll(conn)
		conn.Close()
		if bytes.HasSuffix(rest, []byte("0\r\n\r\n")) {
			t.Errorf("%s: an answer that lacks records ends as if it were complete: %d bytes", path, len(rest))
		}
	}
	resp, b := e.Request("GET", "/history/one/*?limit=1500", nil)
	var list []edgetest.Message
	if err := json.Unmarshal(b, &list); err != nil || resp.StatusCode != 200 || len(list) != 1500 {
		t.Fatalf("%d, %v, %d records", resp.StatusCode, err, len(list))
	}
	for i := range list {
		if i > 0 && list[i].Pos[2] != list[i-1].Pos[2]+1 {
			t.Fatalf("%v after %v", list[i].Pos, list[i-1].Pos)
		}
	}
}

// Pages of the node's own host and of the allowed origins may send requests; others get 403, on
// every path. All answers have CORS headers, so that pages can read the errors too.
func TestCrossOrigin(t *testing.T) {
	for _, c := range []struct {
		allowed, origin string
		ok              bool
		allow           string
	}{
		{"", "", true, ""}, {"", "http://HOST", true, "http://HOST"}, {"", "https://app.example", false, "https://app.example"}, {"", "null", false, "null"}, {"", "http://HOST.evil", false, "http://HOST.evil"}, {"", "http://HOST@evil.example", false, "http://HOST@evil.example"}, {"", "http://evil.example?HOST", false, "http://evil.example?HOST"},
		{"https://app.example", "https://app.example", true, "https://app.example"}, {"https://app.example", "HTTPS://APP.example", true, "HTTPS://APP.example"}, {"https://app.example", "http://app.example", false, "http://app.example"}, {"https://app.example", "https://app.example.evil", false, "https://app.example.evil"},
		{"*.example", "https://a.example", true, "https://a.example"}, {"*", "https://any.where", true, "*"}, {"*", "null", true, "*"},
	} {
		t.Run(c.allowed+" "+c.origin, func(t *testing.T) {
			e := edgetest.New(t, cache.Config{}, func(cfg *wsedge.Config) {
				if c.allowed != "" {
					cfg.AllowedOrigins = []string{c.allowed}
				}
			})
			headers := []string{}
			if c.origin != "" {
				headers = []string{"Origin", strings.ReplaceAll(c.origin, "HOST", e.Addr)}
			}
			for _, r := range []struct{ method, path string }{{"POST", "/publish/one/k"}, {"GET", "/history/one/k"}, {"POST", "/publish/none/k"}, {"GET", "/sse?subject=/one/k&resume=x"}, {"DELETE", "/publish/one/k"}} {
				resp, b := e.Request(r.method, r.path, nil, headers...)
				if !c.ok {
					e.Refusal(r.path, resp, b, 403, "forbidden")
				} else if resp.StatusCode == 403 {
					t.Errorf("%s: %s", r.path, b)
				}
				want := strings.ReplaceAll(c.allow, "HOST", e.Addr)
				if got := resp.Header.Get("Access-Control-Allow-Origin"); got != want {
					t.Errorf("%s: Allow-Origin %q, want %q", r.path, got, want)
				}
				if want != "" && !strings.Contains(resp.Header.Get("Access-Control-Expose-Headers"), "Tidewire-Vector") {
					t.Errorf("%s: %v", r.path, resp.Header)
				}
				if !strings.Contains(strings.Join(resp.Header.Values("Vary"), ","), "Origin") {
					t.Errorf("%s: Vary %v", r.path, resp.Header.Values("Vary"))
				}
			}
			s := e.SourceRaw("GET /sse?subject=/one/k HTTP/1.1\r\nHost: "+e.Addr+"\r\n"+strings.ReplaceAll(strings.Join(headers, ": "), "Origin: ", "Origin: ")+map[bool]string{true: "\r\n", false: ""}[c.origin != ""]+"\r\n", 0)
			if (s.Status == 200) != c.ok || s.Header.Get("Access-Control-Allow-Origin") != strings.ReplaceAll(c.allow, "HOST", e.Addr) {
				t.Errorf("sse: %d %v", s.Status, s.Header)
			}
			resp, _ := e.Request("OPTIONS", "/publish/one/k", nil, append(headers, "Access-Control-Request-Method", "POST",
				"Access-Control-Request-Headers", "authorization, Idempotency-Key,tidewire-header-x-y,x-other, tidewire-header-\",traceparent")...)
			if !c.ok {
				if resp.StatusCode != 403 {
					t.Errorf("preflight: %d", resp.StatusCode)
				}
				return
			}
			if resp.StatusCode != 204 || resp.Header.Get("Access-Control-Allow-Methods") != "POST" || resp.Header.Get("Access-Control-Allow-Headers") != "authorization, idempotency-key, tidewire-header-x-y, x-other, traceparent" {
				t.Errorf("preflight: %d %v", resp.StatusCode, resp.Header)
			}
		})
	}
}

// A request without a Host header never comes from a page of the same host.
func TestNoHostIsNotTheSameHost(t *testing.T) {
	e := edgetest.New(t, cache.Config{}, nil)
	if s := e.SourceRaw("GET /sse?subject=/one/k HTTP/1.0\r\nOrigin: null\r\n\r\n", 0); s.Status != http.StatusForbidden {
		t.Errorf("%d", s.Status)
	}
}

// A wrong method gets 405 and an unknown path 404, each with an error object.
func TestWrongMethodsAndPaths(t *testing.T) {
	e := edgetest.New(t, cache.Config{}, nil)
	for _, c := range []struct{ method, path, allow string }{
		{"GET", "/publish/one/k", "POST"}, {"PUT", "/publish/one/k", "POST"}, {"DELETE", "/publish/one/k", "POST"}, {"HEAD", "/publish/one/k", "POST"},
		{"POST", "/history/one/k", "GET, HEAD"}, {"POST", "/sse?subject=/one", "GET, HEAD"}, {"PATCH", "/sse", "GET, HEAD"},
	} {
		resp, b := e.Request(c.method, c.path, nil)
		if resp.Header.Get("Allow") != c.allow {
			t.Errorf("%s %s: Allow %q", c.method, c.path, resp.Header.Get("Allow"))
		}
		if c.method != "HEAD" {
			e.Refusal(c.method+" "+c.path, resp, b, 405, "bad_request")
		} else if resp.StatusCode != 405 || len(b) > 0 {
			t.Errorf("%s %s: %d %q", c.method, c.path, resp.StatusCode, b)
		}
	}
	for _, path := range []string{"/", "/nothing", "/publishx", "/historyx/one", "/sse/", "/ssex", "/ws/", "/%73se"} {
		resp, b := e.Request("GET", path, nil)
		e.Refusal(path, resp, b, 404, "bad_request")
	}
	if resp, b := e.Request("HEAD", "/sse?subject=/one", nil); resp.StatusCode != 200 || len(b) > 0 || resp.Header.Get("Content-Type") != "text/event-stream; charset=utf-8" {
		t.Errorf("HEAD /sse: %d %v", resp.StatusCode, resp.Header)
	}
	for path, status := range map[string]int{"/ws": 426} {
		resp, b := e.Request("GET", path, nil)
		e.Refusal(path, resp, b, status, "bad_request")
	}
	resp, b := e.Request("GET", "/ws", nil, "Connection", "Upgrade", "Upgrade", "websocket", "Sec-WebSocket-Version", "13", "Sec-WebSocket-Key", "AAAAAAAAAAAAAAAAAAAAAA==", "Origin", "http://evil.example")
	e.Refusal("origin", resp, b, 403, "forbidden")
}

// A client is refused while it is still sending a body. The connection is not reset, so that the
// client can read the error. On a connection that may be kept open, net/http itself waits before it
// closes it.
func TestRefusedBodyIsReadOut(t *testing.T) {
	e := edgetest.New(t, cache.Config{}, func(c *wsedge.Config) { c.MaxFrameBytes = 64 << 10 })
	edgetest.Until(t, "a body to be sent while it is read out", func() bool { return refusedBodyIsReadOut(t, e) })
}

// refusedBodyIsReadOut returns false if the machine stood still for longer than the node reads the
// rest of a refused body.
func refusedBodyIsReadOut(t *testing.T, e *edgetest.Edge) bool {
	const size = 1 << 20
	conn := e.Connect()
	defer conn.Close()
	_ = conn.SetDeadline(time.Now().Add(edgetest.WaitTime))
	if _, err := fmt.Fprintf(conn, "POST /publish/one/k HTTP/1.1\r\nHost: x\r\nConnection: close\r\nContent-Length: %d\r\n\r\n%s", size, strings.Repeat("x", 100)); err != nil {
		t.Fatal(err)
	}
	r := bufio.NewReader(conn)
	if _, err := r.Peek(1); err != nil { // it has been refused
		t.Fatal(err)
	}
	refused := time.Now()
	late := func() bool { return time.Since(refused) > time.Second/2 } // half the time for which httpapi reads the rest: it began before the client saw the answer
	for sent, piece := 100, size/16; sent < size; sent += piece {
		time.Sleep(5 * time.Millisecond) // a node that does not read the rest has time to reset the connection
		piece = min(piece, size-sent)
		if _, err := io.WriteString(conn, strings.Repeat("x", piece)); err != nil && late() {
			return false
		} else if err != nil {
			t.Fatalf("the body: %v", err)
		}
	}
	res, err := http.ReadResponse(r, nil)
	if err != nil && late() {
		return false
	} else if err != nil {
		t.Fatalf("the answer: %v", err)
	}
	body, err := io.ReadAll(res.Body)
	_ = res.Body.Close()
	if err != nil || res.StatusCode != http.StatusRequestEntityTooLarge || !strings.Contains(string(body), "too_large") {
		t.Errorf("%d %s %v", res.StatusCode, body, err)
	}
	return true
}
