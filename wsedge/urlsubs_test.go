package wsedge_test

import (
	"testing"

	"github.com/tidewire/tidewire/cache"
	"github.com/tidewire/tidewire/wsedge"
	"github.com/tidewire/tidewire/wsedge/internal/edgetest"
)

// nextOp reads a message for each of these ops, and returns the last.
func nextOp(c *edgetest.Client, ops ...string) (m edgetest.Message) {
	c.T.Helper()
	for _, op := range ops {
		m = c.Next()
		if m.Op != op {
			c.T.Fatalf("got %s, want %s", m.Raw, op)
		}
	}
	return m
}

func TestURLSubscribes(t *testing.T) {
	e := edgetest.New(t, cache.Config{}, nil)
	for i := range 3 {
		e.Node.Put("one", 0, []byte("k"), edgetest.Value(i))
	}
	c := e.DialTo("/ws?subject=/none/*&subject=/one/*&history=5&filter=n=1", nil)
	wantAdvice(t, "unknown topic", []string{nextOp(c, "welcome", "error").Message}, `"/none/*"`)
	m := nextOp(c, "subbed", "msg")
	if string(m.Data) != `{"n":1}` {
		t.Error(m.Raw)
	}
	nextOp(c, "live")

	// A program for an earlier release may name its subject in the URL and in a sub.
	c.Send(`{"op":"sub","subject":"/one/*"}`)
	nextOp(c, "subbed", "live")
	e.Node.Put("one", 0, []byte("k"), edgetest.Value(7))
	nextOp(c, "msg")
	c.Send(`{"op":"sub","subject":"/one/*"}`)
	nextOp(c, "error")
}

func TestURLMistakesKeepTheSession(t *testing.T) {
	e := edgetest.New(t, cache.Config{}, nil)
	for query, want := range map[string]string{"subject=one": "slash", "subject=/one/%": "%25", "subject=/one/*&state=1": "true or false"} {
		c := e.DialTo("/ws?"+query, nil)
		wantAdvice(t, query, []string{nextOp(c, "welcome", "error").Message}, want)
		c.Send(`{"op":"ping"}`)
		nextOp(c, "pong")
	}
	for query, want := range map[string]string{"topic=one": `write "subject"`, "history=5": "add subject=", "token=x": "Authorization", "tenant=7": ""} {
		wantAdvice(t, query, nextOp(e.DialTo("/ws?"+query, nil), "welcome").Warnings, want)
	}
}

func TestURLWaitsForTheToken(t *testing.T) {
	for _, anonymous := range [][]string{nil, {"/prices/*"}} {
		e, tokens := edgetest.NewWithAuth(t, cache.Config{}, func(c *wsedge.Config) { c.Anonymous = edgetest.RightsOf(t, anonymous...) })
		tokens.Give(t, "t", "anna", 0, "/one/anna")
		c := e.DialTo("/ws?subject=/one/ben&subject=/one/anna", nil)
		nextOp(c, "welcome")
		if anonymous != nil {
			nextOp(c, "error", "error")
		}
		c.Send(`{"op":"auth","token":"t"}`)
		refusal := nextOp(c, "authed", "error")
		nextOp(c, "subbed", "live")
		c.Send(`{"op":"auth","token":"t"}`)
		nextOp(c, "authed")
		e.Node.Put("one", 0, []byte("ben"), edgetest.Value(1))
		e.Node.Put("one", 0, []byte("anna"), edgetest.Value(2))
		m := nextOp(c, "msg")
		if refusal.Code != "forbidden" || m.Subject != "/one/anna" {
			t.Error(refusal.Raw, m.Raw)
		}
	}
}
