package wsedge_test

import (
	"bufio"
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/coder/websocket"

	"github.com/tidewire/tidewire/cache"
	"github.com/tidewire/tidewire/internal/testutil/race"
	"github.com/tidewire/tidewire/wsedge"
	"github.com/tidewire/tidewire/wsedge/internal/edgetest"
	"github.com/tidewire/tidewire/wsedge/protocol/centrifuge"
)

// listener is a client and the subjects to which it has subscribed.
type listener struct {
	*edgetest.Client
	subjects []string
}

// dialFrom connects with a User-Agent, which decides whether the node compresses.
func dialFrom(e *edgetest.Edge, agent, path, subprotocol string, compress websocket.CompressionMode) *edgetest.Client {
	e.T.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), edgetest.WaitTime)
	defer cancel()
	opts := websocket.DialOptions{HTTPClient: &http.Client{Transport: e.Transport()}, HTTPHeader: http.Header{"User-Agent": {agent}}, CompressionMode: compress}
	if subprotocol != "" {
		opts.Subprotocols = []string{subprotocol}
	}
	ws, _, err := websocket.Dial(ctx, e.URL("ws", path), &opts)
	if err != nil {
		e.T.Fatal(err)
	}
	ws.SetReadLimit(64 << 20)
	e.T.Cleanup(func() { ws.CloseNow() })
	return &edgetest.Client{T: e.T, WS: ws}
}

// nextFrame returns the next frame that is not a heartbeat.
func nextFrame(c *edgetest.Client) string {
	c.T.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), edgetest.WaitTime)
	defer cancel()
	for {
		_, b, err := c.WS.Read(ctx)
		if err != nil {
			c.T.Fatal(err)
		}
		if f := string(b); f != "\x00" && f != "{}" && !strings.HasPrefix(f, `{"op":"hb"`) {
			return f
		}
	}
}

const firefox = "Mozilla/5.0 (X11; Linux x86_64; rv:150.0) Gecko/20100101 Firefox/150.0"

// Clients whose compressed messages refer to earlier ones get the same as clients without
// compression: over each protocol, for all kinds of subjects, with and without TLS, through full
// sockets, and after the cache has lost the record that their window holds.
func TestChainedCompression(t *testing.T) {
	for _, secure := range []bool{false, true} {
		for _, words := range []string{"native", "json", "protobuf"} {
			t.Run(fmt.Sprintf("%s, TLS %v", words, secure), func(t *testing.T) {
				edgetest.OverTLS = secure
				defer func() { edgetest.OverTLS = false }()
				chained(t, words)
			})
		}
	}
}

func chained(t *testing.T, words string) {
	e := edgetest.New(t, cache.Config{Budget: 64 << 20}, func(c *wsedge.Config) {
		c.Compression, c.Centrifuge, c.SendBuffer = wsedge.CompressProven, true, 4<<10
	})
	var pairs [][2]listener
	for _, subjects := range [][]string{{"/one/k1"}, {"/one/*"}, {"/one/k1", "/one/k2"}, {"/one/k/*"}, {"/one/k1", "/one/*"}} {
		var pair [2]listener
		for i, mode := range []websocket.CompressionMode{websocket.CompressionContextTakeover, websocket.CompressionDisabled} {
			pair[i] = listener{listen(e, words, subjects, mode), subjects}
		}
		pairs = append(pairs, pair)
	}
	r := rand.New(rand.NewPCG(1, 2))
	for resets := range 3 {
		compareChained(e, r, pairs, resets > 0)
		for _, pair := range pairs {
			roundTrip(pair[0].Client, words)
			roundTrip(pair[1].Client, words)
		}
		e.Node.Evict("one", 0)
	}
	d := &e.Server.Parts().Delivery.Deflated
	if before, after := d.Before.Load(), d.After.Load(); after*3 > before {
		t.Errorf("%d bytes became %d", before, after)
	}
}

// roundTrip waits for a turn in which the socket is not full. A client whose socket is full when
// the cache is emptied would be disconnected as slow.
func roundTrip(c *edgetest.Client, words string) {
	c.T.Helper()
	if words == "native" {
		c.Send(`{"op":"ping"}`)
	} else {
		sdk := &edgetest.SDKClient{T: c.T, WS: c.WS, Binary: words == "protobuf"}
		sdk.Send(`"unsubscribe":{"channel":"/one/none"}`)
	}
	nextFrame(c)
}

// prevField may differ between two clients after a reset: a replay's records have none.
var prevField = regexp.MustCompile(`"prev":\[\d+,\d+\],`)

// compareChained writes records, and fails unless both clients of each pair get the same frames.
func compareChained(e *edgetest.Edge, r *rand.Rand, pairs [][2]listener, wasReset bool) {
	frame := func(l listener) string {
		if wasReset {
			return prevField.ReplaceAllString(nextFrame(l.Client), "")
		}
		return nextFrame(l.Client)
	}
	n := race.Less(2000, 600) // enough to fill the sockets
	if wasReset {
		n = race.Less(300, 60)
	}
	want := make([]int, len(pairs))
	for i := range n {
		k := []string{"k1", "k1", "k1", "k2", "k/3"}[r.IntN(5)]
		v := fmt.Sprintf(`{"n":%d,"symbol":%q,"exchange":"XNAS","currency":"USD","name":"Grüße 東京","bid":%d,"marketState":"REGULAR","more":%q}`, i, k, r.IntN(1e6), strings.Repeat("abcdef", r.IntN(60)))
		if i%3 == 0 {
			v = fmt.Sprintf(`{"n":%d}`, i)
		}
		e.Node.Put("one", 0, []byte(k), []byte(v))
		for j, pair := range pairs {
			for _, s := range pair[0].subjects {
				if s == "/one/*" || s == "/one/"+k || s == "/one/k/*" && k == "k/3" {
					want[j]++
				}
			}
		}
	}
	for j, pair := range pairs {
		got := make(map[string]int)
		for range want[j] {
			got[frame(pair[1])]++
			got[frame(pair[0])]--
		}
		maps.DeleteFunc(got, func(_ string, n int) bool { return n == 0 })
		if len(got) > 0 {
			e.T.Fatalf("%v: %d frames differ, such as %.300q", pair[0].subjects, len(got), slices.Collect(maps.Keys(got))[0])
		}
	}
}

// listen connects a client and subscribes it. The next frames are records of its subjects.
func listen(e *edgetest.Edge, words string, subjects []string, mode websocket.CompressionMode) *edgetest.Client {
	e.T.Helper()
	if words == "native" {
		c := dialFrom(e, firefox, "/ws", "", mode)
		c.Next()
		for _, s := range subjects {
			for c.Send(`{"op":"sub","subject":%q}`, s); c.Next().Op != "live"; {
			}
		}
		return c
	}
	subprotocol := ""
	if words == "protobuf" {
		subprotocol = centrifuge.Subprotocol
	}
	c := dialFrom(e, firefox, "/connection/websocket", subprotocol, mode)
	sdk := &edgetest.SDKClient{T: e.T, WS: c.WS, Binary: words == "protobuf"}
	sdk.Call(`"connect":{}`)
	for _, s := range subjects {
		sdk.Subscribe(s, nil)
	}
	return c
}

// A client that is not known to read compressed messages gets plain ones, or with
// TIDEWIRE_COMPRESSION=on only those that refer to no earlier message.
func TestWhoGetsCompression(t *testing.T) {
	const (
		safari = "Mozilla/5.0 (Macintosh; Intel Mac OS X 10_15_7) AppleWebKit/605.1.15 (KHTML, like Gecko) Version/15.2 Safari/605.1.15"
		iphone = "Mozilla/5.0 (iPhone; CPU iPhone OS 18_5 like Mac OS X) AppleWebKit/605.1.15 (KHTML, like Gecko) CriOS/138.0.7204.53 Mobile/15E148 Safari/604.1"
		app    = "Shop/7 CFNetwork/1410.0.3 Darwin/22.6.0"
		chrome = "Mozilla/5.0 (Windows NT 10.0; Win64; x64) AppleWebKit/537.36 (KHTML, like Gecko) Chrome/156.0.0.0 Safari/537.36"
		both   = "permessage-deflate; client_no_context_takeover"
		alone  = "permessage-deflate; client_no_context_takeover; server_no_context_takeover"
	)
	for _, c := range []struct{ agent, offer, proven, all string }{
		{chrome, "permessage-deflate; client_max_window_bits", both, both},
		{firefox, "permessage-deflate", both, both},
		{"okhttp/4.12.0", "permessage-deflate", both, both},
		{"Python/3.14 websockets/17.4", "permessage-deflate; client_max_window_bits", both, both},
		{"Python/3.14 websockets/17.4", "permessage-deflate; server_no_context_takeover", alone, alone},
		{"app", "permessage-deflate; server_max_window_bits=15", "permessage-deflate; server_max_window_bits=15", "permessage-deflate; server_max_window_bits=15"},
		{chrome, `permessage-deflate; server_max_window_bits=9; server_no_context_takeover, permessage-deflate; server_max_window_bits="15"`, both + "; server_max_window_bits=15", both + "; server_max_window_bits=15"},
		{"app", "permessage-deflate; client_no_context_takeover", both, both},
		{"app", "permessage-deflate; unknown", "", ""},
		{"Shop/7", "permessage-deflate; client_max_window_bits; server_max_window_bits=15", "", "permessage-deflate; server_no_context_takeover; server_max_window_bits=15"}, // Starscream
		{"orders-service/1", "deflate-frame,permessage-deflate;client_max_window_bits", "permessage-deflate", "permessage-deflate"},                                          // Netty
		{"", "permessage-deflate;client_max_window_bits", "", "permessage-deflate"},
		{"node", "permessage-deflate; client_max_window_bits", "", both},
		{"", "permessage-deflate; client_max_window_bits", "", both},
		{"", "permessage-deflate; server_max_window_bits=10", "", ""},
		{safari, "permessage-deflate", "", alone},
		{iphone, "permessage-deflate", "", alone},
		{app, "permessage-deflate", "", alone},
		{safari, "x-webkit-deflate-frame", "", ""},
		{chrome, "", "", ""},
	} {
		for setting, want := range map[wsedge.Compression]string{wsedge.CompressNone: "", wsedge.CompressProven: c.proven, wsedge.CompressAll: c.all} {
			e := edgetest.New(t, cache.Config{}, func(c *wsedge.Config) { c.Compression = setting })
			conn := e.Connect()
			defer conn.Close()
			fmt.Fprintf(conn, "GET /ws HTTP/1.1\r\nHost: x\r\nUpgrade: websocket\r\nConnection: Upgrade\r\nSec-WebSocket-Version: 13\r\nSec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\nUser-Agent: %s\r\nSec-WebSocket-Extensions: %s\r\n\r\n", c.agent, c.offer)
			resp, err := http.ReadResponse(bufio.NewReader(conn), nil)
			if err != nil {
				t.Fatal(err)
			}
			if got := resp.Header.Get(wsedge.Extensions); resp.StatusCode != http.StatusSwitchingProtocols || got != want {
				t.Errorf("setting %d: %q offers %q and gets %q, want %q", setting, c.agent, c.offer, got, want)
			}
		}
	}
}

// A client gets the records of one topic compressed, and those of another, which is never
// compressed, as they are. The compressed ones do not refer to the others.
func TestUncompressedTopics(t *testing.T) {
	e := edgetest.New(t, cache.Config{}, func(c *wsedge.Config) {
		c.Compression, c.Uncompressed = wsedge.CompressProven, func(topic string) bool { return topic == "one" }
	})
	c := listen(e, "native", []string{"/one/*", "/prices/*"}, websocket.CompressionContextTakeover)
	d, compressed := &e.Server.Parts().Delivery.Deflated, int64(0)
	for i := range 20 {
		value := fmt.Sprintf(`{"secret":%q}`, strings.Repeat("swordfish ", 50+i))
		e.Node.Put("one", 0, []byte("k"), []byte(value))
		if m := c.Next(); string(m.Data) != value || d.Frames.Load() != compressed {
			t.Fatalf("%d compressions, and %s", d.Frames.Load()-compressed, m.Raw)
		}
		e.Node.Put("prices", 0, []byte("k"), []byte(value))
		if m := c.Next(); string(m.Data) != value {
			t.Fatal(m.Raw)
		}
		if compressed++; d.Frames.Load() != compressed {
			t.Fatalf("%d compressions", d.Frames.Load())
		}
	}
}

// A client that was disconnected for long gets the records that it missed from Kafka. They are
// compressed too.
func TestReplaysAreCompressed(t *testing.T) {
	e := edgetest.New(t, cache.Config{Budget: 64 << 10, SegmentBytes: 16 << 10}, func(c *wsedge.Config) { c.Compression = wsedge.CompressProven })
	const n = 1000
	for i := range n {
		e.Node.Put("one", 0, []byte("k"), fmt.Appendf(nil, `{"n":%d,"symbol":"k","exchange":"XNAS","currency":"USD","name":"Grüße 東京","marketState":"REGULAR"}`, i))
	}
	var got [2]string
	for i, mode := range []websocket.CompressionMode{websocket.CompressionContextTakeover, websocket.CompressionDisabled} {
		c := dialFrom(e, firefox, "/ws", "", mode)
		c.Next()
		c.Send(`{"op":"sub","subject":"/one/k","resume":[[0,1,1]]}`)
		for m := c.Next(); m.Op != "live"; m = c.Next() {
			got[i] += fmt.Sprintf("%v %s\n", m.Pos, m.Data)
		}
	}
	if got[0] != got[1] || strings.Count(got[0], "\n") != n {
		t.Errorf("%d lines, %d without compression", strings.Count(got[0], "\n"), strings.Count(got[1], "\n"))
	}
	if d := &e.Server.Parts().Delivery.Deflated; d.After.Load()*3 > d.Before.Load() || d.Frames.Load() < n/2 {
		t.Errorf("%d frames: %d bytes became %d", d.Frames.Load(), d.Before.Load(), d.After.Load())
	}
}
