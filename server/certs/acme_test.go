package certs

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/asn1"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/tidewire/tidewire/internal/testutil/certtest"
	"github.com/tidewire/tidewire/internal/wait"
)

// eventually waits for a condition.
var eventually = wait.Within(time.Minute)

// authority is a minimal ACME server. It accepts every signature, validates each domain with
// TLS-ALPN-01 at an address that the test chooses, and issues every certificate that it is asked
// for.
type authority struct {
	t      *testing.T
	ca     *certtest.CA
	server *httptest.Server
	dial   string // where it validates domains, instead of their port 443

	mu      sync.Mutex
	domain  string
	valid   bool
	cert    []byte
	orders  int
	contact string
	slow    chan struct{} // if not nil, a request for an order waits until it is closed
	asked   chan struct{} // closed when such a request arrives

	busy string    // if set, the next request for an order gets a 429 with this Retry-After
	put  time.Time // when it sent the 429
	next time.Time // when the first request after the 429 arrived
}

func newAuthority(t *testing.T, dial string) *authority {
	a := &authority{t: t, ca: certtest.NewCA(t), dial: dial}
	a.server = httptest.NewServer(a)
	t.Cleanup(a.server.Close)
	return a
}

func (a *authority) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	url := func(p string) string { return a.server.URL + p }
	w.Header().Set("Replay-Nonce", fmt.Sprint(time.Now().UnixNano()))
	var signed struct{ Payload string }
	payload := map[string]any{}
	if b, _ := io.ReadAll(r.Body); len(b) > 0 {
		if err := json.Unmarshal(b, &signed); err != nil {
			a.t.Error(err)
		}
		if plain, _ := base64.RawURLEncoding.DecodeString(signed.Payload); len(plain) > 0 {
			_ = json.Unmarshal(plain, &payload)
		}
	}
	answer := func(status int, v any) {
		w.Header().Set("Content-Type", "application/json")
		w.WriteHeader(status)
		_ = json.NewEncoder(w).Encode(v)
	}
	if a.slow != nil && r.URL.Path == "/order" {
		close(a.asked)
		select {
		case <-a.slow:
		case <-r.Context().Done():
			return
		}
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if !a.put.IsZero() && a.next.IsZero() {
		a.next = time.Now()
	}
	if a.busy != "" && r.URL.Path == "/order" {
		w.Header().Set("Retry-After", a.busy)
		a.busy, a.put = "", time.Now()
		answer(429, map[string]any{"type": "urn:ietf:params:acme:error:rateLimited", "detail": "too many"})
		return
	}
	order := func() map[string]any {
		o := map[string]any{
			"status": "pending", "identifiers": []any{map[string]string{"type": "dns", "value": a.domain}},
			"authorizations": []string{url("/authz")}, "finalize": url("/finalize"),
		}
		if a.valid {
			o["status"] = "ready"
		}
		if a.cert != nil {
			o["status"], o["certificate"] = "valid", url("/cert")
		}
		return o
	}
	challenge := func() map[string]any {
		c := map[string]any{"type": "tls-alpn-01", "url": url("/challenge"), "token": "token", "status": "pending"}
		if a.valid {
			c["status"] = "valid"
		}
		return c
	}
	switch r.URL.Path {
	case "/directory":
		answer(200, map[string]any{"newNonce": url("/nonce"), "newAccount": url("/account"), "newOrder": url("/order"), "meta": map[string]string{"termsOfService": url("/terms")}})
	case "/nonce":
	case "/account":
		if c, ok := payload["contact"].([]any); ok && len(c) == 1 {
			a.contact = c[0].(string)
		}
		w.Header().Set("Location", url("/account/1"))
		answer(201, map[string]any{"status": "valid"})
	case "/order":
		a.orders++
		a.domain = payload["identifiers"].([]any)[0].(map[string]any)["value"].(string)
		a.valid, a.cert = false, nil
		w.Header().Set("Location", url("/order/1"))
		answer(201, order())
	case "/order/1":
		answer(200, order())
	case "/authz":
		status := "pending"
		if a.valid {
			status = "valid"
		}
		answer(200, map[string]any{"status": status, "identifier": map[string]string{"type": "dns", "value": a.domain}, "challenges": []any{challenge()}})
	case "/challenge":
		a.valid = a.validate()
		answer(200, challenge())
	case "/finalize":
		der, _ := base64.RawURLEncoding.DecodeString(payload["csr"].(string))
		csr, err := x509.ParseCertificateRequest(der)
		if err != nil {
			a.t.Error(err)
			return
		}
		a.cert = append(a.ca.Sign(a.t, csr.PublicKey, 77, time.Now().Add(90*24*time.Hour), csr.DNSNames...), a.ca.PEM...)
		w.Header().Set("Location", url("/order/1"))
		answer(200, order())
	case "/cert":
		w.Header().Set("Content-Type", "application/pem-certificate-chain")
		_, _ = w.Write(a.cert)
	default:
		a.t.Errorf("the authority was asked for %s", r.URL.Path)
		http.NotFound(w, r)
	}
}

// validate is the authority's side of TLS-ALPN-01 (RFC 8737, section 3).
func (a *authority) validate() bool {
	conn, err := tls.Dial("tcp", a.dial, &tls.Config{ServerName: a.domain, NextProtos: []string{"acme-tls/1"}, InsecureSkipVerify: true})
	if err != nil {
		a.t.Logf("validating the domain: %v", err)
		return false
	}
	defer conn.Close()
	st := conn.ConnectionState()
	leaf := st.PeerCertificates[0]
	for _, ext := range leaf.Extensions {
		if ext.Id.Equal(asn1.ObjectIdentifier{1, 3, 6, 1, 5, 5, 7, 1, 31}) && ext.Critical {
			return st.NegotiatedProtocol == "acme-tls/1" && len(leaf.DNSNames) == 1 && leaf.DNSNames[0] == a.domain
		}
	}
	return false
}

// port returns the address of a new listener. serve accepts TLS connections there, as a node does
// on the clients' port.
func port(t *testing.T) (addr string, serve func(*tls.Config)) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	var wg sync.WaitGroup
	t.Cleanup(func() { ln.Close(); wg.Wait() })
	return ln.Addr().String(), func(cfg *tls.Config) {
		wg.Go(func() {
			for {
				conn, err := ln.Accept()
				if err != nil {
					return
				}
				wg.Go(func() {
					_ = tls.Server(conn, cfg).Handshake()
					conn.Close()
				})
			}
		})
	}
}

// The node gets its certificate before a client asks for it. It sends the certificate to clients
// that name its domain or none, and refuses clients that name another. After a restart it uses the
// certificate from its folder.
func TestACME(t *testing.T) {
	addr, serve := port(t)
	ca := newAuthority(t, addr)
	dir := t.TempDir()
	start := func() (*ACME, func()) {
		a, err := NewACME(ACMEConfig{Domains: []string{"live.example.com"}, Email: "ops@example.com", Directory: ca.server.URL + "/directory", Dir: dir, Log: zerolog.Nop()})
		if err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithCancel(context.Background())
		done := make(chan struct{})
		go func() { defer close(done); a.Run(ctx) }()
		return a, func() { cancel(); <-done }
	}
	a, stop := start()
	if got := a.TLS().NextProtos; len(got) != 2 || got[0] != "http/1.1" || got[1] != "acme-tls/1" {
		t.Errorf("protocols %q", got)
	}
	serve(a.TLS())
	wait := func(a *ACME) {
		eventually(t, "a certificate", func() bool { return !a.NotAfter().IsZero() })
	}
	wait(a)
	for _, name := range []string{"live.example.com", "LIVE.example.com", ""} {
		cfg := &tls.Config{ServerName: name, RootCAs: ca.ca.Pool(), InsecureSkipVerify: name == ""}
		conn, err := tls.Dial("tcp", addr, cfg)
		if err != nil {
			t.Errorf("%q: %v", name, err)
			continue
		}
		if n := conn.ConnectionState().PeerCertificates[0].SerialNumber.Int64(); n != 77 {
			t.Errorf("%q: certificate %d", name, n)
		}
		conn.Close()
	}
	for range 3 {
		if conn, err := tls.Dial("tcp", addr, &tls.Config{ServerName: "evil.example.com", InsecureSkipVerify: true}); err == nil {
			conn.Close()
			t.Error("a handshake for another domain succeeded")
		}
	}
	stop()
	again, stop := start()
	wait(again)
	stop()
	ca.mu.Lock()
	defer ca.mu.Unlock()
	if ca.orders != 1 || ca.contact != "mailto:ops@example.com" {
		t.Errorf("%d orders, contact %q", ca.orders, ca.contact)
	}
	files, err := os.ReadDir(dir)
	if err != nil || len(files) == 0 {
		t.Fatal(err, files)
	}
	for _, f := range files {
		if info, err := f.Info(); err != nil || info.Mode().Perm()&0o077 != 0 {
			t.Errorf("%s can be read by others", path.Join(dir, f.Name()))
		}
	}
}

// If the authority does not answer, handshakes still fail at once, and the node can still stop.
func TestSlowAuthority(t *testing.T) {
	ca := newAuthority(t, "127.0.0.1:1")
	ca.slow, ca.asked = make(chan struct{}), make(chan struct{})
	a, err := NewACME(ACMEConfig{Domains: []string{"live.example.com"}, Directory: ca.server.URL + "/directory", Dir: t.TempDir(), Log: zerolog.Nop()})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})
	go func() { defer close(done); a.Run(ctx) }()
	<-ca.asked
	answered := make(chan error, 1)
	go func() {
		_, err := a.GetCertificate(&tls.ClientHelloInfo{ServerName: "live.example.com"})
		answered <- err
	}()
	select {
	case err := <-answered:
		if err != ErrNoCertificateYet {
			t.Error(err)
		}
	case <-time.After(10 * time.Second):
		t.Error("the handshake waits for the authority")
	}
	cancel()
	select {
	case <-done:
	case <-time.After(20 * time.Second):
		t.Error("the stop waits for the authority")
	}
	close(ca.slow)
}

// After an answer with Retry-After, no request goes to the authority before that time. A request
// that has to wait only seconds waits; one that would have to wait longer fails.
func TestRetryAfterIsObeyed(t *testing.T) {
	addr, serve := port(t)
	for name, after := range map[string]func() string{
		"seconds": func() string { return "7" },
		"date":    func() string { return time.Now().Add(8 * time.Second).UTC().Format(http.TimeFormat) }, // whole seconds
	} {
		t.Run(name, func(t *testing.T) {
			ca := newAuthority(t, addr)
			ca.busy = after()
			a, err := NewACME(ACMEConfig{Domains: []string{"live.example.com"}, Directory: ca.server.URL + "/directory", Dir: t.TempDir(), Log: zerolog.Nop()})
			if err != nil {
				t.Fatal(err)
			}
			serve(a.TLS())
			ctx, cancel := context.WithCancel(context.Background())
			done := make(chan struct{})
			go func() { defer close(done); a.Run(ctx) }()
			defer func() { cancel(); <-done }()
			next := func() time.Time {
				ca.mu.Lock()
				defer ca.mu.Unlock()
				return ca.next
			}
			eventually(t, "another request", func() bool { return !next().IsZero() })
			if pause := next().Sub(ca.put); pause < 6*time.Second {
				t.Errorf("asked again after %v", pause)
			}
		})
	}

	asked := 0
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		asked++
		w.Header().Set("Retry-After", "86400")
		w.WriteHeader(http.StatusTooManyRequests)
	}))
	defer server.Close()
	tr := newACMETransport()
	defer tr.base.CloseIdleConnections()
	ask := func() (*http.Response, error) {
		req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, server.URL, nil)
		if err != nil {
			t.Fatal(err)
		}
		return tr.RoundTrip(req)
	}
	resp, err := ask()
	if err != nil {
		t.Fatal(err)
	}
	resp.Body.Close()
	if n := resp.Header.Get("Retry-After"); n != "1" {
		t.Errorf("the manager would sleep for %s s", n)
	}
	if resp, err := ask(); err == nil {
		resp.Body.Close()
		t.Error("asked a day too early")
	}
	if left := tr.left(); asked != 1 || left < 23*time.Hour {
		t.Errorf("asked %d times, %v are left", asked, left)
	}
}

// A wrong Retry-After, from the authority or from a proxy in front of it, delays a certificate by a
// week at most.
func TestRetryAfterHasALimit(t *testing.T) {
	for _, text := range []string{"604801", "2147483647", "4294967296", "99999999999999999999", "Fri, 31 Dec 9999 23:59:59 GMT"} {
		tr := newACMETransport()
		tr.heed(http.Header{"Retry-After": {text}})
		if left := tr.left(); left > 7*24*time.Hour || left < 6*24*time.Hour {
			t.Errorf("%s: %v are left", text, left)
		}
	}
}

func TestACMEDomains(t *testing.T) {
	for _, bad := range []string{"", "*.example.com", "localhost", "10.0.0.1:443", "10.0.0.1", "https://example.com", "a b.example.com"} {
		if _, err := NewACME(ACMEConfig{Domains: []string{bad}, Dir: t.TempDir()}); err == nil {
			t.Errorf("%q was accepted", bad)
		} else if bad != "" && !strings.Contains(err.Error(), bad) {
			t.Errorf("%q: %v", bad, err)
		}
	}
	if _, err := NewACME(ACMEConfig{Dir: t.TempDir()}); err == nil {
		t.Error("a configuration without domains was accepted")
	}
}
