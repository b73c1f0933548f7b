package wsedge_test

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/coder/websocket"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/cache"
	"github.com/tidewire/tidewire/wsedge"
	"github.com/tidewire/tidewire/wsedge/door"
	"github.com/tidewire/tidewire/wsedge/internal/edgetest"
)

// A client may offer the subprotocol or none, as wscat does. Pages of foreign origins are refused,
// other paths go to Config.HTTP, and a bad handshake is closed in time.
func TestHandshake(t *testing.T) {
	e := edgetest.New(t, cache.Config{}, func(c *wsedge.Config) {
		c.HTTP = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { fmt.Fprint(w, "page "+r.URL.Path) })
		c.AllowedOrigins = []string{"*.example.com"}
	})
	c := e.DialRaw(&websocket.DialOptions{Subprotocols: []string{"other", wsedge.Subprotocol}})
	if c.WS.Subprotocol() != wsedge.Subprotocol || c.Next().Op != "welcome" {
		t.Error("the subprotocol was not agreed on")
	}
	for origin, ok := range map[string]bool{"http://" + e.Addr: true, "https://app.example.com": true, "https://evil.test": false, "": true} {
		h := http.Header{}
		if origin != "" {
			h.Set("Origin", origin)
		}
		ctx, cancel := context.WithTimeout(context.Background(), edgetest.WaitTime)
		ws, resp, err := websocket.Dial(ctx, e.URL("ws", "/ws"), &websocket.DialOptions{HTTPHeader: h, HTTPClient: &http.Client{Transport: e.Transport()}})
		cancel()
		if ok != (err == nil) || !ok && resp.StatusCode != http.StatusForbidden {
			t.Errorf("origin %q: %v", origin, err)
		}
		if err == nil {
			ws.CloseNow()
		}
	}
	if resp, body := e.Get("/"); resp.StatusCode != 200 || body != "page /" {
		t.Error(resp.Status, body)
	}
	if resp, _ := e.Get("/ws"); resp.StatusCode != http.StatusUpgradeRequired {
		t.Error(resp.Status)
	}
	if resp, body := e.Get("/wsx"); resp.StatusCode != 200 || body != "page /wsx" {
		t.Error(resp.Status, body)
	}
	hurried := edgetest.New(t, cache.Config{}, func(c *wsedge.Config) { c.Limits.HandshakeTimeout = time.Second })
	for _, raw := range []string{
		"GET /ws HTTP/1.1\r\nHost: x\r\nA: " + strings.Repeat("a", 20000) + "\r\n\r\n",
		"GET /ws nonsense\r\n\r\n",
		"GET /ws HTTP/1.1\r\nHost: x\r\nContent-Length: 3\r\n\r\nabc",
		"GET /ws", // and nothing more
		"",
	} {
		conn, err := net.Dial("tcp", hurried.Addr)
		if err != nil {
			t.Fatal(err)
		}
		if hurried.TLS != nil {
			conn = tls.Client(conn, hurried.TLS) // its handshake begins with the first write, and has the same time limit
		}
		fmt.Fprint(conn, raw)
		_ = conn.SetReadDeadline(time.Now().Add(edgetest.WaitTime))
		buf := make([]byte, 4096)
		for err == nil {
			_, err = conn.Read(buf)
		}
		var ne net.Error
		if errors.As(err, &ne) && ne.Timeout() {
			t.Errorf("%.40q was kept waiting", raw)
		}
		conn.Close()
	}
}

// A client may send ops together with the handshake, and the handshake may be a later request on a
// connection of plain HTTP.
func TestOpsWithTheHandshake(t *testing.T) {
	e := edgetest.New(t, cache.Config{}, nil)
	const upgrade = "GET /ws HTTP/1.1\r\nHost: x\r\nUpgrade: websocket\r\nConnection: Upgrade\r\nSec-WebSocket-Version: 13\r\nSec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n\r\n"
	ops := ""
	for i := range 40 {
		ops += edgetest.Masked(1, fmt.Sprintf(`{"op":"ping","id":%d}`, i+1))
	}
	for _, before := range []string{"", "GET /nothing HTTP/1.1\r\nHost: x\r\n\r\n"} {
		conn := e.Connect()
		fmt.Fprint(conn, before+upgrade+ops)
		_ = conn.SetReadDeadline(time.Now().Add(edgetest.WaitTime))
		var got []byte
		buf := make([]byte, 4096)
		for !strings.Contains(string(got), `{"op":"pong","id":40}`) {
			n, err := conn.Read(buf)
			if got = append(got, buf[:n]...); err != nil {
				t.Fatalf("%v after %q", err, got)
			}
		}
		conn.Close()
	}
}

// Each wrong op gets an error that says what is wrong, and has no other effect. After too many of
// them, the session ends with code 4009.
func TestBadInput(t *testing.T) {
	e := edgetest.New(t, cache.Config{}, func(c *wsedge.Config) { c.Limits.Subscriptions, c.Limits.BadRequests = 2, 30 })
	e.Node.SetTopic("closed", bridge.TopicView{Partitions: 1, Publish: true})
	e.Node.SetTopic("quiet", bridge.TopicView{Partitions: 1, Exposed: true})
	c := e.Dial()
	code := func(want string, id uint64) {
		t.Helper()
		if m := c.Next(); m.Op != "error" || m.Code != want || m.ID != id || m.Message == "" {
			t.Errorf("%s, not %s", m.Raw, want)
		}
	}
	c.Send(`rubbish`)
	code("bad_request", 0)
	ctx := context.Background()
	_ = c.WS.Write(ctx, websocket.MessageBinary, []byte(`{"op":"ping"}`))
	code("bad_request", 0)
	c.Send("{\"op\":\"ping\",\"id\":1}\n{\"op\":\"x\",\"id\":2}\n{\"op\":\"ping\",\"id\":3}")
	c.Expect(`{"op":"pong","id":1}`)
	code("bad_request", 2)
	c.Expect(`{"op":"pong","id":3}`)
	for _, bad := range []struct{ op, code string }{
		{`"sub","subject":"/none/a"`, "bad_subject"}, {`"sub","subject":"/closed/a"`, "bad_subject"},
		{`"pub","subject":"/quiet/a"`, "bad_subject"}, {`"pub","subject":"/none/a"`, "bad_subject"},
		{`"unsub","subject":"/one/a"`, "not_subscribed"},
		{`"sub","subject":"/one/a","resume":[[1,1,1]]`, "bad_request"},
		{`"sub","subject":"/prices/*","resume":[[4,1,1]]`, "bad_request"},
		{`"sub","subject":"/prices/*","conflate_ms":-50`, "bad_request"},
	} {
		c.Send(`{"op":%s,"id":9}`, bad.op)
		code(bad.code, 9)
	}
	c.Send(`{"op":"sub","subject":"/one/a"}` + "\n" + `{"op":"sub","subject":"/one/b"}`)
	for range 4 {
		c.Next()
	}
	c.Send(`{"op":"sub","subject":"/one/a","id":4}`)
	code("already_subscribed", 4)
	c.Send(`{"op":"sub","subject":"/one/c","id":5}`)
	code("limit", 5)
	e.Node.Put("one", 0, []byte("a"), []byte("1"))
	if m := c.Next(); m.Op != "msg" {
		t.Error(m.Raw)
	}
	for range 40 {
		if c.WS.Write(ctx, websocket.MessageText, []byte(`{`)) != nil {
			break
		}
	}
	if status, bye := c.Closes(); status != 4009 || bye.Op != "bye" || bye.RetryMS < 1 {
		t.Errorf("%d after %s", status, bye.Raw)
	}

	c = e.Dial()
	_ = c.WS.Write(ctx, websocket.MessageText, []byte("{\"op\":\"\xff\"}"))
	if status, bye := c.Closes(); status != 1007 || bye.Op != "bye" {
		t.Errorf("%d after %s", status, bye.Raw)
	}
	for _, extra := range []int{1, 100, 3 << 20} {
		c = e.Dial()
		_ = c.WS.Write(ctx, websocket.MessageText, []byte(strings.Repeat(" ", 1<<20+extra)))
		if status, bye := c.Closes(); status != 1009 || bye.Op != "bye" {
			t.Errorf("%d over: %d after %s", extra, status, bye.Raw)
		}
	}
	c = e.Dial()
	c.Send("%s", `{"op":"ping"}`+strings.Repeat(" ", 1<<20-13))
	c.Expect(`{"op":"pong"}`)
}

// A sub with `history` first gets the newest records of its subject, merged from all partitions.
func TestHistory(t *testing.T) {
	e := edgetest.New(t, cache.Config{}, nil)
	put := func(p int32, key string, ts int64) {
		e.Node.PutRecord("prices", p, bridge.Record{Timestamp: ts, Key: []byte(key), Value: fmt.Append(nil, ts)})
	}
	// Timestamps go back within partition 1: its records stay in order, and are taken from its end.
	put(0, "a/1", 10)
	put(1, "a/2", 50)
	put(1, "a/3", 20)
	put(2, "b", 30)
	put(0, "a/1", 40)
	home := bridge.PartitionFor([]byte("k"), 4)
	put(home, "k", 60)
	put(home, "k", 61)
	for _, c := range []struct {
		sub  string
		want map[string]bool // any of
	}{
		{`"/prices/*","history":2`, map[string]bool{"60 61": true}},
		{`"/prices/a/*","history":2`, map[string]bool{"40 20": true, "20 40": true}},
		{`"/prices/a/*","history":3`, map[string]bool{"40 50 20": true, "50 20 40": true}},
		{`"/prices/k","history":1`, map[string]bool{"61": true}},
		{`"/prices/k","history":100`, map[string]bool{"60 61": true}},
		{`"/prices/k","history":-1`, map[string]bool{"60 61": true}},
		{`"/prices/k"`, map[string]bool{"": true}},
		{`"/prices/none","history":5`, map[string]bool{"": true}},
	} {
		cl := e.Dial()
		cl.Send(`{"op":"sub","subject":%s}`, c.sub)
		if m := cl.Next(); m.Op != "subbed" {
			t.Fatal(m.Raw)
		}
		var got []string
		for m := cl.Next(); m.Op != "live"; m = cl.Next() {
			got = append(got, string(m.Data))
		}
		if !c.want[strings.Join(got, " ")] {
			t.Errorf("%s: %v", c.sub, got)
		}
	}
}

// For every verdict on a resume: where delivery starts, and what `subbed` says.
func TestResumeVerdicts(t *testing.T) {
	e := edgetest.New(t, cache.Config{Budget: 16 << 10, SegmentBytes: 1 << 10}, nil)
	const n = 300
	for i := range n {
		e.Node.Put("one", 0, fmt.Appendf(nil, "k%d", i%3), edgetest.Value(i))
	}
	e.Node.Part(bridge.TopicPartition{Topic: "one"}).LogStart = 50
	base := e.Node.Store.Log("one", 0).Bounds().Base.Seqno
	if base < 60 {
		t.Fatal("the cache holds too much for this test")
	}
	for _, c := range []struct {
		resume, want string
		first        uint64 // the first record that comes, 0 for none
	}{
		{`[[0,1,300]]`, `"at":[[0,1,300]],"recovered":true}`, 0},
		{`[[0,1,290]]`, `"at":[[0,1,290]],"recovered":true}`, 291},
		{`[[0,1,60]]`, `"at":[[0,1,60]],"recovered":true}`, 61},
		{`[[0,1,0]]`, `"at":[[0,1,50]],"recovered":false,"gap":"evicted","lost":[{"partition":0,"from":[1,1],"to":[1,50]}]}`, 51},
		{`[[0,0,0]]`, `"at":[[0,1,50]],"recovered":false,"gap":"evicted","lost":[{"partition":0,"from":[1,1],"to":[1,50]}]}`, 51},
		{`[[0,1,301]]`, `"at":[[0,1,300]],"recovered":false,"gap":"unknown_epoch"}`, 0},
		{`[[0,9,1]],"history":2`, `"at":[[0,1,298]],"recovered":false,"gap":"unknown_epoch"}`, 299},
		{`[]`, fmt.Sprintf(`"at":[[0,1,%d]],"recovered":false,"gap":"unknown_epoch"}`, base), uint64(base) + 1},
	} {
		cl := e.Dial()
		cl.Send(`{"op":"sub","subject":"/one/*","resume":%s}`, c.resume)
		if m := cl.Next(); !strings.HasSuffix(m.Raw, c.want) {
			t.Errorf("%s: %s", c.resume, m.Raw)
		}
		next := c.first
		for m := cl.Next(); m.Op != "live"; m = cl.Next() {
			if m.Op != "msg" || m.Pos[2] != next {
				t.Fatalf("%s: %s, not %d", c.resume, m.Raw, next)
			}
			next++
		}
		if c.first > 0 && next != n+1 {
			t.Errorf("%s: live after %d", c.resume, next-1)
		}
		cl.WS.CloseNow()
	}

	// If Kafka is unavailable, a sub gets an error with a retry time. If it becomes unavailable
	// later, the session waits.
	cl := e.Dial()
	e.Node.Lock()
	e.Node.Down = true
	e.Node.Unlock()
	cl.Send(`{"op":"sub","id":1,"subject":"/one/*","resume":[[0,1,60]]}`)
	if m := cl.Next(); m.Code != "unavailable" || m.RetryMS < 1 {
		t.Error(m.Raw)
	}
	e.Node.Lock()
	e.Node.Down = false
	e.Node.FalseCacheHits = 1 // Resolve says that the cache has the records, but it has them no longer
	e.Node.Unlock()
	cl.Send(`{"op":"sub","id":1,"subject":"/one/*","resume":[[0,1,60]]}`)
	if m := cl.Next(); m.Recovered == nil || !*m.Recovered {
		t.Error(m.Raw)
	}
	for i := uint64(61); i <= n; i++ {
		if m := cl.Next(); m.Pos[2] != i {
			t.Fatalf("%s, not %d", m.Raw, i)
		}
	}
}

// Which partitions a vector holds.
func TestVectors(t *testing.T) {
	e := edgetest.New(t, cache.Config{}, nil)
	e.Node.SetTopic("scattered", bridge.TopicView{Partitions: 3, Exposed: true, Scattered: true})
	home := uint64(bridge.PartitionFor([]byte("k"), 4))
	other := (home + 1) % 4
	at := func(sub string) string {
		c := e.Dial()
		c.Send(`{"op":"sub","subject":%s}`, sub)
		m := c.Next()
		return fmt.Sprint(m.At)
	}
	for sub, want := range map[string]string{
		`"/prices/k"`: fmt.Sprintf("[[%d 0 0]]", home),
		`"/prices/*"`: "[[0 0 0] [1 0 0] [2 0 0] [3 0 0]]", `"/prices/k/*"`: "[[0 0 0] [1 0 0] [2 0 0] [3 0 0]]", `"/prices"`: "[[0 0 0] [1 0 0] [2 0 0] [3 0 0]]",
		`"/scattered/k"`: "[[0 0 0] [1 0 0] [2 0 0]]",
	} {
		if got := at(sub); got != want {
			t.Errorf("%s: %s, not %s", sub, got, want)
		}
	}
	if got := at(fmt.Sprintf(`"/prices/k","resume":[[%d,0,0]]`, other)); strings.Count(got, "[")-1 != 2 {
		t.Errorf("home and the one named: %s", got)
	}

	// A record of the key in an unexpected partition is delivered too, once, and the vector keeps
	// that partition.
	c := e.Dial()
	c.Send(`{"op":"sub","subject":"/prices/k"}`)
	c.Next()
	c.Next()
	for i, p := range []uint64{other, home, other, home} {
		e.Node.Put("prices", int32(p), []byte("k"), edgetest.Value(i))
		if m := c.Next(); m.Op != "msg" || m.Pos[0] != p || string(m.Data) != string(edgetest.Value(i)) {
			t.Fatalf("%d: %s", i, m.Raw)
		}
	}

	// A topic gains partitions: the subscribers of a pattern get the new ones from their first
	// record.
	c.Send(`{"op":"sub","subject":"/one/*"}`)
	c.Next()
	c.Next()
	e.Node.SetTopic("one", bridge.TopicView{Partitions: 3, Exposed: true})
	e.Node.Put("one", 2, []byte("new"), edgetest.Value(1))
	e.Server.TopicsChanged()
	e.Node.Put("one", 2, []byte("new"), edgetest.Value(2))
	for i := uint64(1); i <= 2; i++ {
		if m := c.Next(); m.Op != "msg" || m.Pos != [3]uint64{2, 1, i} {
			t.Fatal(m.Raw)
		}
	}
}

// Subscribers get gaps, get records from Kafka if the node's log is reset, and are unsubscribed if
// the topic is deleted.
func TestGapsResetAndTopicGone(t *testing.T) {
	e := edgetest.New(t, cache.Config{}, nil)
	c, k := e.Dial(), e.Dial()
	c.Send(`{"op":"sub","subject":"/one/*"}`)
	k.Send(`{"op":"sub","subject":"/one/k"}`)
	for _, cl := range []*edgetest.Client{c, k} {
		cl.Next()
		cl.Next()
	}
	log := e.Node.Store.Log("one", 0)
	tp := bridge.TopicPartition{Topic: "one"}
	e.Node.Put("one", 0, []byte("k"), edgetest.Value(1))
	log.AppendGap(cache.Gap{At: bridge.Position{Epoch: 2}, Reason: "truncated"})
	e.Node.Lock()
	e.Node.Part(tp).Head = bridge.Position{Epoch: 2}
	e.Node.Unlock()
	e.Node.Put("one", 0, []byte("k"), edgetest.Value(2))
	for cl, subject := range map[*edgetest.Client]string{c: "/one/*", k: "/one/k"} {
		if m := cl.Next(); m.Op != "msg" || m.Pos != [3]uint64{0, 1, 1} {
			t.Fatal(m.Raw)
		}
		cl.Expect(fmt.Sprintf(`{"op":"gap","subject":%q,"at":[[0,2,0]],"reason":"truncated"}`, subject))
		if m := cl.Next(); m.Op != "msg" || m.Pos != [3]uint64{0, 2, 1} {
			t.Fatal(m.Raw)
		}
	}

	// The node must start its cache again at a later position: the records in between come from
	// Kafka.
	e.Node.Lock()
	p := e.Node.Part(tp)
	for i := range 40 {
		p.Head.Seqno++
		p.Records = append(p.Records, bridge.ReplayedRecord{Record: bridge.Record{Offset: p.Next, Key: fmt.Appendf(nil, "%c", 'j'+i%2), Value: edgetest.Value(i)}, Pos: p.Head})
		p.Next++
	}
	head := p.Head
	e.Node.Unlock()
	log.Reset(head)
	e.Node.Put("one", 0, []byte("k"), edgetest.Value(3))
	for i := uint64(2); i <= 42; i++ {
		if m := c.Next(); m.Op != "msg" || m.Pos != [3]uint64{0, 2, i} {
			t.Fatalf("%s, not %d", m.Raw, i)
		}
	}
	for i := uint64(3); i <= 42; i += 2 {
		i := min(i, 42)
		if m := k.Next(); m.Op != "msg" || m.Pos != [3]uint64{0, 2, i} {
			t.Fatalf("%s, not %d", m.Raw, i)
		}
	}
	if m := k.Next(); m.Pos != [3]uint64{0, 2, 42} {
		t.Fatal(m.Raw)
	}

	e.Node.Lock()
	delete(e.Node.Topics, "one")
	e.Node.Unlock()
	e.Node.Store.Drop("one", 0)
	e.Server.TopicsChanged()
	c.Expect(`{"op":"unsubbed","subject":"/one/*","reason":"topic_gone"}`)
	k.Expect(`{"op":"unsubbed","subject":"/one/k","reason":"topic_gone"}`)
	c.Send(`{"op":"sub","subject":"/one/*"}`)
	if m := c.Next(); m.Code != "bad_subject" {
		t.Fatal(m.Raw)
	}
}

// The node fills its cache again with records that subscribers have got, as it does when it finds
// lost message ids in Kafka. The subscribers get only new records.
func TestCacheIsFilledAgain(t *testing.T) {
	e := edgetest.New(t, cache.Config{}, nil)
	clients := map[string]*edgetest.Client{"/one/*": e.Dial(), "/one/k": e.Dial()}
	for subject, c := range clients {
		c.Send(`{"op":"sub","subject":%q}`, subject)
		c.Next()
		c.Next()
	}
	wantNext := func(n int) {
		t.Helper()
		e.Node.Put("one", 0, []byte("k"), edgetest.Value(n))
		for subject, c := range clients {
			if m := c.Next(); m.Pos != [3]uint64{0, 1, uint64(n)} {
				t.Fatalf("%s: %s, not %d", subject, m.Raw, n)
			}
		}
	}
	wantNext(1)
	wantNext(2)
	log, tp := e.Node.Store.Log("one", 0), bridge.TopicPartition{Topic: "one"}
	for _, at := range []bridge.Position{log.Bounds().Head, {Epoch: 1}} {
		log.Reset(at)
	}
	for _, r := range e.Node.Part(tp).Records {
		log.Append(cache.Batch{Records: []cache.Record{{Key: r.Key, Pos: r.Pos}}, Encode: func(dst []byte, _ int, prev bridge.Position, hasPrev bool) []byte {
			return e.Node.Encoder.AppendMsg(dst, tp, r.Record, r.Pos, prev, hasPrev)
		}})
	}
	wantNext(3)
	wantNext(4)
}

// Publishes to one subject are written in the order in which they were sent. One that hangs does
// not delay other subjects or pings. Each outcome has its answer.
func TestPublish(t *testing.T) {
	e := edgetest.New(t, cache.Config{}, nil)
	hang := make(chan struct{})
	var mu sync.Mutex
	var order []string
	outcomes := map[string]error{
		"large": bridge.ErrTooLarge, "closed": fmt.Errorf("publish: %w", bridge.ErrNotExposed),
		"refused": &bridge.RejectedError{Err: errors.New("no")}, "refused large": &bridge.RejectedError{TooLarge: true, Err: errors.New("no")},
		"no right": &bridge.RejectedError{Forbidden: true, Err: errors.New("no")},
		"away":     &bridge.UnavailableError{RetryAfter: 123 * time.Millisecond, Err: errors.New("no")}, "bug": errors.New("no"),
	}
	e.Node.OnPublish = func(r bridge.PublishRequest) (bridge.PublishResult, error) {
		if string(r.Key) == "hang" {
			<-hang
		}
		if err := outcomes[string(r.Key)]; err != nil {
			return bridge.PublishResult{}, err
		}
		mu.Lock()
		defer mu.Unlock()
		order = append(order, string(r.Value))
		if r.Mid == "again" {
			return bridge.PublishResult{Partition: 3, Offset: 7, Duplicate: true}, nil
		}
		return bridge.PublishResult{Partition: 3, Offset: bridge.Offset(len(order)), Pos: bridge.Position{Epoch: 1, Seqno: 2}}, nil
	}
	c := e.Dial()
	c.Send(`{"op":"pub","id":1,"subject":"/prices/hang"}`)
	c.Send(`{"op":"ping"}`)
	c.Expect(`{"op":"pong"}`)
	ops := ""
	for i := range 50 {
		ops += fmt.Sprintf(`{"op":"pub","id":%d,"subject":"/prices/k","data":%d}`+"\n", i+10, i)
	}
	c.Send("%s", ops)
	for i := range 50 {
		if m := c.Next(); m.Op != "acked" || m.ID != uint64(i+10) || m.Offset != int64(i+1) || m.Pos != [3]uint64{3, 1, 2} {
			t.Fatal(m.Raw)
		}
	}
	mu.Lock()
	for i, v := range order {
		if v != fmt.Sprint(i) {
			t.Fatalf("%s came as number %d", v, i)
		}
	}
	mu.Unlock()
	c.Send(`{"op":"pub","id":2,"subject":"/prices/k","mid":"again"}`)
	c.Expect(`{"op":"acked","id":2,"partition":3,"offset":7,"duplicate":true}`)
	for key, code := range map[string]string{"large": "too_large", "closed": "bad_subject", "refused": "bad_request", "refused large": "too_large", "no right": "forbidden", "away": "unavailable", "bug": "unavailable"} {
		c.Send(`{"op":"pub","id":3,"subject":"/prices/%s"}`, key)
		if m := c.Next(); m.Op != "error" || m.ID != 3 || m.Code != code || (m.RetryMS > 0) != (code == "unavailable") || key == "away" && m.RetryMS != 123 {
			t.Errorf("%s: %s", key, m.Raw)
		}
	}
	close(hang)
	if m := c.Next(); m.Op != "acked" || m.ID != 1 {
		t.Error(m.Raw)
	}
}

// While a node fills its cache, a sub waits, or gets an error with a retry time.
func TestSubWaitsForTheCache(t *testing.T) {
	filled := make(chan struct{})
	for _, timeout := range []time.Duration{150 * time.Millisecond, edgetest.WaitTime} {
		e := edgetest.New(t, cache.Config{}, func(c *wsedge.Config) { c.ReadyTimeout = timeout })
		e.Node.Filling["one"] = filled
		c := e.Dial()
		c.Send(`{"op":"sub","id":1,"subject":"/one/*"}`)
		if timeout < edgetest.WaitTime {
			if m := c.Next(); m.Code != "unavailable" || m.RetryMS != 700 {
				t.Fatal(m.Raw)
			}
			continue
		}
		edgetest.Until(t, "the sub to wait", func() bool { e.Node.Lock(); defer e.Node.Unlock(); return e.Node.Waiting == 1 })
		close(filled)
		if m := c.Next(); m.Op != "subbed" {
			t.Fatal(m.Raw)
		}
	}
}

// A draining node sends a bye to each client, with different retry times and orders of the other
// nodes, and accepts no new connections.
func TestDrain(t *testing.T) {
	others := []string{"ws://a/ws", "ws://b/ws", "ws://c/ws", "ws://d/ws"}
	e := edgetest.New(t, cache.Config{}, func(c *wsedge.Config) { c.Nodes, c.CloseTimeout = others, edgetest.WaitTime })
	var clients []*edgetest.Client
	for range 20 {
		clients = append(clients, e.Dial())
	}
	drained := make(chan error, 1)
	go func() {
		ctx, cancel := context.WithTimeout(context.Background(), edgetest.WaitTime)
		defer cancel()
		drained <- e.Server.Drain(ctx)
	}()
	times, firsts := make(map[int64]bool), make(map[string]bool)
	for _, c := range clients {
		status, bye := c.Closes()
		if status != 1001 || bye.Op != "bye" || bye.Reason != "draining" || !slices.Equal(slices.Sorted(slices.Values(bye.Nodes)), others) {
			t.Fatalf("%d after %s", status, bye.Raw)
		}
		times[bye.RetryMS], firsts[bye.Nodes[0]] = true, true
	}
	if len(firsts) == 1 {
		t.Errorf("20 clients were all sent to %v", firsts)
	}
	if len(times) < 10 {
		t.Errorf("20 clients got only %d different retry times", len(times))
	}
	if err := <-drained; err != nil {
		t.Error(err)
	}
	if conn, err := net.Dial("tcp", e.Addr); err == nil {
		conn.Close()
		t.Error("a draining node accepts a connection")
	}
}

// A ping is answered before a long backlog of records has been sent.
func TestPingDuringBacklog(t *testing.T) {
	e := edgetest.New(t, cache.Config{Budget: 256 << 20}, func(c *wsedge.Config) { c.SendBuffer = 16 << 10 })
	big := []byte(`"` + strings.Repeat("x", 50_000) + `"`)
	for range 400 {
		e.Node.Put("one", 0, []byte("k"), big)
	}
	c := e.DialByHand(0)
	c.Op(`{"op":"sub","subject":"/one/*","history":-1}`)
	settled(t, e)
	c.Op(`{"op":"ping"}`)
	// Read nothing before the node has read the ping. Otherwise it might send the whole backlog
	// first.
	s := onlySession(e)
	edgetest.Until(t, "the ping to be read", func() bool { return s.Unsent().Answers > 0 })
	n := 0
	for m, err := c.Message(); m.Op != "pong"; m, err = c.Message() {
		if err != nil {
			t.Fatal(err)
		}
		n++
	}
	if n > 350 {
		t.Errorf("the answer came after %d of 400 records", n)
	}
}

// A session over a connection without a raw socket, such as a pipe, works as over TCP.
func TestPipe(t *testing.T) {
	e := edgetest.New(t, cache.Config{}, nil)
	ours, theirs := net.Pipe()
	served := make(chan error, 1)
	ln := door.NewQueue()
	go func() { served <- e.Server.Serve(ln) }()
	go ln.Put(theirs)
	ctx, cancel := context.WithTimeout(context.Background(), edgetest.WaitTime)
	defer cancel()
	ws, _, err := websocket.Dial(ctx, "ws://pipe/ws", &websocket.DialOptions{HTTPClient: &http.Client{Transport: &http.Transport{
		DialContext: func(context.Context, string, string) (net.Conn, error) { return ours, nil },
	}}})
	if err != nil {
		t.Fatal(err)
	}
	defer ws.CloseNow()
	c := &edgetest.Client{T: t, WS: ws}
	c.Next()
	c.Send(`{"op":"sub","subject":"/one/*"}`)
	c.Next()
	c.Next()
	for i := range 100 {
		e.Node.Put("one", 0, []byte("k"), edgetest.Value(i))
	}
	for i := range 100 {
		if m := c.Next(); m.Pos[2] != uint64(i+1) {
			t.Fatal(m.Raw)
		}
	}
	c.Send(`{"op":"ping"}`)
	c.Expect(`{"op":"pong"}`)
	e.Server.Close()
	if err := <-served; !errors.Is(err, wsedge.ErrServerClosed) {
		t.Error(err)
	}
}

// Retention removes records while a subscriber gets them from Kafka: it gets a gap at that
// position, and continues after it, from the cache as soon as possible.
func TestRetentionPassesAReplayBy(t *testing.T) {
	e := edgetest.New(t, cache.Config{}, nil)
	c := e.Dial()
	c.Send(`{"op":"sub","subject":"/one/*"}`)
	c.Next()
	c.Next()
	tp := bridge.TopicPartition{Topic: "one"}
	e.Node.Put("one", 0, []byte("k"), edgetest.Value(1))
	if m := c.Next(); m.Pos[2] != 1 {
		t.Fatal(m.Raw)
	}
	e.Node.Lock()
	p := e.Node.Part(tp)
	for i := range 40 {
		p.Head.Seqno++
		p.Records = append(p.Records, bridge.ReplayedRecord{Record: bridge.Record{Offset: p.Next, Key: []byte("k"), Value: edgetest.Value(i)}, Pos: p.Head})
		p.Next++
	}
	p.LogStart = 20
	head := p.Head
	e.Node.Unlock()
	e.Node.Store.Log("one", 0).Reset(head)
	c.Expect(`{"op":"gap","subject":"/one/*","at":[[0,1,20]],"reason":"evicted"}`)
	e.Node.Put("one", 0, []byte("k"), edgetest.Value(2))
	for i := uint64(21); i <= 42; i++ {
		if m := c.Next(); m.Pos[2] != i {
			t.Fatalf("%s, not %d", m.Raw, i)
		}
	}
}

// An unreadable record becomes a gap at its position, and records that waited for conflation are
// sent before it.
func TestReplayPastUnreadable(t *testing.T) {
	e := edgetest.New(t, cache.Config{Budget: 16 << 10, SegmentBytes: 1 << 10}, nil)
	for i := range 300 {
		e.Node.Put("one", 0, []byte("k"), edgetest.Value(i))
	}
	e.Node.Lock()
	e.Node.Part(bridge.TopicPartition{Topic: "one"}).Unreadable = 30
	e.Node.Unlock()
	for _, conflate := range []string{"", `,"conflate_ms":3600000`} {
		c := e.Dial()
		c.Send(`{"op":"sub","subject":"/one/k","resume":[[0,1,10]]%s}`, conflate)
		if m := c.Next(); m.Recovered == nil || !*m.Recovered {
			t.Fatal(m.Raw)
		}
		for last := uint64(10); last < 30; {
			m := c.Next()
			if m.Op != "msg" || m.Pos[2] <= last || conflate == "" && m.Pos[2] != last+1 {
				t.Fatalf("%s after %d", m.Raw, last)
			}
			last = m.Pos[2]
		}
		c.Expect(`{"op":"gap","subject":"/one/k","at":[[0,1,31]],"reason":"unreadable"}`)
		if m := c.Next(); m.Pos[2] <= 31 || conflate == "" && m.Pos[2] != 32 {
			t.Fatalf("%s after the gap", m.Raw)
		}
	}
}

// Retention removes records after a resume was answered and before they are read from Kafka. The
// client gets a gap for them, and everything after it.
func TestRetentionBetweenAnswerAndReplay(t *testing.T) {
	e := edgetest.New(t, cache.Config{Budget: 16 << 10, SegmentBytes: 1 << 10}, nil)
	for i := range 300 {
		e.Node.Put("one", 0, []byte("k"), edgetest.Value(i))
	}
	e.Node.OnReplay = func() { e.Node.Part(bridge.TopicPartition{Topic: "one"}).LogStart = 30 }
	c := e.Dial()
	c.Send(`{"op":"sub","subject":"/one/k","resume":[[0,1,10]]}`)
	if m := c.Next(); m.Recovered == nil || !*m.Recovered || m.At[0] != [3]uint64{0, 1, 10} {
		t.Fatal(m.Raw)
	}
	c.Expect(`{"op":"gap","subject":"/one/k","at":[[0,1,30]],"reason":"evicted"}`)
	for i := uint64(31); i <= 300; i++ {
		if m := c.Next(); m.Pos[2] != i {
			t.Fatalf("%s, not %d", m.Raw, i)
		}
	}
	c.Expect(`{"op":"live","subject":"/one/k","at":[[0,1,300]]}`)
}
