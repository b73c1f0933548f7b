package main

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kfake"

	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/lab/e2e/nodetest"
	"github.com/tidewire/tidewire/server/config"
	"github.com/tidewire/tidewire/wsedge/jwtauth"
)

// Tokens are revoked through the admin port of a real node, and listed.
func TestRevokeOnARealNode(t *testing.T) {
	n := nodetest.Serve(t, 1, kafkatest.Fake(t, kfake.SeedTopics(1, "chat")).Brokers(), "chat", func(c *config.Config) {
		c.Auth = &jwtauth.Config{Secret: func() []byte { return make([]byte, 32) }, Claim: "tidewire", MaxLifetime: time.Hour}
	})[0]
	vars := map[string]string{"TIDECTL_ADMIN": "127.0.0.1:1," + n.AdminAddr()}
	// Choose a time at which the date cannot change until the command has run.
	keep, keptUntil := 48*time.Hour, time.Now().UTC().Add(48*time.Hour)
	if keptUntil.Hour() > 12 {
		keep, keptUntil = 36*time.Hour, keptUntil.Add(-12*time.Hour)
	}
	for _, c := range []struct {
		args []string
		says []string
	}{
		{nil, []string{"REVOKED  ISSUED UP TO"}},
		{[]string{"-subject", "alice\x1b[2J", "-reason", "left"}, []string{`revoked: subject "alice\x1b[2J", committed; kept until 20`}},
		{[]string{"-token-id", "7c1f", "-keep", keep.String()}, []string{`revoked: token "7c1f", committed; kept until ` + keptUntil.Format("2006-01-02T")}},
		{nil, []string{`subject "alice\x1b[2J"  20`, `"left"`, `token "7c1f"`, "any time"}},
		{[]string{"-o", "json"}, []string{`"subject": "alice\u001b[2J"`, `"reason": "left"`, `"node": "n1"`}},
		{[]string{"-o", "json", "-subject", "bob"}, []string{`{"committed":true,"subject":"bob","issued_up_to":1`}},
	} {
		r := startCmd(t, vars, nil, append([]string{"revoke"}, c.args...)...)
		r.wait(t, exitOK)
		for _, s := range c.says {
			if out := r.out.String(); !strings.Contains(out, s) || strings.Contains(out, "\x1b") {
				t.Errorf("%q: want %q in\n%s", c.args, s, out)
			}
		}
	}
}

func TestRevokeRefusals(t *testing.T) {
	asked := 0
	srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		asked++
		if b, _ := io.ReadAll(r.Body); strings.Contains(string(b), "not Tidewire") {
			fmt.Fprintln(w, "{}")
			return
		}
		http.Error(w, "a majority of the nodes must be there", http.StatusServiceUnavailable)
	}))
	defer srv.Close()
	vars := map[string]string{"TIDECTL_ADMIN": srv.URL}
	for _, c := range []struct {
		args []string
		code int
		says string
	}{
		{[]string{"alice"}, exitUsage, "needs -subject or -token-id"},
		{[]string{"-subject", ""}, exitUsage, "is empty"},
		{[]string{"-token-id="}, exitUsage, "is empty"},
		{[]string{"-subject", "a", "-token-id", "b"}, exitUsage, "not both"},
		{[]string{"-reason", "x"}, exitUsage, "need -subject or -token-id"},
		{[]string{"-subject", "a", "-keep", "-1s"}, exitUsage, "negative"},
		{[]string{"-o", "xml"}, exitUsage, "table or json"},
		{[]string{"-admin", ","}, exitUsage, "-admin is empty"},
	} {
		r := startCmd(t, vars, nil, append([]string{"revoke"}, c.args...)...)
		r.wait(t, c.code)
		if !strings.Contains(r.err.String(), c.says) || asked > 0 {
			t.Errorf("%v: asked %d times: %s", c.args, asked, r.err.String())
		}
	}
	for args, says := range map[string]string{"-subject=a": "a majority of the nodes must be there", "-subject=not Tidewire": "does not confirm the revocation"} {
		r := startCmd(t, vars, nil, "revoke", args)
		r.wait(t, exitFailed)
		if !strings.Contains(r.err.String(), says) {
			t.Errorf("%s: %s", args, r.err.String())
		}
	}
}

func TestRevokePrintsTheWarning(t *testing.T) {
	srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprintln(w, `{"committed":true,"subject":"42","warning":"the user may still have access"}`)
	}))
	defer srv.Close()
	for _, form := range []string{"table", "json"} {
		r := startCmd(t, map[string]string{"TIDECTL_ADMIN": srv.URL}, nil, "revoke", "-subject", "42", "-o", form)
		r.wait(t, exitOK)
		if !strings.Contains(r.err.String(), "warning: the user may still have access") {
			t.Errorf("%s: %q", form, r.err.String())
		}
	}
}
