package wsedge_test

import (
	"strings"
	"testing"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/cache"
	"github.com/tidewire/tidewire/internal/fields"
	"github.com/tidewire/tidewire/wsedge"
	"github.com/tidewire/tidewire/wsedge/internal/edgetest"
)

// A publish that follows a renewal is written under the user whom the client expects.
func TestSessionKeepsItsUser(t *testing.T) {
	e, a := edgetest.NewWithAuth(t, cache.Config{}, nil)
	for token, user := range map[string]string{"a1": "anna", "a2": "anna", "b": `b"en`, "nobody": ""} {
		a.Give(t, token, user, 0, "pub:/one/*")
	}
	authors := make(chan string, 1)
	e.Node.OnPublish = func(r bridge.PublishRequest) (bridge.PublishResult, error) {
		authors <- r.User
		return bridge.PublishResult{}, nil
	}
	if m := e.DialRaw(nil).Next(); strings.Contains(string(m.Raw), `"user"`) {
		t.Errorf("without a token: %s", m.Raw)
	}
	c := e.DialRaw(edgetest.Bearer("a1"))
	if m := c.Next(); !strings.Contains(string(m.Raw), `"user":"anna"`) {
		t.Errorf("with a token: %s", m.Raw)
	}
	for _, step := range []struct{ fields, answer, author string }{
		{`"token":"b","user":"anna"`, `"code":"other_user"`, "anna"},
		{`"token":"nobody","user":"anna"`, `"code":"other_user"`, "anna"},
		{`"token":"b","user":7`, `"code":"bad_request"`, "anna"},
		{`"token":"a2","user":"anna"`, `"user":"anna"`, "anna"},
		{`"token":"b"`, `"user":"b\"en"`, `b"en`},
		{`"token":"nobody"`, `"user":""`, ""},
	} {
		c.Send(`{"op":"auth","id":1,%s}`+"\n"+`{"op":"pub","subject":"/one/a","data":1}`, step.fields)
		if m := c.Next(); m.ID != 1 || !strings.Contains(string(m.Raw), step.answer) {
			t.Fatalf("%s was answered %s", step.fields, m.Raw)
		}
		if m := c.Next(); m.Op != "acked" {
			t.Fatalf("after %s: %s", step.fields, m.Raw)
		}
		if author := <-authors; author != step.author {
			t.Errorf("after %s the author is %q", step.fields, author)
		}
	}
}

func TestEditOfACutRecordIsRefused(t *testing.T) {
	list, err := fields.ParseList("id")
	if err != nil {
		t.Fatal(err)
	}
	e := edgetest.New(t, cache.Config{}, func(c *wsedge.Config) {
		c.Encoder = c.Encoder.Only(fields.NewProjections(map[string]*fields.List{"one": list}, nil, nil))
	})
	c := e.Dial()
	for op, want := range map[string]string{
		`"subject":"/one/a","edit":true`:    `"bad_request","message":"this edit would erase`,
		`"subject":"/one/a","edit":"yes"`:   "edit must be true or false",
		`"subject":"/one/a"`:                "acked",
		`"subject":"/prices/a","edit":true`: "acked",
	} {
		c.Send(`{"op":"pub","data":{"id":1},%s}`, op)
		if m := c.Next(); !strings.Contains(string(m.Raw), want) {
			t.Errorf("%s was answered %s", op, m.Raw)
		}
	}
	if n := e.Node.Store.Log("one", 0).Bounds().Head.Seqno; n != 1 {
		t.Errorf("%d records were written, want only the one that is no edit", n)
	}
}

func TestWelcomeAndAuthedNameTheUserClaim(t *testing.T) {
	e, a := edgetest.NewWithAuth(t, cache.Config{}, nil)
	a.Give(t, "anna", "anna", 0)
	a.Give(t, "nobody", "", 0)
	a.Tokens["anna"].UserClaim = []string{"https://shop.example/user", "id"}
	const want = `"user":"anna","user_claim":["https://shop.example/user","id"]}`
	c := e.DialRaw(edgetest.Bearer("anna"))
	if m := c.Next(); !strings.HasSuffix(string(m.Raw), want) {
		t.Errorf("the welcome is %s", m.Raw)
	}
	c.Send(`{"op":"auth","id":1,"token":"anna"}`)
	c.Expect(`{"op":"authed","id":1,"expires":null,` + want)
	c.Send(`{"op":"auth","id":2,"token":"nobody"}`)
	c.Expect(`{"op":"authed","id":2,"expires":null,"user":""}`)
}
