package main

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/coder/websocket"
	"github.com/coder/websocket/wsjson"

	tidewire "github.com/tidewire/tidewire/clients/go"
)

// warnAlways is a node that accepts each op with the same warning, and has a record for each subject.
func warnAlways(w http.ResponseWriter, r *http.Request) {
	ws, err := websocket.Accept(w, r, &websocket.AcceptOptions{Subprotocols: []string{tidewire.Subprotocol}})
	if err != nil {
		return
	}
	defer ws.CloseNow()
	send := func(format string, args ...any) {
		_ = ws.Write(r.Context(), websocket.MessageText, fmt.Appendf(nil, format, args...)) // The next read fails too.
	}
	send(`{"op":"welcome","version":1,"node":"n1","now":1}`)
	var op struct {
		Op, Subject string
		ID          int
	}
	answers := map[string]string{"pub": "acked", "sub": "subbed", "unsub": "unsubbed"}
	for wsjson.Read(r.Context(), ws, &op) == nil {
		send(`{"op":%q,"id":%d,"at":[[0,1,0]],"state":true,"warnings":["Write it otherwise."]}`, answers[op.Op], op.ID)
		if op.Op == "sub" {
			send(`{"op":"msg","subject":%q,"pos":[0,1,1],"ts":1,"data":1}`, op.Subject)
			send(`{"op":"live","subject":%q}`, op.Subject)
		}
	}
}

func TestWarningsGoToStandardErrorOnce(t *testing.T) {
	node := httptest.NewServer(http.HandlerFunc(warnAlways))
	defer node.Close()
	for _, command := range []string{"sub -n 1 /a/1", "pub /a/1 -", "request -replies /replies/anna /a/1 1"} {
		r := startCmd(t, map[string]string{"TIDECTL_NODES": node.URL}, strings.NewReader("1\n2\n"), strings.Fields(command)...)
		r.wait(t, exitOK)
		if r.err.String() != "tidectl: warning: Write it otherwise.\n" || strings.Contains(r.out.String(), "otherwise") {
			t.Errorf("%s\nout: %s\nerr: %s", command, r.out.String(), r.err.String())
		}
	}
}
