package tidewire_test

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"sync"
	"testing"

	"github.com/coder/websocket"
	"github.com/coder/websocket/wsjson"
	tidewire "github.com/tidewire/tidewire/clients/go"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
)

const modelReplies = "/replies/anna"

// modelNode is the cluster of the model: it requires a token, and has a quota of subscriptions. Its backend answers
// the requests with the text "quick".
type modelNode struct {
	url string

	mu       sync.Mutex
	quota    int
	retryMS  int // Without it, a refusal is that of a session's limit.
	sessions map[*modelSession]bool
	written  map[string]bool // The keys are message ids.
	replies  []string        // These are their subjects, in the order of one partition.
}

type modelSession struct {
	cut      context.CancelFunc
	out      chan string
	subjects map[string]bool
	held     string
}

type modelOp struct {
	Op, Subject, Text, Mid string
	ID                     int
}

func newModelNode(t *testing.T) *modelNode {
	l, err := simnet.Of(t).Process("n1").Listen("tcp", ":8080")
	if err != nil {
		t.Fatal(err)
	}
	n := &modelNode{url: "ws://" + l.Addr().String() + "/ws", quota: 1000, sessions: map[*modelSession]bool{}, written: map[string]bool{}}
	server := &http.Server{Handler: n}
	go server.Serve(l)
	t.Cleanup(func() {
		server.Close()
		n.locked(n.cut)
	})
	return n
}

func (n *modelNode) locked(f func()) {
	n.mu.Lock()
	defer n.mu.Unlock()
	f()
}

func (n *modelNode) cut() {
	for s := range n.sessions {
		s.cut()
	}
}

func (n *modelNode) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	ws, err := websocket.Accept(w, r, &websocket.AcceptOptions{Subprotocols: []string{tidewire.Subprotocol}})
	if err != nil {
		return
	}
	defer ws.CloseNow()
	ctx, cut := context.WithCancel(context.Background())
	defer cut()
	s := &modelSession{cut: cut, out: make(chan string, 1000), subjects: map[string]bool{}}
	defer close(s.out)
	n.locked(func() { n.sessions[s] = true })
	defer n.locked(func() { delete(n.sessions, s) })
	go func() {
		for frame := range s.out {
			_ = ws.Write(ctx, websocket.MessageText, []byte(frame)) // The next read fails too.
		}
	}()
	s.say(`{"op":"welcome","version":1,"node":"n1","heartbeat_ms":600000,"auth":"required","now":1}`)
	for {
		var op modelOp
		if wsjson.Read(ctx, ws, &op) != nil {
			return
		}
		n.locked(func() { n.answer(s, op) })
	}
}

func (s *modelSession) say(format string, args ...any) { s.out <- fmt.Sprintf(format, args...) }

func (n *modelNode) answer(s *modelSession, op modelOp) {
	used := 0
	for other := range n.sessions {
		used += len(other.subjects)
	}
	switch {
	case op.Op == "auth":
		s.say(`{"op":"authed","id":%d,"user":"anna"}`, op.ID)
	case op.Op == "hold":
		s.held = op.Text
		s.say(`{"op":"held","id":%d,"subject":"%s/1"}`, op.ID, op.Subject)
	case op.Op == "pub":
		n.written[op.Mid] = true
		s.say(`{"op":"acked","id":%d}`, op.ID)
		if op.Text == "quick" {
			n.reply(op.Mid)
		}
	case op.Op == "unsub":
		delete(s.subjects, op.Subject)
		s.say(`{"op":"unsubbed","id":%d,"reason":"asked"}`, op.ID)
	case used >= n.quota:
		s.say(`{"op":"error","id":%d,"code":"limit","retry_ms":%d}`, op.ID, n.retryMS)
	default:
		s.subjects[op.Subject] = true
		s.say(`{"op":"subbed","id":%d,"at":[[0,0,0]],"state":true}`, op.ID)
		n.sendReply(s, op.Subject)
		s.say(`{"op":"live","subject":%q}`, op.Subject)
	}
}

func (n *modelNode) reply(mid string) {
	subject := modelReplies + "/" + mid
	n.replies = append(n.replies, subject)
	for s := range n.sessions {
		if s.subjects[subject] || s.subjects[modelReplies+"/*"] {
			n.sendReply(s, subject)
		}
	}
}

func (n *modelNode) sendReply(s *modelSession, subject string) {
	i := slices.Index(n.replies, subject)
	if i >= 0 {
		s.say(`{"op":"msg","subject":%q,"pos":[0,1,%d],"ts":1,"text":"done"}`, subject, i+1)
	}
}
