package centrifuge_test

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"sort"
	"strings"
	"testing"
	"time"

	"github.com/coder/websocket"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/cache"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/wsedge"
	"github.com/tidewire/tidewire/wsedge/auth"
	"github.com/tidewire/tidewire/wsedge/internal/edgetest"
)

// closes reads until the connection ends and returns the close code and reason.
func closes(c *edgetest.SDKClient) string {
	c.T.Helper()
	for {
		if _, err := c.Read(); err != nil {
			var closed websocket.CloseError
			if ce, ok := err.(websocket.CloseError); ok {
				closed = ce
			} else if websocket.CloseStatus(err) >= 0 {
				closed = websocket.CloseError{Code: websocket.CloseStatus(err), Reason: err.Error()[strings.LastIndex(err.Error(), "reason = ")+len("reason = "):]}
			}
			if closed.Code == 0 {
				return err.Error()
			}
			return fmt.Sprint(int(closed.Code), " ", strings.Trim(closed.Reason, `"`))
		}
	}
}

// Missing records are reported once, as recovered:false, whether or not a record of the key came
// right before them.
func TestSDKLearnsOfALoss(t *testing.T) {
	for _, near := range []bool{false, true} {
		for _, reconnects := range []bool{false, true} {
			e := edgetest.New(t, cache.Config{}, edgetest.ForSDKs)
			f := &sdkFollower{e: e, c: e.Connected(false), channel: "/one/k"}
			f.subscribe(nil)
			e.Node.Put("one", 0, []byte("k"), edgetest.Value(0))
			f.until(1)
			if !near {
				e.Node.Put("one", 0, []byte("other"), edgetest.Value(-1))
			}
			e.Node.Lock()
			p := e.Node.Part(bridge.TopicPartition{Topic: "one"})
			p.Head = bridge.Position{Epoch: p.Head.Epoch + 1}
			e.Node.Unlock()
			e.Node.Store.Log("one", 0).AppendGap(cache.Gap{At: bridge.Position{Epoch: 2}, Reason: "truncated"})
			if reconnects {
				f.cut(false)
			}
			e.Node.Put("one", 0, []byte("k"), edgetest.Value(1))
			e.Node.Put("one", 0, []byte("k"), edgetest.Value(2))
			f.until(3)
			if f.lost != 1 || f.moves != 1 || fmt.Sprint(f.got) != `[{"n":0} {"n":1} {"n":2}]` {
				t.Errorf("near %v, reconnects %v: %d times not recovered, %d moves, got %v", near, reconnects, f.lost, f.moves, f.got)
			}
		}
	}
}

// Some SDKs do not subscribe again on the same connection. When they have to, the node closes their
// connection, and they continue on a new one.
func TestSDKRejoins(t *testing.T) {
	e := edgetest.New(t, cache.Config{}, edgetest.ForSDKs)
	e.Node.SetTopic("scattered", bridge.TopicView{Partitions: 3, Exposed: true, Scattered: true})
	now := time.Now().UnixMilli()
	put := func(partition, i int32) {
		now++
		e.Node.PutRecord("scattered", partition%3, bridge.Record{Timestamp: now, Key: []byte("k"), Value: edgetest.Value(int(i))})
	}
	var place string
	for i := range int32(12) {
		c := e.Connected(false)
		epoch := c.Call(`"subscribe":{"channel":"/scattered/k"` + place + `}`).Subscribe.Epoch
		put(i, i)
		r, err := c.Read()
		if err != nil {
			t.Fatalf("%d: %v", i, err)
		}
		if r.Push.GetPub() == nil || string(r.Push.Pub.Data) != string(edgetest.Value(int(i))) {
			t.Fatalf("%d: %v", i, r)
		}
		place = fmt.Sprintf(`,"recover":true,"epoch":%q,"offset":%d`, epoch, r.Push.Pub.Offset)
		put(i+1, i+1)
		if got := closes(c); got != "3010 moved" {
			t.Fatalf("closed with %s", got)
		}
		c = e.Connected(false)
		r = c.Call(`"subscribe":{"channel":"/scattered/k"` + place + `}`)
		epoch = r.Subscribe.Epoch
		if r = c.Next(); r.Push.GetPub() == nil || string(r.Push.Pub.Data) != string(edgetest.Value(int(i+1))) || !strings.HasPrefix(epoch, fmt.Sprint((i+1)%3, ".")) {
			t.Fatalf("%d: %v", i, r)
		}
		place = fmt.Sprintf(`,"recover":true,"epoch":%q,"offset":%d`, epoch, r.Push.Pub.Offset)
		c.WS.CloseNow()
	}
}

// An SDK resumes a pattern over several partitions. If it has got no record yet, it gets all
// records since. Otherwise it gets the newest record of each key.
func TestSDKPattern(t *testing.T) {
	for name, cfg := range map[string]cache.Config{"cached": {}, "from Kafka": {Budget: 4 << 10, SegmentBytes: 1 << 10}} {
		t.Run(name, func(t *testing.T) {
			e := edgetest.New(t, cfg, edgetest.ForSDKs)
			put := func(i int) { e.Node.Put("prices", int32(i%4), fmt.Appendf(nil, "k%d", i%8), edgetest.Value(i)) }
			c := e.Connected(true)
			at, _ := c.Subscribe("/prices/*", nil)
			c.WS.CloseNow()
			for i := range 100 {
				put(i)
			}
			c = e.Connected(true)
			next, recovered := c.Subscribe("/prices/*", &at)
			got := make(map[string]bool)
			for range 100 {
				got[string(c.Next().Push.GetPub().GetData())] = true
			}
			if !recovered || len(got) != 100 {
				t.Errorf("recovered %v, %d records of 100", recovered, len(got))
			}
			next.Offset = 7 // whatever it is
			c.WS.CloseNow()
			for i := range 200 {
				put(1000 + i)
			}
			c = e.Connected(true)
			if _, recovered = c.Subscribe("/prices/*", &next); recovered {
				t.Error("recovered")
			}
			newest := make(map[string]string)
			n := 0
			for done := 0; done < 8; n++ {
				pub := c.Next().Push.GetPub()
				newest[pub.Tags["tidewire-subject"]] = string(pub.Data)
				done = 0
				for i := 1192; i < 1200; i++ {
					if newest[fmt.Sprintf("/prices/k%d", i%8)] == string(edgetest.Value(i)) {
						done++
					}
				}
			}
			if name == "cached" && n != 8 {
				t.Errorf("%d records for the newest of 8 keys", n)
			}
			put(2000) // and from there on all of them
			put(2008)
			if a, b := c.Next(), c.Next(); string(a.Push.Pub.Data) != string(edgetest.Value(2000)) || string(b.Push.Pub.Data) != string(edgetest.Value(2008)) {
				t.Errorf("%v, %v", a, b)
			}
		})
	}
}

// What an SDK is told when its token is missing, wrong, renewed, revoked or expired.
func TestSDKTokens(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		revoked := ""
		e, a := edgetest.NewWithAuth(t, cache.Config{}, func(c *wsedge.Config) {
			c.Centrifuge, c.Heartbeat = true, 10*time.Second
			c.Revoked = func(id *auth.Identity) bool { return id.TokenID == revoked }
		})
		a.Give(t, "short", "alice", 100*time.Second, "/one/*", "/prices/*")
		a.Give(t, "long", "alice", time.Hour, "/one/*")
		a.Give(t, "over", "alice", -time.Second, "/one/*")

		c := e.DialSDK(false, nil)
		if r := c.Call(`"subscribe":{"channel":"/one/k"}`); r.Error.GetCode() != 101 {
			t.Errorf("without a token: %v", r)
		}
		if r := c.Call(`"connect":{}`); r.Error.GetCode() != 101 {
			t.Errorf("without a token: %v", r)
		}
		if r := c.Call(`"connect":{"token":"over"}`); r.Error.GetCode() != 109 {
			t.Errorf("with an old token: %v", r)
		}
		if r := c.Call(`"connect":{"token":"forged"}`); r.Error.GetCode() != 101 {
			t.Errorf("with a forged token: %v", r)
		}
		if got := closes(c); got != "3500 unauthenticated" {
			t.Errorf("after a forged token: %s", got)
		}

		c, quiet := e.DialSDK(false, nil), e.DialSDK(true, http.Header{"Authorization": {"Bearer short"}})
		r := c.Call(`"connect":{"token":"short"}`)
		if !r.Connect.GetExpires() || r.Connect.Ttl < 75 || r.Connect.Ttl > 80 {
			t.Errorf("of 100 s the last fifth is for renewing: %v", r)
		}
		if r := quiet.Call(`"connect":{}`); !r.Connect.GetExpires() || r.Connect.Ttl < 75 {
			t.Errorf("with a token in the handshake: %v", r)
		}
		c.Subscribe("/one/k", nil)
		c.Subscribe("/prices/k", nil)
		if r := c.Call(`"subscribe":{"channel":"/closed/k","flag":1}`); r.Error.GetCode() != 103 {
			t.Errorf("without a right: %v", r)
		}
		if r := c.Call(`"refresh":{"token":"forged"}`); r.Error.GetCode() != 100 || !r.Error.Temporary {
			t.Errorf("a refresh that is refused for good would end the connection: %v", r)
		}
		if r := c.Call(`"refresh":{"token":"long"}`); !r.Refresh.GetExpires() || r.Refresh.Ttl < 3000 {
			t.Errorf("refresh: %v", r)
		}
		if r := c.Next(); r.Push.GetUnsubscribe().GetCode() != 2000 || r.Push.Channel != "/prices/k" {
			t.Errorf("the new token lacks this right: %v", r)
		}
		e.Node.Put("one", 0, []byte("k"), edgetest.Value(1))
		if r := c.Next(); r.Push.GetPub() == nil {
			t.Errorf("the other subscription: %v", r)
		}
		c.Call(`"sub_refresh":{"channel":"/one/k"}`) // its answer comes after the whole record
		revoked = "long"
		e.Server.EndSessions(func(id *auth.Identity) bool { return id.TokenID == "long" })
		if got := closes(c); got != "3005 revoked" {
			t.Errorf("revoked: %s", got)
		}
		if r := e.DialSDK(false, nil).Call(`"connect":{"token":"long"}`); r.Error.GetCode() != 109 {
			t.Errorf("with a revoked token: %v", r)
		}
		if got := closes(quiet); got != "3005 expired" {
			t.Errorf("not renewed: %s", got)
		}
	})
}

// The close code decides whether an SDK reconnects.
func TestSDKCloseCodes(t *testing.T) {
	e := edgetest.New(t, cache.Config{}, func(c *wsedge.Config) { c.Centrifuge, c.Limits.BadRequests, c.MaxFrameBytes = true, 3, 4096 })
	for want, frame := range map[string]string{"3501 unreadable": `{"id":1`, "1009 frame_too_big": strings.Repeat(" ", 5000)} {
		c := e.Connected(false)
		_ = c.WS.Write(context.Background(), websocket.MessageText, []byte(frame))
		if got := closes(c); got != want {
			t.Errorf("%.10s: %s, want %s", frame, got, want)
		}
	}
	c := e.Connected(true)
	_ = c.WS.Write(context.Background(), websocket.MessageText, []byte(`{}`))
	if got := closes(c); got != "3501 unreadable" {
		t.Errorf("text where Protobuf was agreed on: %s", got)
	}
	c = e.Connected(false)
	for range 6 {
		c.Send(`"subscribe":{"channel":"nothing"}`)
	}
	if got := closes(c); got != "3013 too_many_errors" {
		t.Errorf("too many errors: %s", got)
	}
	c = e.Connected(false)
	go func() { _ = e.Server.Drain(context.Background()) }()
	if got := closes(c); got != "3001 draining" {
		t.Errorf("draining: %s", got)
	}
}

// SDKs disconnect after some time without a ping, even if they get records. So a busy client gets
// pings too.
func TestSDKPings(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		e := edgetest.New(t, cache.Config{}, func(c *wsedge.Config) { c.Centrifuge, c.Heartbeat = true, 10*time.Second })
		busy := e.Connected(false)
		busy.Subscribe("/one/k", nil)
		stop := make(chan struct{})
		go func() {
			for i := 0; ; i++ {
				select {
				case <-stop:
					return
				case <-time.After(300 * time.Millisecond):
					e.Node.Put("one", 0, []byte("k"), edgetest.Value(i))
				}
			}
		}()
		defer close(stop)
		for range 10 {
			for last := time.Now(); busy.Next().Push != nil; {
				if since := time.Since(last); since > 12*time.Second {
					t.Fatalf("no ping for %v", since)
				}
			}
		}
		quiet := e.Connected(true)
		for range 5 {
			if r := quiet.Next(); r.Id != 0 || r.Push != nil {
				t.Errorf("%v", r)
			}
		}
	})
}

// Publishes and their answers, and the other commands that an app may send.
func TestSDKPublishAndAsk(t *testing.T) {
	for name, binary := range bothEncodings {
		t.Run(name, func(t *testing.T) {
			e := edgetest.New(t, cache.Config{}, edgetest.ForSDKs)
			c := e.Connected(binary)
			if r := c.Call(`"publish":{"channel":"/one/k","data":{"a": 1}}`); r.Publish == nil {
				t.Error(r)
			}
			if r := c.Call(`"rpc":{"method":"publish","data":{"subject":"/one/k","text":"x","mid":"m"}}`); string(r.Rpc.GetData()) != `{"op":"acked","partition":0,"offset":1,"pos":[0,1,2]}` {
				t.Error(r)
			}
			if r := c.Call(`"publish":{"channel":"/none/k","data":1}`); r.Error.GetCode() != 102 {
				t.Error(r)
			}
			if r := c.Call(`"rpc":{"method":"partitions","data":{"subject":"/prices/*"}}`); string(r.Rpc.GetData()) != `{"partitions":4}` {
				t.Error(r)
			}
			if r := c.Call(`"unsubscribe":{"channel":"/one/k"}`); r.Unsubscribe == nil {
				t.Errorf("not subscribed: %v", r)
			}
			// A second subscribe replaces the first.
			c.Subscribe("/one/k", nil)
			r := c.Call(`"subscribe":{"channel":"/one/k","flag":1,"data":{"history":1}}`)
			if r.Subscribe == nil {
				t.Fatal(r)
			}
			if r := c.Next(); r.Push.GetPub().GetOffset() != 2 {
				t.Errorf("with history: %v", r)
			}
			if r := c.Call(`"sub_refresh":{"channel":"/one/k","token":"x"}`); r.SubRefresh == nil {
				t.Error(r)
			}
			if n := e.Server.Stats().Subscriptions; n != 1 {
				t.Errorf("%d subscriptions", n)
			}
		})
	}
}

// Some SDKs connect first and then ask the app for a token, which may take long: the backend
// starts, or the user has to log in. A client that has sent no wrong token can reconnect with a
// valid one.
func TestSDKWhoseTokenTakesLong(t *testing.T) {
	for name, first := range map[string]string{"no token yet": "", "another instead of an old one": `"connect":{"token":"over"}`} {
		t.Run(name, func(t *testing.T) {
			e, a := edgetest.NewWithAuth(t, cache.Config{}, func(c *wsedge.Config) { c.Centrifuge, c.Limits.HandshakeTimeout = true, 200*time.Millisecond })
			a.Give(t, "over", "alice", -time.Hour, "/one/*")
			a.Give(t, "good", "alice", time.Hour, "/one/*")
			c := e.DialSDK(true, nil)
			if first != "" {
				if r := c.Call(first); r.Error.GetCode() != 109 {
					t.Fatalf("%s: %v", first, r)
				}
			}
			if got := closes(c); got != "3005 unauthenticated" { // SDKs reconnect after codes below 3500
				t.Errorf("closed with %s", got)
			}
			if r := e.DialSDK(true, nil).Call(`"connect":{"token":"good"}`); r.Connect == nil {
				t.Error(r)
			}
		})
	}
}

// An SDK reads a history page by page, in reverse, or only its position, and can subscribe from
// there.
func TestSDKHistory(t *testing.T) {
	e := edgetest.New(t, cache.Config{}, edgetest.ForSDKs)
	for i := range 10 {
		e.Node.Put("one", 0, []byte("other"), edgetest.Value(-1))
		e.Node.Put("one", 0, []byte("k"), edgetest.Value(i))
		e.Node.PutRecord("prices", int32(i%4), bridge.Record{Timestamp: int64(i), Key: []byte("k"), Value: edgetest.Value(i)})
	}
	c := e.Connected(false)
	ask := func(channel, more string) (edgetest.SDKPlace, string, []uint64) {
		t.Helper()
		r := c.Call(fmt.Sprintf(`"history":{"channel":%q%s}`, channel, more))
		if r.History == nil {
			t.Fatalf("%s%s: %v", channel, more, r)
		}
		var values []string
		var offsets []uint64
		for _, pub := range r.History.Publications {
			values = append(values, strings.Trim(string(pub.Data), `{"n:}`))
			offsets = append(offsets, pub.Offset)
		}
		return edgetest.SDKPlace{Epoch: r.History.Epoch, Offset: r.History.Offset}, strings.Join(values, " "), offsets
	}
	end, got, _ := ask("/one/k", ``)
	if got != "" || end.Offset != 20 {
		t.Errorf("the position alone: %v %s", end, got)
	}
	at, got, offsets := ask("/one/k", `,"limit":3`)
	all := got
	for len(offsets) > 0 {
		at, got, offsets = ask("/one/k", fmt.Sprintf(`,"limit":3,"since":{"epoch":%q,"offset":%d}`, at.Epoch, offsets[len(offsets)-1]))
		all += " " + got
	}
	if strings.TrimSpace(all) != "0 1 2 3 4 5 6 7 8 9" {
		t.Errorf("page after page: %s", all)
	}
	if _, got, _ = ask("/one/k", `,"limit":4,"reverse":true`); got != "9 8 7 6" {
		t.Errorf("back to front: %s", got)
	}
	at, got, _ = ask("/prices/*", `,"limit":-1`)
	if n := strings.Fields(got); len(n) != 10 || !sort.StringsAreSorted(n) || at.Offset != 0 {
		t.Errorf("of a pattern: %s %v", got, at)
	}
	// A client can subscribe from such a position.
	e.Node.Put("one", 0, []byte("k"), edgetest.Value(10))
	if _, recovered := c.Subscribe("/one/k", &end); !recovered {
		t.Error("not recovered")
	}
	if r := c.Next(); string(r.Push.GetPub().GetData()) != string(edgetest.Value(10)) {
		t.Error(r)
	}
	if r := c.Call(`"history":{"channel":"/one/k","since":{"epoch":"0.7.7","offset":0}}`); r.Error.GetCode() != 112 {
		t.Error(r)
	}
}

// A topic has grown, and a key has records in several partitions. Their history has only one page:
// a request for the next one is refused, and the app can read each partition page by page. Before,
// the next page was empty, which an app takes for the end.
func TestSDKHistoryOfAKeyInSeveralPartitions(t *testing.T) {
	e := edgetest.New(t, cache.Config{}, edgetest.ForSDKs)
	e.Node.SetTopic("scattered", bridge.TopicView{Partitions: 3, Exposed: true, Scattered: true})
	for i := range 12 {
		e.Node.PutRecord("scattered", int32(i%3), bridge.Record{Timestamp: int64(i), Key: []byte("k"), Value: edgetest.Value(i)})
	}
	c := e.Connected(false)
	pages := func(channel string) (records int, code uint32) {
		since := ""
		for {
			r := c.Call(fmt.Sprintf(`"history":{"channel":%q,"limit":3%s}`, channel, since))
			pubs := r.History.GetPublications()
			if records += len(pubs); len(pubs) == 0 {
				return records, r.Error.GetCode()
			}
			since = fmt.Sprintf(`,"since":{"epoch":%q,"offset":%d}`, r.History.Epoch, pubs[len(pubs)-1].Offset)
		}
	}
	if n, code := pages("/scattered/k"); n != 3 || code != 112 {
		t.Errorf("of all partitions: %d records, then %d", n, code)
	}
	for p := range 3 {
		if n, code := pages(fmt.Sprintf("%d:/scattered/k", p)); n != 4 || code != 0 {
			t.Errorf("of partition %d: %d records, then %d", p, n, code)
		}
	}
	// The position of a subscription works, because its offset is that of a record after its epoch.
	r := c.Call(`"subscribe":{"channel":"/scattered/k"}`)
	epoch := r.Subscribe.GetEpoch()
	first := 0
	fmt.Sscanf(epoch, "%d.", &first)
	e.Node.Put("scattered", int32(first), []byte("k"), edgetest.Value(12))
	offset := c.Next().Push.GetPub().GetOffset()
	e.Node.Put("scattered", int32(first), []byte("k"), edgetest.Value(13))
	r = e.Connected(false).Call(fmt.Sprintf(`"history":{"channel":"/scattered/k","limit":3,"since":{"epoch":%q,"offset":%d}}`, epoch, offset))
	if pubs := r.History.GetPublications(); len(pubs) != 1 || string(pubs[0].Data) != string(edgetest.Value(13)) {
		t.Errorf("after the position of a subscription: %v", r)
	}
}

// An app's getState returns the state of a channel from its backend, with the position at which
// that was read. The position is the vector of a history over HTTP, written as an SDK's epoch. The
// SDK must then get all records since, or an error.
func TestSDKStateFromABackend(t *testing.T) {
	e := edgetest.New(t, cache.Config{}, edgetest.ForSDKs)
	for channel, partition := range map[string]int32{"/one/k": 0, "/prices/k": bridge.PartitionFor([]byte("k"), 4), "3:/prices/*": 3, "/prices/*": 2} {
		topic, _, _ := strings.Cut(channel[strings.Index(channel, "/")+1:], "/")
		e.Node.Put(topic, partition, []byte("k"), edgetest.Value(1))
		resp, _ := e.Request("GET", "/history?subject="+channel[strings.Index(channel, "/"):], nil)
		var vector [][3]uint64
		if err := json.Unmarshal([]byte(resp.Header.Get("Tidewire-Vector")), &vector); err != nil {
			t.Fatal(err)
		}
		var epoch []string
		for _, p := range vector {
			epoch = append(epoch, fmt.Sprintf("%d.%d.%d", p[0], p[1], p[2]))
		}
		e.Node.Put(topic, partition, []byte("k"), edgetest.Value(2))
		c := e.Connected(true)
		r := c.Call(fmt.Sprintf(`"subscribe":{"channel":%q,"recover":true,"epoch":%q,"flag":3}`, channel, strings.Join(epoch, ",")))
		if !r.Subscribe.GetRecovered() {
			t.Fatalf("%s from %v: %v", channel, epoch, r)
		}
		if r := c.Next(); string(r.Push.GetPub().GetData()) != string(edgetest.Value(2)) {
			t.Errorf("%s from %v: %v", channel, epoch, r)
		}
	}
}

// A client without rights learns nothing, not even the number of partitions. To ask about one
// partition of a subject, it needs the right to the whole subject.
func TestSDKRights(t *testing.T) {
	e, a := edgetest.NewWithAuth(t, cache.Config{}, edgetest.ForSDKs)
	a.Give(t, "t", "alice", time.Hour, "/one/k")
	c := e.DialSDK(false, nil)
	c.Call(`"connect":{"token":"t"}`)
	for _, command := range []string{
		`"subscribe":{"channel":"0:/one/*"}`, `"history":{"channel":"/one/other","limit":1}`, `"rpc":{"method":"partitions","data":{"subject":"/one/*"}}`,
		`"publish":{"channel":"/one/k","data":1}`, `"rpc":{"method":"publish","data":{"subject":"/one/k"}}`,
	} {
		if r := c.Call(command); r.Error.GetCode() != 103 {
			t.Errorf("%s: %v", command, r)
		}
	}
}

// An SDK sends all its subscribes at once, and closes the connection if one is not answered within
// 5 s. So those that must wait share one time limit, and one that need not wait is not refused
// because of them.
func TestSDKIsAnsweredInTime(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		e := edgetest.New(t, cache.Config{}, edgetest.ForSDKs)
		e.Node.Filling["one"] = make(chan struct{})
		c := e.Connected(false)
		began := time.Now()
		c.Send(`"subscribe":{"channel":"/one/a"}`, `"subscribe":{"channel":"/one/b"}`, `"subscribe":{"channel":"/prices/k"}`)
		for _, code := range []uint32{100, 100, 0} {
			if r := c.Next(); r.Error.GetCode() != code || r.Error.GetTemporary() != (code != 0) || time.Since(began) >= 5*time.Second {
				t.Errorf("after %v: %v", time.Since(began), r)
			}
		}
	})
}

// Without Config.Centrifuge, the path of SDKs does not exist.
func TestSDKsTurnedOff(t *testing.T) {
	e := edgetest.New(t, cache.Config{}, nil)
	if resp, _ := e.Get("/connection/websocket"); resp.StatusCode != http.StatusNotFound {
		t.Error(resp.Status)
	}
}

// A client of a pattern over several partitions can express its position only until the first
// record. So before a node stops, the client must subscribe again.
func TestSDKPatternOutlivesADrain(t *testing.T) {
	e := edgetest.New(t, cache.Config{}, edgetest.ForSDKs)
	c := e.Connected(false)
	at, _ := c.Subscribe("/prices/*", nil)
	for i := range 10 {
		e.Node.Put("prices", int32(i%4), []byte("k"), edgetest.Value(i))
		at.Offset = c.Next().Push.GetPub().GetOffset()
	}
	go func() { _ = e.Server.Drain(context.Background()) }()
	if r := c.Next(); r.Push.GetUnsubscribe().GetCode() != 2500 {
		t.Fatal(r)
	}
	at, recovered := c.Subscribe("/prices/*", &at)
	e.Node.Put("prices", 2, []byte("k"), edgetest.Value(10))
	if r, err := c.Read(); !recovered || err == nil {
		t.Errorf("recovered %v, then came %v", recovered, r)
	}
	next := edgetest.New(t, cache.Config{}, func(c *wsedge.Config) {
		c.Centrifuge, c.Backend, c.Cache, c.Encoder = true, e.Node, e.Node.Store, e.Node.Encoder
	})
	c = next.Connected(true)
	if _, recovered = c.Subscribe("/prices/*", &at); !recovered {
		t.Error("not recovered on another node")
	}
	if r := c.Next(); string(r.Push.GetPub().GetData()) != string(edgetest.Value(10)) {
		t.Error(r)
	}
}

// A topic is created again with fewer partitions than the client's position has. An error for a bad
// request would end its subscription for good.
func TestSDKOutlivesASmallerTopic(t *testing.T) {
	e := edgetest.New(t, cache.Config{}, edgetest.ForSDKs)
	e.Node.Put("prices", 0, []byte("k"), edgetest.Value(1))
	c := e.Connected(false)
	for _, place := range []edgetest.SDKPlace{{Epoch: "7.1.5", Offset: 9}, {Epoch: "0.1.0,7.1.5"}} {
		if _, recovered := c.Subscribe("/prices/*", &place); recovered {
			t.Errorf("recovered from %v", place)
		}
		if r := c.Next(); string(r.Push.GetPub().GetData()) != string(edgetest.Value(1)) {
			t.Errorf("from %v: %v", place, r)
		}
	}
}
