package phonetest

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/coder/websocket"

	"github.com/tidewire/tidewire/internal/testutil/scenariotest"
)

// A scriptedNode does nothing by itself: the lines of a scenario play it.
type scriptedNode struct {
	url      string
	accepted chan *scriptedConn
	conn     *scriptedConn // the one that the lines are about
	pages    chan pageRequest
	refusal  atomic.Int64 // the status with which handshakes fail, or 0
}

// A pageRequest is a GET /state that waits for its line.
type pageRequest struct {
	after  string
	answer chan object
}

type scriptedConn struct {
	ws       *websocket.Conn
	accepted time.Time
	spoke    time.Time // when the node last sent something
	ops      chan heard
	closed   chan time.Time
}

type heard struct {
	op any
	at time.Time
}

func newScriptedNode(t *testing.T) *scriptedNode {
	n := &scriptedNode{accepted: make(chan *scriptedConn, 100), pages: make(chan pageRequest, 100)}
	var handlers sync.WaitGroup
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		handlers.Add(1)
		defer handlers.Done()
		if status := n.refusal.Load(); status != 0 {
			w.WriteHeader(int(status))
			return
		}
		if after := r.URL.Query().Get("after"); after != "" {
			n.servePage(t.Context(), w, after)
			return
		}
		ws, err := websocket.Accept(w, r, &websocket.AcceptOptions{Subprotocols: []string{"tidewire.v1.json"}})
		if err != nil {
			return
		}
		defer ws.CloseNow()
		c := &scriptedConn{ws: ws, accepted: time.Now(), ops: make(chan heard, 100), closed: make(chan time.Time, 1)}
		select {
		case n.accepted <- c:
			c.read(t.Context())
		case <-t.Context().Done():
		}
	}))
	t.Cleanup(func() {
		server.Close()
		handlers.Wait()
	})
	n.url = "ws://" + server.Listener.Addr().String() + "/ws"
	return n
}

func (n *scriptedNode) servePage(ctx context.Context, w http.ResponseWriter, after string) {
	request := pageRequest{after, make(chan object, 1)}
	select {
	case n.pages <- request:
	case <-ctx.Done():
	}
	select {
	case page := <-request.answer:
		if next, ok := page["next"].(string); ok {
			w.Header().Set("Tidewire-Next", next)
		}
		w.Header().Set("Tidewire-Vector", text(page["at"]))
		_, _ = fmt.Fprint(w, text(page["records"])) // later lines say whether it has arrived
	case <-ctx.Done():
	}
}

// givePage waits until the client asks for a page, and answers.
func (n *scriptedNode) givePage(page object) error {
	request, err := receive(n.pages)
	if err != nil {
		return err
	}
	if request.after != page["after"] {
		return fmt.Errorf("the client asks for the page after %s", request.after)
	}
	request.answer <- page
	return nil
}

func (c *scriptedConn) read(ctx context.Context) {
	defer func() { c.closed <- time.Now() }()
	for {
		_, frame, err := c.ws.Read(ctx)
		if err != nil {
			return
		}
		for line := range strings.Lines(string(frame)) {
			var op any = line // what is not JSON fits no line of a scenario
			_ = json.Unmarshal([]byte(line), &op)
			select {
			case c.ops <- heard{op, time.Now()}:
			case <-ctx.Done():
				return
			}
		}
	}
}

// send ignores a failure: the client may leave while the node speaks, and later lines say whether
// that was right.
func (c *scriptedConn) send(ctx context.Context, frame string) {
	c.spoke = time.Now()
	_ = c.ws.Write(ctx, websocket.MessageText, []byte(frame))
}

// forbid accepts every token and refuses every sub, until it has refused want["subs"] of them. The
// last token must then be one of want["last_token"].
func (c *scriptedConn) forbid(ctx context.Context, want object) error {
	var token any
	for refused := 0.0; refused < want["subs"].(float64); {
		got, err := receive(c.ops)
		if err != nil {
			return err
		}
		switch op, _ := got.op.(object); op["op"] {
		case "auth":
			token = op["token"]
			c.send(ctx, text(object{"op": "authed", "id": op["id"], "expires": nil}))
		case "sub":
			refused++
			c.send(ctx, text(object{"op": "error", "id": op["id"], "code": "forbidden", "message": "no"}))
		default:
			return fmt.Errorf("the client sent %s", text(got.op))
		}
	}
	if !slices.Contains(want["last_token"].([]any), token) {
		return fmt.Errorf("the last token was %v", token)
	}
	return nil
}

// variables are the placeholders of a scenario that have a value.
type variables map[string]any

// match returns why a value does not match a pattern, or nil. The value may have more fields.
func (vars variables) match(pattern, value any) error {
	return scenariotest.Matcher{Vars: vars, MissingIsNull: true}.Match(pattern, value)
}

// matchOp is match for an op, which may have no more fields.
func (vars variables) matchOp(pattern object, op any) error {
	return scenariotest.Matcher{Vars: vars, MissingIsNull: true}.MatchOp(pattern, op)
}

// fill replaces the placeholders in a node's frame.
func (vars variables) fill(template any) any {
	switch v := template.(type) {
	case string:
		if offset, ok := strings.CutPrefix(v, "$now"); ok {
			ms, _ := strconv.Atoi(offset) // none is 0
			return time.Now().UnixMilli() + int64(ms)
		}
		if size, ok := strings.CutPrefix(v, "$pad:"); ok {
			n, _ := strconv.Atoi(size)
			return strings.Repeat("x", n)
		}
		if depth, ok := strings.CutPrefix(v, "$deep:"); ok {
			n, _ := strconv.Atoi(depth)
			return json.RawMessage(strings.Repeat("[", n) + strings.Repeat("]", n))
		}
		if value, ok := vars[v]; ok {
			return value
		}
	case []any:
		for i := range v {
			v[i] = vars.fill(v[i])
		}
	case object:
		for field := range v {
			v[field] = vars.fill(v[field])
		}
	}
	return template
}
