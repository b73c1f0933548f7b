package main

import (
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/internal/testutil/certtest"
)

// With -ca, every command that connects trusts a private CA. Before, only bench did.
func TestPrivateCA(t *testing.T) {
	cl, _ := cluster(t, 1)
	cl.Append("/a", 0, 1)
	ca, file := certtest.NewCA(t), t.TempDir()+"/ca.pem"
	certtest.WriteFile(t, file, ca.PEM)
	over := func(h http.Handler) string {
		s := httptest.NewUnstartedServer(h)
		s.TLS = serverTLS(t, ca)
		s.StartTLS()
		t.Cleanup(s.Close)
		return s.Listener.Addr().String()
	}
	nodes := over(httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: cl.Addrs()[0]}))
	admin := over(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = w.Write([]byte(`{}`)) }))
	for _, c := range []struct {
		command string
		code    int
		err     string
	}{
		{"sub /a -history 1 -n 1 -nodes " + nodes + " -ca " + file, exitOK, ""},
		{"sub /a -history 1 -n 1 -nodes https://" + nodes + " -ca " + file, exitOK, ""},
		{"pub /a 2 -nodes " + nodes + " -ca " + file, exitOK, ""},
		{"pub /a 2 -timeout 2s -tls -nodes " + nodes, exitFailed, "name the file of its CA with -ca"},
		{"pub /a 2 -timeout 2s -tls -nodes " + cl.Addrs()[0], exitFailed, "this address does not use TLS"},
		{"pub /a 2 -nodes ws://" + nodes + " -ca " + file, exitUsage, "an address without TLS"},
		{"sub /a -ca /none.pem", exitUsage, "-ca: open /none.pem"},
		{"status -admin " + admin + " -ca " + file, exitOK, ""},
		{"members -admin " + admin + " -ca " + file, exitOK, ""},
		{"revoke -admin " + admin + " -ca " + file, exitOK, ""},
		{"status -admin https://" + admin, exitFailed, "name the file of its CA with -ca"},
		{"members -admin https://" + admin, exitFailed, "name the file of its CA with -ca"},
	} {
		r := startCmd(t, nil, nil, strings.Fields(c.command)...)
		r.wait(t, c.code)
		if !strings.Contains(r.err.String(), c.err) || c.err == "" && r.err.String() != "" {
			t.Errorf("%s: err %s", c.command, r.err.String())
		}
	}
}
