package phonetest

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tidewire/tidewire/internal/testutil/scenariotest"
)

// A scriptedNode does nothing by itself: the lines of a scenario play it.
type scriptedNode struct {
	*scenariotest.Node
	conn    *scenariotest.Conn // the one that the lines are about
	pages   chan pageRequest
	earlier chan earlierRequest
	asked   earlierRequest // This is the request of the last line `asked`.
	refusal atomic.Int64   // the status with which handshakes fail, or 0
}

// A pageRequest is a GET /state that waits for its line.
type pageRequest struct {
	after  string
	answer chan object
}

func newScriptedNode(t *testing.T) *scriptedNode {
	n := &scriptedNode{pages: make(chan pageRequest, 100), earlier: make(chan earlierRequest, 100)}
	intercept := func(w http.ResponseWriter, r *http.Request) bool {
		if status := n.refusal.Load(); status != 0 {
			w.WriteHeader(int(status))
			return true
		}
		if after := r.URL.Query().Get("after"); after != "" {
			n.servePage(t.Context(), w, after)
			return true
		}
		if r.URL.Path == "/history" {
			n.serveEarlier(t.Context(), w, r)
			return true
		}
		return false
	}
	n.Node = scenariotest.StartNode(t, scenariotest.NodeConfig{Intercept: intercept})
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

// send ignores a failure: the client may leave while the node speaks, and later lines say whether
// that was right.
func (n *scriptedNode) send(ctx context.Context, frame string) {
	n.conn.SpokeAt = time.Now()
	_ = n.conn.Send(ctx, frame)
}

// forbid accepts every token and refuses every sub, until it has refused want["subs"] of them. The
// last token must then be one of want["last_token"].
func (n *scriptedNode) forbid(ctx context.Context, want object) error {
	var token any
	for refused := 0.0; refused < want["subs"].(float64); {
		got, err := receive(n.conn.Ops)
		if err != nil {
			return err
		}
		switch op, _ := got.Op.(object); op["op"] {
		case "auth":
			token = op["token"]
			n.send(ctx, text(object{"op": "authed", "id": op["id"], "expires": nil}))
		case "sub":
			refused++
			n.send(ctx, text(object{"op": "error", "id": op["id"], "code": "forbidden", "message": "no"}))
		default:
			return fmt.Errorf("the client sent %s", text(got.Op))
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
