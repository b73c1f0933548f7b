package wsedge_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/cache"
	"github.com/tidewire/tidewire/wsedge"
	"github.com/tidewire/tidewire/wsedge/internal/edgetest"
)

// inquire returns the only session of a user, as an inquiry about the record /one/k finds it.
func inquire(t *testing.T, e *edgetest.Edge, user string) wsedge.InquiredSession {
	t.Helper()
	q := wsedge.Inquiry{User: user, Topics: []string{"one"}, Frames: map[string][]byte{"/one/k": nil}}
	a, err := e.Server.Inquire(t.Context(), q)
	if err != nil || len(a.Sessions) != 1 {
		t.Fatalf("the answer is %+v: %v", a, err)
	}
	return a.Sessions[0]
}

// wantRefusal compares a session's refusal with its subject and code, or with "" if it must have none.
func wantRefusal(t *testing.T, s wsedge.InquiredSession, want string) {
	t.Helper()
	got := ""
	if r := s.Refused; r != nil {
		got = r.Subject + " " + r.Code
	}
	if got != want {
		t.Errorf("the refusal is %q, want %q", got, want)
	}
}

// A session knew only its last refusal, and none of those for an op that could not be decoded.
func TestInquiryKnowsEachRefusal(t *testing.T) {
	const (
		badFilter = `{"op":"sub","subject":"/one/*","filter":"total>>"}`
		forbidden = `{"op":"sub","subject":"/prices/*"}`
		badKey    = `{"op":"sub","subject":"/one/%"}`
	)
	for name, c := range map[string]struct {
		ops  []string
		want string
	}{
		"a filter":             {[]string{badFilter}, "/one/* bad_request"},
		"a subject":            {[]string{badKey}, "/one/% bad_subject"},
		"an id":                {[]string{`{"op":"sub","id":"1","subject":"/one/k"}`}, "/one/k bad_request"},
		"the name of the op":   {[]string{`{"op":"subscribe","subject":"/one/k"}`}, "/one/k bad_request"},
		"no JSON":              {[]string{`sub /one/k`}, " bad_request"},
		"another subject":      {[]string{forbidden}, "/prices/* forbidden"},
		"before others":        {[]string{badFilter, badKey, forbidden}, "/one/* bad_request"},
		"invalid, then others": {[]string{badKey, forbidden}, "/one/% bad_subject"},
		"then unrelated ones":  {[]string{badKey, `{"op":"sub","subject":"/prices/%"}`, `{"op":"pub",}`}, "/one/% bad_subject"},
		"corrected":            {[]string{badFilter, `{"op":"sub","subject":"/one/*"}`}, ""},
		"given up":             {[]string{badFilter, `{"op":"unsub","subject":"/one/*"}`}, ""},
		"a publish":            {[]string{`{"op":"pub","subject":"/one/*"}`}, ""},
	} {
		t.Run(name, func(t *testing.T) {
			e, a := edgetest.NewWithAuth(t, cache.Config{}, nil)
			a.Give(t, "token", "alice", 0, "/one/*")
			client := e.DialAs("token")
			sendAll(client, c.ops...)
			wantRefusal(t, inquire(t, e, "alice"), c.want)
		})
	}
}

// sendAll returns when the session has carried out the ops.
func sendAll(c *edgetest.Client, ops ...string) {
	c.Send("%s\n"+`{"op":"ping","id":99}`, strings.Join(ops, "\n"))
	for c.Next().ID != 99 {
	}
}

// Without tokens a session has no user, so an inquiry about everybody must find it by its refusal.
func TestInquiryKnowsRefusalsOfURLsAndSDKs(t *testing.T) {
	t.Run("URL", func(t *testing.T) {
		e := edgetest.New(t, cache.Config{}, nil)
		nextOp(e.DialTo("/ws?subject=/one/*&history=many", nil), "welcome", "error")
		wantRefusal(t, inquire(t, e, ""), "/one/* bad_request")
	})
	t.Run("SDK", func(t *testing.T) {
		e := edgetest.New(t, cache.Config{}, edgetest.ForSDKs)
		e.Connected(false).Call(`"subscribe":{"channel":"/one/*","type":1}`)
		wantRefusal(t, inquire(t, e, ""), "/one/* bad_request")
	})
	t.Run("invalid subject", func(t *testing.T) {
		e := edgetest.New(t, cache.Config{}, nil)
		nextOp(e.DialTo("/ws?subject=/one/%25", nil), "welcome", "error")
		nextOp(e.DialTo("/ws?subject=/prices/%25", nil), "welcome", "error")
		wantRefusal(t, inquire(t, e, ""), "/one/% bad_subject")
	})
	t.Run("SDK with a partition", func(t *testing.T) {
		e := edgetest.New(t, cache.Config{}, edgetest.ForSDKs)
		sdk := e.Connected(false)
		sdk.Call(`"subscribe":{"channel":"0:/one/*","type":1}`)
		wantRefusal(t, inquire(t, e, ""), "/one/* bad_request")
		sdk.Call(`"subscribe":{"channel":"0:/one/*"}`)
		sdk.Call(`"sub_refresh":{}`) // Its answer comes when the session has finished the command before it.
		wantRefusal(t, inquire(t, e, ""), "")
	})
}

func TestInquiryKnowsAPermissionThatHasEnded(t *testing.T) {
	e, a := edgetest.NewWithAuth(t, cache.Config{}, nil)
	a.Give(t, "more", "alice", 0, "/one/*")
	a.Give(t, "less", "alice", 0, "/prices/*")
	sendAll(e.DialAs("more"), `{"op":"sub","subject":"/one/*"}`, `{"op":"auth","token":"less"}`)
	wantRefusal(t, inquire(t, e, "alice"), "/one/* forbidden")
}

func TestInquirySaysThatRefusalsWereForgotten(t *testing.T) {
	e, a := edgetest.NewWithAuth(t, cache.Config{}, nil)
	a.Give(t, "token", "alice", 0)
	c := e.DialAs("token")
	sendAll(c, `{"op":"sub","subject":"/one/k"}`)
	for i := range 8 {
		s := inquire(t, e, "alice")
		wantRefusal(t, s, "/one/k forbidden")
		if s.ForgotRefusals {
			t.Errorf("the session has forgotten one of %d refusals", i+1)
		}
		sendAll(c, fmt.Sprintf(`{"op":"sub","subject":"/one/%d"}`, i))
	}
	if s := inquire(t, e, "alice"); !s.ForgotRefusals || s.Refused.Subject != "/one/7" {
		t.Errorf("after nine refusals the session is %+v", s)
	}
}
