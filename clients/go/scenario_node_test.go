package tidewire_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/coder/websocket"
	"github.com/tidewire/tidewire/internal/testutil/scenariotest"
)

// scriptedNode sends what a scenario tells it to, and notes what it receives.
type scriptedNode struct {
	*scenariotest.Node
	name    string
	pages   chan pageRequest
	earlier chan earlierRequest
	asked   earlierRequest     // This is the request of the last line `asked`.
	conn    *scenariotest.Conn // the one that the scenario refers to
}

func newScriptedNode(t *testing.T, name string) *scriptedNode {
	n := &scriptedNode{name: name, pages: make(chan pageRequest, 100), earlier: make(chan earlierRequest, 100)}
	intercept := func(w http.ResponseWriter, r *http.Request) bool {
		switch r.URL.Path {
		case "/state":
			n.servePage(w, r)
		case "/history":
			n.serveEarlier(w, r)
		default:
			return false
		}
		return true
	}
	n.Node = scenariotest.StartNode(t, scenariotest.NodeConfig{Name: name, Intercept: intercept, AnswersPings: true})
	return n
}

func (n *scriptedNode) send(frame string) error {
	ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
	defer cancel()
	return n.conn.Send(ctx, frame)
}

// node executes a line for a node.
func (r *scenario) node(n *scriptedNode, what, rest string, also []string) error {
	notBefore := func(at, since time.Time) error { return nil }
	if m := afterMS.FindStringSubmatch(rest); m != nil {
		rest = m[1]
		ms, _ := strconv.Atoi(m[2])
		notBefore = func(at, since time.Time) error {
			if d := at.Sub(since); d < time.Duration(ms-2)*time.Millisecond {
				return fmt.Errorf("came after %s", d)
			}
			return nil
		}
	}
	never := errors.New("nothing came within 20 seconds")
	timeout := time.After(20 * time.Second)
	switch what {
	case "accept":
		select {
		case n.conn = <-n.Accepted:
			return notBefore(n.conn.AcceptedAt, r.step)
		case <-timeout:
			return never
		}
	case "ping":
		ctx, cancel := context.WithTimeout(r.ctx, 20*time.Second)
		defer cancel()
		return n.conn.WS.Ping(ctx) // It waits for a pong with the same payload.
	case "page":
		select {
		case asked := <-n.pages:
			return r.answerPage(asked, rest)
		case <-timeout:
			return never
		}
	case "asked", "answers":
		return r.earlierLine(n, what, rest)
	case "welcome":
		w := map[string]any{"op": "welcome", "version": 1, "node": n.name, "session": n.name + "-session", "heartbeat_ms": 25000, "max_frame_bytes": 1 << 20, "auth": "none",
			"now": time.Now().UnixMilli()}
		more := map[string]any{}
		if rest != "" {
			if err := json.Unmarshal([]byte(rest), &more); err != nil {
				return err
			}
		}
		maps.Copy(w, more)
		b, err := json.Marshal(w)
		if err != nil {
			return err
		}
		return n.send(string(b))
	case "<":
		if strings.HasPrefix(rest, "{") {
			var template any
			if err := json.Unmarshal([]byte(rest), &template); err != nil {
				return err
			}
			filled, err := fill(template, r.vars, func(name string) string { return r.nodes[name].URL })
			if err != nil {
				return err
			}
			b, err := json.Marshal(filled)
			if err != nil {
				return err
			}
			rest = string(b)
		}
		n.conn.SpokeAt = time.Now()
		err := n.send(rest)
		if err != nil {
			select { // the client may close the connection while the node sends
			case at := <-n.conn.Closed:
				n.conn.Closed <- at
				return nil
			case <-timeout:
			}
		}
		return err
	case ">", ">~":
		patterns := append([]string{rest}, also...)
		for len(patterns) > 0 {
			var got scenariotest.Received
			select {
			case got = <-n.conn.Ops:
			case <-timeout:
				return never
			}
			if err := notBefore(got.At, n.conn.SpokeAt); err != nil {
				return err
			}
			var wrongs []error
			for i, p := range patterns {
				vars := maps.Clone(r.vars)
				whole := r.vars
				r.vars = vars
				err := r.match(p, got.Op, true)
				if err == nil {
					patterns = append(patterns[:i:i], patterns[i+1:]...)
					wrongs = nil
					break
				}
				r.vars = whole
				wrongs = append(wrongs, err)
			}
			if wrongs != nil {
				return fmt.Errorf("the client sent %v: %w", got.Op, errors.Join(wrongs...))
			}
		}
		return nil
	case "cut", "close":
		select { // everything that the client sends needs a line, or wrong ops would go unnoticed
		case got := <-n.conn.Ops:
			return fmt.Errorf("the client had sent more: %v", got.Op)
		default:
		}
		if what == "cut" {
			return n.conn.WS.CloseNow()
		}
		code, reason, _ := strings.Cut(rest, " ")
		status, err := strconv.Atoi(code)
		if err != nil {
			return err
		}
		n.conn.WS.Close(websocket.StatusCode(status), reason) // fails if the client does not answer with a close frame
		return nil
	case "closed":
		select {
		case at := <-n.conn.Closed:
			return notBefore(at, n.conn.SpokeAt)
		case <-timeout:
			return never
		}
	}
	return fmt.Errorf("unknown: node %s", what)
}
