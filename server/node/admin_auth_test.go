package node

import (
	"crypto/tls"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/tidewire/tidewire/internal/secret"
	"github.com/tidewire/tidewire/internal/testutil/certtest"
	"github.com/tidewire/tidewire/internal/testutil/printed"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/server/config"
)

const testToken = "0123456789abcdef0123"

// An admin port that other machines can reach needs a token or client certificates. Otherwise the
// node does not start, and the error names the variables to set.
func TestAdminPortIsNotOpenToOthers(t *testing.T) {
	ca, dir := certtest.NewCA(t), t.TempDir()
	certFile, keyFile := ca.Write(t, dir, 1)
	caFile := dir + "/ca.pem"
	certtest.WriteFile(t, caFile, ca.PEM)
	type set = map[string]string
	allRefused(t, "TIDEWIRE_ADMIN_", "sh0rt", []refused{
		{set{"LISTEN": ":8081"}, []string{"TIDEWIRE_ADMIN_LISTEN", ":8081", "TIDEWIRE_ADMIN_TOKEN", "127.0.0.1"}},
		{set{"LISTEN": "0.0.0.0:8081"}, []string{"TIDEWIRE_ADMIN_LISTEN"}},
		{set{"LISTEN": "[::]:8081"}, []string{"TIDEWIRE_ADMIN_LISTEN"}},
		{set{"LISTEN": "10.0.0.1:8081", "TLS_CERT": certFile, "TLS_KEY": keyFile}, []string{"TIDEWIRE_ADMIN_LISTEN", "TIDEWIRE_ADMIN_TLS_CLIENT_CA"}},
		{set{"LISTEN": "admin.example.com:8081"}, []string{"TIDEWIRE_ADMIN_LISTEN"}},
		{set{"LISTEN": ":8081", "TOKEN": "sh0rt-t0ken"}, []string{"TIDEWIRE_ADMIN_TOKEN", "16 characters"}},
		{set{"TLS_CLIENT_CA": caFile}, []string{"TIDEWIRE_ADMIN_TLS_CLIENT_CA", "TIDEWIRE_ADMIN_TLS_CERT"}},
		{set{"TLS_CLIENT_CA": keyFile, "TLS_CERT": certFile, "TLS_KEY": keyFile}, []string{"TIDEWIRE_ADMIN_TLS_CLIENT_CA", "PEM"}},
		{set{"TLS_CERT": certFile}, []string{"TIDEWIRE_ADMIN_TLS_KEY", "required"}},
	})
	for _, given := range []set{
		{},
		{"LISTEN": "localhost:8081"},
		{"LISTEN": "[::1]:8081"},
		{"LISTEN": "127.0.0.9:8081"},
		{"LISTEN": ":8081", "TOKEN": testToken},
		{"LISTEN": ":8081", "TLS_CLIENT_CA": caFile, "TLS_CERT": certFile, "TLS_KEY": keyFile},
	} {
		all := set{"TIDEWIRE_NODE_ID": "n1"}
		for name, v := range given {
			all["TIDEWIRE_ADMIN_"+name] = v
		}
		setEnv(t, all)
		if _, err := config.FromEnv(); err != nil {
			t.Errorf("%v: %v", given, err)
		}
	}
	cfg := config.Defaults()
	cfg.AdminListen = ":0"
	if n, err := New(cfg); err == nil {
		n.Close()
		t.Error("New accepted an admin port that everybody can use")
	}
}

// asked is a request to a node's admin port.
type asked struct {
	method, path, body string
	headers            []string
	client             *http.Client
	scheme             string
}

func (a *aNode) admin(t *testing.T, q asked) (*http.Response, string) {
	t.Helper()
	if q.scheme == "" {
		q.scheme = "http"
	}
	if q.method == "" {
		q.method = "GET"
	}
	req, err := http.NewRequest(q.method, q.scheme+"://"+a.node.AdminAddr()+q.path, strings.NewReader(q.body))
	if err != nil {
		t.Fatal(err)
	}
	for i := 0; i < len(q.headers); i += 2 {
		if req.Header.Add(q.headers[i], q.headers[i+1]); q.headers[i] == "Host" {
			req.Host = q.headers[i+1]
		}
	}
	if q.client == nil {
		q.client = http.DefaultClient
	}
	client := *q.client
	client.Timeout, client.CheckRedirect = waitTime, func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }
	resp, err := client.Do(req)
	if err != nil {
		t.Fatalf("%s %s: %v", q.method, q.path, err)
	}
	defer func() { _ = resp.Body.Close() }()
	if resp.StatusCode == http.StatusSwitchingProtocols {
		return resp, "" // a WebSocket: there is no body to read
	}
	b, _ := io.ReadAll(io.LimitReader(resp.Body, 1<<20))
	return resp, string(b)
}

var adminUpgrade = []string{"Connection", "Upgrade", "Upgrade", "websocket", "Sec-WebSocket-Version", "13", "Sec-WebSocket-Key", "AAAAAAAAAAAAAAAAAAAAAA=="}

// If an admin token is set, requests that read or change anything need it. Scripts send it in a
// header. The console exchanges it for a cookie, which does not contain the token and which other
// sites cannot use.
func TestAdminToken(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		k := &aKafka{brokers: kafkatest.Fake(t).Brokers()}
		c := startCluster(t, k, 1, k.topic(t, 1, nil), func(cfg *config.Config) { cfg.Groups, cfg.Admin.Token = 1, secret.Of(testToken) })
		a := c.nodes[0]
		own := "http://" + a.node.AdminAddr()
		closed := []asked{
			{path: "/status"}, {path: "/status?cluster=true"}, {path: "/status?view=console"}, {path: "/console/schema?topic=t"}, {path: "/sessions"}, {path: "/explain?subject=/t/k"}, {path: "/metrics"}, {path: "/members"}, {path: "/"}, {path: "/nothing"},
			{path: "/admin/revocations"}, {path: "/debug/pprof/heap"}, {path: "/debug/pprof/profile?seconds=1"},
			{method: "POST", path: "/admin/revoke", body: `{"subject":"alice"}`, headers: []string{"Content-Type", "application/json"}},
			{method: "POST", path: "/members/add", body: `{"node":"n9","addr":"10.0.0.9:1"}`, headers: []string{"Content-Type", "application/json"}},
			{method: "POST", path: "/members/remove", body: `{"node":"n9"}`, headers: []string{"Content-Type", "application/json"}},
			{path: "/console/ws", headers: adminUpgrade},
		}
		for _, shown := range [][]string{nil, {"Authorization", "Bearer " + testToken[:19]}, {"Authorization", "Bearer "}, {"Authorization", "Basic " + testToken}, {"Cookie", "tidewire_admin=" + testToken}, {"Cookie", "tidewire_admin="}} {
			for _, q := range closed {
				q.headers = append(append([]string{}, q.headers...), shown...)
				if resp, body := a.admin(t, q); resp.StatusCode != http.StatusUnauthorized || resp.Header.Get("WWW-Authenticate") == "" || strings.Contains(body, "n1") {
					t.Errorf("%s %s with %v: %s %.60q", q.method, q.path, shown, resp.Status, body)
				}
			}
		}
		for path, want := range map[string]int{"/healthz": 200, "/readyz": 200, "/console/": 200, "/console/app.js": 200} {
			if resp, _ := a.admin(t, asked{path: path}); resp.StatusCode != want {
				t.Errorf("%s: %s", path, resp.Status)
			}
		}
		bearer := []string{"Authorization", "Bearer " + testToken}
		for _, path := range []string{"/status", "/sessions", "/metrics", "/members", "/"} {
			if resp, _ := a.admin(t, asked{path: path, headers: bearer}); resp.StatusCode != 200 {
				t.Errorf("%s with the token: %s", path, resp.Status)
			}
		}
		// The console.
		login := func(token, origin string) *http.Response {
			resp, _ := a.admin(t, asked{method: "POST", path: "/console/login", body: fmt.Sprintf(`{"token":%q}`, token), headers: []string{"Content-Type", "application/json", "Origin", origin}})
			return resp
		}
		if resp := login(testToken, "https://evil.example"); resp.StatusCode != 403 || len(resp.Cookies()) != 0 {
			t.Errorf("a login from another site: %s", resp.Status)
		}
		if resp := login("wrong", own); resp.StatusCode != 401 || len(resp.Cookies()) != 0 {
			t.Errorf("a login with a wrong token: %s", resp.Status)
		}
		resp := login(testToken, own)
		if resp.StatusCode != http.StatusNoContent || len(resp.Cookies()) != 1 {
			t.Fatalf("the login: %s", resp.Status)
		}
		cookie := resp.Cookies()[0]
		if !cookie.HttpOnly || cookie.SameSite != http.SameSiteStrictMode || strings.Contains(cookie.Value, testToken) || cookie.MaxAge <= 0 {
			t.Errorf("the cookie: %v", cookie)
		}
		with := func(headers ...string) []string {
			return append(headers, "Cookie", cookie.Name+"="+cookie.Value)
		}
		if resp, _ := a.admin(t, asked{path: "/status", headers: with()}); resp.StatusCode != 200 {
			t.Errorf("/status with the cookie: %s", resp.Status)
		}
		if resp, _ := a.admin(t, asked{path: "/console/ws", headers: with(append([]string{"Origin", own}, adminUpgrade...)...)}); resp.StatusCode != 101 {
			t.Errorf("/console/ws with the cookie: %s", resp.Status)
		}
		// A browser sends the cookie with requests from any site, so a change must come from the
		// console's own page.
		change := func(origin ...string) asked {
			return asked{method: "POST", path: "/members/remove", body: `{"node":"n9"}`, headers: with(append([]string{"Content-Type", "application/json"}, origin...)...)}
		}
		for _, origin := range [][]string{nil, {"Origin", "https://evil.example"}, {"Origin", "null"}, {"Origin", own + ".evil.example"}} {
			if resp, _ := a.admin(t, change(origin...)); resp.StatusCode != 401 && resp.StatusCode != 403 {
				t.Errorf("a change with the cookie, origin %v: %s", origin, resp.Status)
			}
		}
		if resp, _ := a.admin(t, asked{path: "/status", headers: with("Origin", "https://evil.example")}); resp.StatusCode != 403 {
			t.Errorf("/status, requested by another site: %s", resp.Status)
		}
		if resp, body := a.admin(t, change("Origin", own)); resp.StatusCode != 200 {
			t.Errorf("a change by the console's own page: %s %s", resp.Status, body)
		}
		// Wrong tokens do not lock the operators out: anybody could send them.
		for range 20 {
			_ = login("wrong", own)
		}
		if resp := login(testToken, own); resp.StatusCode != http.StatusNoContent {
			t.Errorf("a login after many with a wrong token: %s", resp.Status)
		}
	})
}

// Over TLS a client certificate that the operators' authority has signed replaces the token.
func TestAdminClientCertificate(t *testing.T) {
	t.Parallel()
	ca, strangers, dir := certtest.NewCA(t), certtest.NewCA(t), t.TempDir()
	caFile := dir + "/ca.pem"
	certtest.WriteFile(t, caFile, ca.PEM)
	k := &aKafka{brokers: kafkatest.Fake(t).Brokers()}
	var logged printed.Text
	c := startCluster(t, k, 1, k.topic(t, 1, nil), func(cfg *config.Config) {
		cfg.Groups = 1
		cfg.Log = zerolog.New(&logged)
		cfg.Admin.TLSCert, cfg.Admin.TLSKey = ca.Write(t, dir, 5)
		cfg.Admin.TLSClientCA = caFile
	})
	a := c.nodes[0]
	client := func(pairs ...tls.Certificate) *http.Client {
		return &http.Client{Transport: &http.Transport{DisableKeepAlives: true, TLSClientConfig: &tls.Config{RootCAs: ca.Pool(), Certificates: pairs}}}
	}
	if resp, _ := a.admin(t, asked{path: "/status", scheme: "https", client: client(ca.Pair(t, 6))}); resp.StatusCode != 200 {
		t.Errorf("/status with a certificate: %s", resp.Status)
	}
	if resp, _ := a.admin(t, asked{path: "/console/ws", scheme: "https", client: client(ca.Pair(t, 6)), headers: adminUpgrade}); resp.StatusCode != 101 {
		t.Errorf("/console/ws: %s", resp.Status)
	}
	if resp, _ := a.admin(t, asked{path: "/status", scheme: "https", client: client()}); resp.StatusCode != 401 {
		t.Errorf("/status without a certificate: %s", resp.Status)
	}
	if resp, _ := a.admin(t, asked{path: "/healthz", scheme: "https", client: client()}); resp.StatusCode != 200 {
		t.Errorf("/healthz without a certificate: %s", resp.Status)
	}
	// A client sends a certificate of an authority that the server did not ask for only if it is
	// forced to.
	forced := strangers.Pair(t, 7)
	cl := client()
	cl.Transport.(*http.Transport).TLSClientConfig.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &forced, nil }
	if resp, err := cl.Get("https://" + a.node.AdminAddr() + "/status"); err == nil {
		_ = resp.Body.Close()
		t.Errorf("with a certificate of another authority: %s", resp.Status)
	}
	if resp, err := http.Get("http://" + a.node.AdminAddr() + "/status"); err == nil {
		if _ = resp.Body.Close(); resp.StatusCode != http.StatusBadRequest {
			t.Errorf("without TLS: %s", resp.Status)
		}
	}
	// Failed handshakes are in the log. They used to be plain text on standard error.
	eventually(t, "the log to have the failed handshakes", func() bool {
		for line := range strings.Lines(logged.String()) {
			var l struct{ Level, Component, Message string }
			if json.Unmarshal([]byte(line), &l) == nil && l.Level == "warn" && l.Component == "admin" && strings.Contains(l.Message, "TLS handshake error") {
				return true
			}
		}
		return false
	})
}

// The authority of the operators' certificates is replaced while the node runs: first both are
// trusted, then only the new one. The file used to be read only at the start, so certificates of
// the old authority stayed valid.
func TestAdminClientCAIsReplaced(t *testing.T) {
	t.Parallel()
	before, after, dir := certtest.NewCA(t), certtest.NewCA(t), t.TempDir()
	caFile := dir + "/ca.pem"
	certtest.WriteFile(t, caFile, before.PEM)
	k := &aKafka{brokers: kafkatest.Fake(t).Brokers()}
	var logged printed.Text
	c := startCluster(t, k, 1, k.topic(t, 1, nil), func(cfg *config.Config) {
		cfg.Groups = 1
		cfg.Log = zerolog.New(&logged)
		cfg.Admin.TLSCert, cfg.Admin.TLSKey = before.Write(t, dir, 5)
		cfg.Admin.TLSClientCA = caFile
	})
	client := func(pair tls.Certificate) *http.Client {
		return &http.Client{Timeout: waitTime, Transport: &http.Transport{DisableKeepAlives: true, TLSClientConfig: &tls.Config{
			RootCAs: before.Pool(), ClientSessionCache: tls.NewLRUClientSessionCache(1),
			GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &pair, nil },
		}}}
	}
	old, young := client(before.Pair(t, 6)), client(after.Pair(t, 7))
	stays := client(before.Pair(t, 8)) // keeps its connection, which was made while its authority was trusted
	stays.Transport.(*http.Transport).DisableKeepAlives = false
	defer stays.CloseIdleConnections()
	let := func(who *http.Client) bool {
		resp, err := who.Get("https://" + c.nodes[0].node.AdminAddr() + "/status")
		if err != nil {
			return false
		}
		_, _ = io.Copy(io.Discard, resp.Body) // a TLS session ticket, if there were one, would come with the body
		_ = resp.Body.Close()
		return resp.StatusCode == http.StatusOK
	}
	if !let(old) || !let(stays) || let(young) {
		t.Fatal("before the file changes, only certificates of the old authority must be accepted")
	}
	certtest.WriteFile(t, caFile, []byte("half a certif"))
	eventually(t, "the log to report the broken file", func() bool { return strings.Contains(logged.String(), "the old ones stay in use") })
	if !let(old) {
		t.Error("the old authority is not trusted while its file is broken")
	}
	certtest.WriteFile(t, caFile, append(append([]byte{}, before.PEM...), after.PEM...))
	eventually(t, "certificates of the new authority to be accepted", func() bool { return let(young) })
	if !let(old) {
		t.Error("with both authorities in the file, certificates of the old one are refused")
	}
	certtest.WriteFile(t, caFile, after.PEM)
	eventually(t, "certificates of the old authority to be refused", func() bool { return !let(old) })
	if let(stays) {
		t.Error("a certificate of the old authority is still accepted on an open connection")
	}
	if !let(young) {
		t.Error("certificates of the new authority are refused once it is alone")
	}
}

// An admin port on the loopback interface refuses requests for any other host name, whatever the
// path. A site could make its own name lead here (DNS rebinding).
func TestAdminPortAnswersToItsOwnNames(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		k := &aKafka{brokers: kafkatest.Fake(t).Brokers()}
		c := startCluster(t, k, 1, k.topic(t, 1, nil), func(cfg *config.Config) { cfg.Groups = 1 })
		a := c.nodes[0]
		for _, q := range []asked{{path: "/status"}, {path: "/metrics"}, {path: "/members"}, {path: "/sessions"}, {path: "/console/"}, {path: "/readyz"}, {path: "/admin/revocations"}, {path: "/debug/pprof/heap"}, {method: "POST", path: "/members/remove", body: `{"node":"n9"}`}, {path: "/console/ws", headers: adminUpgrade}} {
			q.headers = append(append([]string{}, q.headers...), "Host", "evil.example")
			if resp, _ := a.admin(t, q); resp.StatusCode != 403 {
				t.Errorf("%s %s: %s", q.method, q.path, resp.Status)
			}
		}
		for _, host := range []string{"localhost:1", "127.0.0.1", "[::1]:8081"} {
			if resp, _ := a.admin(t, asked{path: "/status", headers: []string{"Host", host}}); resp.StatusCode != 200 {
				t.Errorf("%s: %s", host, resp.Status)
			}
		}
		if resp, _ := a.admin(t, asked{path: "/healthz", headers: []string{"Host", "evil.example"}}); resp.StatusCode != 200 {
			t.Errorf("/healthz: %s", resp.Status)
		}
		eventually(t, "HAProxy's health check, without a host, to be answered", func() bool {
			conn, err := simnet.DialContext(t.Context(), "tcp", a.node.AdminAddr())
			if err != nil {
				t.Fatal(err)
			}
			defer func() { _ = conn.Close() }()
			_, _ = io.WriteString(conn, "GET /readyz HTTP/1.0\r\n\r\n") // fails if the server has closed the idle connection
			answer, _ := io.ReadAll(conn)
			return strings.HasPrefix(string(answer), "HTTP/1.0 200 ")
		})
	})
}

// Run returns if the node cannot start, also if the admin port has a certificate file to watch.
func TestAdminTLSOfANodeThatCannotStart(t *testing.T) {
	ca, dir := certtest.NewCA(t), t.TempDir()
	cfg := config.Defaults()
	cfg.NodeID, cfg.Listen, cfg.AdminListen, cfg.ClusterListen = "n1", "127.0.0.1:0", "127.0.0.1:0", "127.0.0.1:0"
	cfg.KafkaBrokers = []string{"127.0.0.1:1"}
	cfg.Admin.TLSCert, cfg.Admin.TLSKey = ca.Write(t, dir, 1)
	cfg.DataDir = dir + "/cert.pem" // a file, not a folder
	n, err := New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	ended := make(chan error, 1)
	go func() { ended <- n.Run(t.Context()) }()
	select {
	case err := <-ended:
		if err == nil {
			t.Error("the node started")
		}
	case <-time.After(waitTime):
		t.Error("Run does not return")
	}
}
