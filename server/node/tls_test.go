package node

import (
	"context"
	"crypto/elliptic"
	"crypto/tls"
	"encoding/base64"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/coder/websocket"

	"github.com/tidewire/tidewire/internal/testutil/certtest"
	"github.com/tidewire/tidewire/internal/testutil/tokentest"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/server/config"
	"github.com/tidewire/tidewire/wsedge/auth"
	"github.com/tidewire/tidewire/wsedge/jwtauth"
	"github.com/tidewire/tidewire/wsedge/webhook"
)

// A node with a certificate serves its clients over TLS, and its metrics say when the certificate
// expires. When the files change, new connections get the new certificate. Open connections stay
// open.
func TestClientsOverTLS(t *testing.T) {
	t.Parallel()
	ca, dir := certtest.NewCA(t), t.TempDir()
	k := &aKafka{brokers: kafkatest.Fake(t).Brokers()}
	c := startCluster(t, k, 1, k.topic(t, 1, nil), func(cfg *config.Config) {
		cfg.Groups = 1
		cfg.TLS.Cert, cfg.TLS.Key = ca.Write(t, dir, 7)
	})
	a := c.nodes[0]
	client := &http.Client{Timeout: waitTime, Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: ca.Pool()}, DisableKeepAlives: true}}
	serial := func() int64 {
		resp, err := client.Get("https://" + a.node.Addr() + "/none")
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = resp.Body.Close() }()
		_, _ = io.Copy(io.Discard, resp.Body)
		return resp.TLS.PeerCertificates[0].SerialNumber.Int64()
	}
	if n := serial(); n != 7 {
		t.Fatalf("certificate %d", n)
	}
	ctx, cancel := context.WithTimeout(t.Context(), waitTime)
	defer cancel()
	ws, _, err := websocket.Dial(ctx, "wss://"+a.node.Addr()+"/ws", &websocket.DialOptions{HTTPClient: client})
	if err != nil {
		t.Fatal(err)
	}
	defer ws.CloseNow()
	if _, b, err := ws.Read(ctx); err != nil || !strings.Contains(string(b), "welcome") {
		t.Fatal(err, string(b))
	}
	ca.Write(t, dir, 8)
	eventually(t, "the new certificate", func() bool { return serial() == 8 })
	if err := ws.Write(ctx, websocket.MessageText, []byte(`{"op":"ping"}`)); err != nil {
		t.Fatal(err)
	}
	if _, b, err := ws.Read(ctx); err != nil || !strings.Contains(string(b), "pong") {
		t.Error(err, string(b))
	}
	resp, err := client.Get("https://" + a.node.Addr() + "/none")
	if err != nil {
		t.Fatal(err)
	}
	_ = resp.Body.Close()
	code, body := a.ask("/metrics")
	for _, want := range []string{
		fmt.Sprintf("tidewire_tls_certificate_not_after_seconds %v\n", float64(resp.TLS.PeerCertificates[0].NotAfter.Unix())),
		`tidewire_tls_certificate_reloads_total{outcome="ok"} 1` + "\n", `tidewire_tls_certificate_reloads_total{outcome="failed"} 0` + "\n",
	} {
		if code != http.StatusOK || !strings.Contains(body, want) {
			t.Errorf("%d, no %q", code, want)
		}
	}
}

// The client port can require TLS 1.3 and a client certificate, over any protocol. The certificate
// does not replace the token, nor the token the certificate.
func TestClientsWithCertificates(t *testing.T) {
	t.Parallel()
	ca, clients, dir := certtest.NewCA(t), certtest.NewCA(t), t.TempDir()
	caFile := dir + "/clients.pem"
	certtest.WriteFile(t, caFile, clients.PEM)
	k := &aKafka{brokers: kafkatest.Fake(t).Brokers()}
	c := startCluster(t, k, 1, k.topic(t, 1, nil), func(cfg *config.Config) {
		cfg.Groups = 1
		cfg.TLS.Cert, cfg.TLS.Key = ca.Write(t, dir, 7)
		cfg.TLS.MinVersion, cfg.TLS.ClientCA = tls.VersionTLS13, caFile
		cfg.Auth = &jwtauth.Config{Secret: func() []byte { return []byte(longSecret) }, Claim: "tidewire"}
	})
	a := c.nodes[0]
	client := func(most uint16, http2 bool, pair ...tls.Certificate) *http.Client {
		cfg := &tls.Config{RootCAs: ca.Pool(), MaxVersion: most}
		if len(pair) > 0 { // sent even if the server does not trust its authority
			cfg.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &pair[0], nil }
		}
		return &http.Client{Timeout: waitTime, Transport: &http.Transport{TLSClientConfig: cfg, ForceAttemptHTTP2: http2, DisableKeepAlives: true}}
	}
	good := clients.Pair(t, 1)
	for what, cl := range map[string]*http.Client{"no certificate": client(0, false), "no certificate, HTTP/2": client(0, true), "a stranger's": client(0, false, ca.Pair(t, 2)), "TLS 1.2": client(tls.VersionTLS12, false, good)} {
		if resp, err := cl.Get("https://" + a.node.Addr() + "/none"); err == nil {
			_ = resp.Body.Close()
			t.Errorf("%s: %s", what, resp.Status)
		}
	}
	for _, http2 := range []bool{false, true} {
		resp, err := client(0, http2, good).Get("https://" + a.node.Addr() + "/history?subject=/x/y")
		if err != nil {
			t.Fatal(err)
		}
		_ = resp.Body.Close()
		if resp.StatusCode != http.StatusUnauthorized || resp.ProtoMajor == 2 != http2 {
			t.Errorf("with a certificate and no token: %s over %s", resp.Status, resp.Proto)
		}
	}
	ctx, cancel := context.WithTimeout(t.Context(), waitTime)
	defer cancel()
	token := tokentest.HS256(longSecret, tokentest.Claims{"sub": "alice"})
	ws, _, err := websocket.Dial(ctx, "wss://"+a.node.Addr()+"/ws", &websocket.DialOptions{HTTPClient: client(0, false, good), HTTPHeader: http.Header{"Authorization": {"Bearer " + token}}})
	if err != nil {
		t.Fatal(err)
	}
	defer ws.CloseNow()
	if _, b, err := ws.Read(ctx); err != nil || !strings.Contains(string(b), "welcome") {
		t.Error(err, string(b))
	}
}

// The services for keys and decisions may have certificates of a private authority, which can be
// replaced by another one while the node runs.
func TestPrivateAuthorityOfAuth(t *testing.T) {
	before, after, dir := certtest.NewCA(t), certtest.NewCA(t), t.TempDir()
	caFile := dir + "/ca.pem"
	certtest.WriteFile(t, caFile, before.PEM)
	key, _ := publicKey(t, elliptic.P256())
	point, err := key.PublicKey.Bytes()
	if err != nil {
		t.Fatal(err)
	}
	var pair atomic.Pointer[tls.Certificate]
	now := before.Pair(t, 1)
	pair.Store(&now)
	srv := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/ask" {
			fmt.Fprint(w, `{"allow":true,"ttl_s":1}`)
			return
		}
		fmt.Fprintf(w, `{"keys":[{"kty":"EC","kid":"k","crv":"P-256","x":%q,"y":%q}]}`, base64.RawURLEncoding.EncodeToString(point[1:33]), base64.RawURLEncoding.EncodeToString(point[33:]))
	}))
	srv.TLS = &tls.Config{GetConfigForClient: func(*tls.ClientHelloInfo) (*tls.Config, error) {
		return &tls.Config{Certificates: []tls.Certificate{*pair.Load()}}, nil
	}}
	srv.Config.ErrorLog = log.New(io.Discard, "", 0)
	srv.StartTLS()
	defer srv.Close()
	setEnv(t, map[string]string{
		"TIDEWIRE_NODE_ID": "n1", "TIDEWIRE_AUTH": "jwt", "TIDEWIRE_AUTH_MAX_LIFETIME": "0",
		"TIDEWIRE_AUTH_JWKS_URL": srv.URL + "/jwks", "TIDEWIRE_AUTH_WEBHOOK": srv.URL + "/ask", "TIDEWIRE_AUTH_TLS_CA": caFile,
		"TIDEWIRE_AUTH_JWT_ISSUER": "*", "TIDEWIRE_AUTH_JWT_AUDIENCE": "*",
	})
	cfg, err := config.FromEnv()
	if err != nil {
		t.Fatal(err)
	}
	hook := webhook.New(*cfg.Webhook)
	defer hook.Close()
	answers := func() bool {
		d, err := hook.Decide(t.Context(), auth.Question{Action: "sub", Subject: "/a/b", Fresh: true})
		return err == nil && d.Allow
	}
	v, err := jwtauth.New(*cfg.Auth)
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan struct{})
	go func() { defer close(done); v.Run(ctx) }()
	defer func() { cancel(); <-done }()
	token := tokentest.Sign("ES256", key, tokentest.Claims{"kid": "k"}, tokentest.Claims{"sub": "alice"})
	eventually(t, "a token with a key of the key set to be accepted", func() bool { _, err := v.Authenticate(t.Context(), token); return err == nil })
	eventually(t, "a decision of the service", answers)
	next := after.Pair(t, 2)
	pair.Store(&next)
	srv.CloseClientConnections()
	if answers() {
		t.Error("a request went to a service whose authority is not trusted")
	}
	certtest.WriteFile(t, caFile, after.PEM)
	eventually(t, "a decision with a certificate of the new authority", answers)
}

func TestWrongTLSIsNamed(t *testing.T) {
	ca, dir := certtest.NewCA(t), t.TempDir()
	certFile, keyFile := ca.Write(t, dir, 1)
	type set = map[string]string
	allRefused(t, "TIDEWIRE_", "", []refused{
		{set{"TLS_CERT": certFile}, []string{"TIDEWIRE_TLS_KEY", "required with TIDEWIRE_TLS_CERT"}},
		{set{"TLS_KEY": keyFile}, []string{"TIDEWIRE_TLS_CERT", "required with TIDEWIRE_TLS_KEY"}},
		{set{"TLS_CERT": keyFile, "TLS_KEY": keyFile}, []string{"TIDEWIRE_TLS_CERT", keyFile, "PEM"}},
		{set{"TLS_MIN_VERSION": "1.1"}, []string{"TIDEWIRE_TLS_MIN_VERSION", "1.1", "1.2 or 1.3"}},
		{set{"TLS_MIN_VERSION": "1.3"}, []string{"TIDEWIRE_TLS_MIN_VERSION", "no TLS", "TIDEWIRE_TLS_CERT"}},
		{set{"TLS_CLIENT_CA": certFile}, []string{"TIDEWIRE_TLS_CLIENT_CA", "no TLS", "TIDEWIRE_TLS_CERT"}},
		{set{"TLS_CLIENT_CA": keyFile, "TLS_CERT": certFile, "TLS_KEY": keyFile}, []string{"TIDEWIRE_TLS_CLIENT_CA", keyFile, "PEM"}},
		{set{"AUTH_TLS_CA": certFile}, []string{"TIDEWIRE_AUTH_TLS_CA", "TIDEWIRE_AUTH_JWKS_URL"}},
		{set{"AUTH_TLS_CA": keyFile, "AUTH_WEBHOOK": "https://a/b"}, []string{"TIDEWIRE_AUTH_TLS_CA", keyFile, "PEM"}},
		{set{"ACME_EMAIL": "a@b"}, []string{"TIDEWIRE_ACME_EMAIL", "TIDEWIRE_ACME_DOMAINS"}},
		{set{"ACME_DOMAINS": "*.example.com"}, []string{"TIDEWIRE_ACME_DOMAINS", "*.example.com", "full name"}},
		{set{"ACME_DOMAINS": "a.example.com", "ACME_DIRECTORY": "http://ca"}, []string{"TIDEWIRE_ACME_DIRECTORY", "https://"}},
		{set{"ACME_DOMAINS": "a.example.com", "ACME_EMAIL": "ops"}, []string{"TIDEWIRE_ACME_EMAIL", "ops@example.com"}},
		{set{"ACME_DOMAINS": "a.example.com", "TLS_CERT": certFile, "TLS_KEY": keyFile}, []string{"TIDEWIRE_ACME_DOMAINS", "one of the two"}},
	})
	setEnv(t, map[string]string{"TIDEWIRE_TLS_CERT": certFile, "TIDEWIRE_TLS_KEY": keyFile})
	if cfg, err := config.FromEnv(); err != nil || cfg.TLS.Cert != certFile || cfg.TLS.Key != keyFile {
		t.Error(err, cfg.TLS)
	}
}
