package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"math/big"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/internal/testutil/certtest"
)

// tidectl sends the admin token to the admin port, but not to another address that the port
// redirects to.
func TestAdminTokenIsSent(t *testing.T) {
	const token = "of this test"
	elsewhere := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Authorization") != "" {
			t.Error("the token went elsewhere")
		}
		http.Error(w, "no", http.StatusTeapot)
	}))
	defer elsewhere.Close()
	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case r.Header.Get("Authorization") != "Bearer "+token:
			http.Error(w, "show something", http.StatusUnauthorized)
		case r.URL.Path == "/members":
			http.Redirect(w, r, elsewhere.URL, http.StatusFound)
		default:
			_, _ = w.Write([]byte(`{"nodes":[]}`))
		}
	}))
	defer node.Close()
	file := t.TempDir() + "/token"
	certtest.WriteFile(t, file, []byte(token+"\n"))
	for _, given := range [][2]string{{}, {"TIDECTL_ADMIN_TOKEN", token}, {"TIDEWIRE_ADMIN_TOKEN", token}, {"TIDEWIRE_ADMIN_TOKEN_FILE", file}} {
		with := given[0] != ""
		var out, errs strings.Builder
		e := env{out: &out, err: &errs, get: func(name string) string {
			return map[string]string{"TIDECTL_ADMIN": node.Listener.Addr().String(), given[0]: given[1]}[name]
		}}
		if err := runStatus(t.Context(), nil, e); (err == nil) != with {
			t.Errorf("status, token: %v: %v", with, err)
		}
		if err := runMembers(t.Context(), nil, e); err == nil || strings.Contains(err.Error(), token) {
			t.Errorf("members, token: %v: %v", with, err)
		}
	}
}

// Over TLS, tidectl sends its client certificate, and the node must have a certificate that tidectl
// trusts.
func TestAdminOverTLS(t *testing.T) {
	ca, dir := certtest.NewCA(t), t.TempDir()
	certFile, keyFile := ca.Write(t, dir, 1)
	caFile := dir + "/ca.pem"
	certtest.WriteFile(t, caFile, ca.PEM)
	node := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if len(r.TLS.VerifiedChains) == 0 {
			http.Error(w, "show something", http.StatusUnauthorized)
			return
		}
		_, _ = w.Write([]byte(`{"nodes":[]}`))
	}))
	node.TLS = serverTLS(t, ca)
	node.StartTLS()
	defer node.Close()
	for name, c := range map[string]struct {
		vars map[string]string
		ok   bool
	}{
		"all":            {map[string]string{"TIDECTL_ADMIN_CA": caFile, "TIDECTL_ADMIN_CERT": certFile, "TIDECTL_ADMIN_KEY": keyFile}, true},
		"no certificate": {map[string]string{"TIDECTL_ADMIN_CA": caFile}, false},
		"no trust":       {map[string]string{"TIDECTL_ADMIN_CERT": certFile, "TIDECTL_ADMIN_KEY": keyFile}, false},
		"no key":         {map[string]string{"TIDECTL_ADMIN_CA": caFile, "TIDECTL_ADMIN_CERT": certFile}, false},
		"no such file":   {map[string]string{"TIDECTL_ADMIN_CA": dir + "/none.pem"}, false},
	} {
		var out, errs strings.Builder
		e := env{out: &out, err: &errs, get: func(v string) string {
			if v == "TIDECTL_ADMIN" {
				return node.URL
			}
			return c.vars[v]
		}}
		if err := runStatus(t.Context(), nil, e); (err == nil) != c.ok {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// On a node's machine, tidectl finds the node's admin port by the node's own variables, and accepts
// the node's certificate. Before, it connected without TLS, and refused a certificate that has only
// the name that others use.
func TestAdminOnANodesMachine(t *testing.T) {
	ca, dir := certtest.NewCA(t), t.TempDir()
	key, keyPEM := certtest.NewKey(t)
	certFile, keyFile := dir+"/cert.pem", dir+"/key.pem"
	certtest.WriteFile(t, keyFile, keyPEM)
	certtest.WriteFile(t, certFile, ca.Certify(t, &x509.Certificate{SerialNumber: big.NewInt(1), DNSNames: []string{"n1.internal"}, NotAfter: time.Now().Add(time.Hour)}, &key.PublicKey))
	own, err := tls.LoadX509KeyPair(certFile, keyFile)
	if err != nil {
		t.Fatal(err)
	}
	for name, c := range map[string]struct {
		shown tls.Certificate
		ok    bool
	}{"the node": {own, true}, "another program": {ca.Pair(t, 2), false}} {
		asked := false
		node := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			asked = true
			_, _ = w.Write([]byte(`{"nodes":[],"members":[]}`))
		}))
		node.TLS = &tls.Config{Certificates: []tls.Certificate{c.shown}}
		node.StartTLS()
		defer node.Close()
		_, port, _ := net.SplitHostPort(node.Listener.Addr().String())
		vars := map[string]string{"TIDEWIRE_ADMIN_LISTEN": ":" + port, "TIDEWIRE_ADMIN_TLS_CERT": certFile, "TIDEWIRE_ADMIN_TLS_KEY": keyFile}
		if got := nodeAdminAddr(env{get: func(v string) string { return vars[v] }}); got != node.URL {
			t.Fatalf("the node is at %s, not %s", node.URL, got)
		}
		for command, run := range map[string]func(context.Context, []string, env) error{"status": runStatus, "members": runMembers} {
			asked = false
			var out, errs strings.Builder
			if err := run(t.Context(), nil, env{out: &out, err: &errs, get: func(v string) string { return vars[v] }}); (err == nil) != c.ok || asked != c.ok {
				t.Errorf("%s, %s: %v", name, command, err)
			}
		}
	}
}

func serverTLS(t *testing.T, ca *certtest.CA) *tls.Config {
	return &tls.Config{Certificates: []tls.Certificate{ca.Pair(t, 2)}, ClientCAs: ca.Pool(), ClientAuth: tls.VerifyClientCertIfGiven}
}
