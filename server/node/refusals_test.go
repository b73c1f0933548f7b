package node

import (
	"crypto/tls"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/coder/websocket"
	"github.com/rs/zerolog"

	"github.com/tidewire/tidewire/internal/refusals"
	"github.com/tidewire/tidewire/internal/testutil/certtest"
	"github.com/tidewire/tidewire/internal/testutil/printed"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/internal/testutil/tokentest"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/server/config"
	"github.com/tidewire/tidewire/server/console"
	"github.com/tidewire/tidewire/server/health"
	"github.com/tidewire/tidewire/wsedge/jwtauth"
	"github.com/tidewire/tidewire/wsedge/webhook"
)

// untilVerdict is the virtual time after which a node has judged the refusals so far.
const untilVerdict = refusals.Grace + 5*time.Second

func (a *aNode) health(t *testing.T) health.Report {
	t.Helper()
	_, body := a.ask("/status?view=console")
	var s console.Status
	err := json.Unmarshal([]byte(body), &s)
	if err != nil {
		t.Fatalf("%v: %s", err, body)
	}
	return s.Health
}

// refusedFor returns the reason in the node's metric, or "".
func (a *aNode) refusedFor() string {
	_, metrics := a.ask("/metrics")
	_, rest, _ := strings.Cut(metrics, `tidewire_most_clients_refused{reason="`)
	reason, _, _ := strings.Cut(rest, `"`)
	return reason
}

// requestMany sends twenty requests. header has names and values in turn.
func requestMany(t *testing.T, a *aNode, method, path string, header ...string) {
	t.Helper()
	for range 20 {
		req, err := http.NewRequestWithContext(t.Context(), method, "http://"+a.node.Addr()+path, nil)
		if err != nil {
			t.Fatal(err)
		}
		for i := 0; i < len(header); i += 2 {
			req.Header.Set(header[i], header[i+1])
		}
		req.Host = req.Header.Get("Host")
		res, err := simnet.Transport{}.RoundTrip(req)
		if err != nil {
			t.Fatal(err)
		}
		_ = res.Body.Close()
	}
}

// subscribeMany opens twenty WebSockets, which send a token and then subscribe.
func subscribeMany(t *testing.T, a *aNode, token, subject string) {
	t.Helper()
	for range 20 {
		w, err := dialWire(t.Context(), a.node.Addr())
		if err != nil {
			t.Fatal(err)
		}
		f, err := w.ask(t.Context(), 1, map[string]any{"op": "auth", "token": token})
		if err == nil && f.Op == "authed" {
			_, err = w.ask(t.Context(), 2, map[string]any{"op": "sub", "subject": subject})
		}
		if err != nil {
			t.Fatal(err)
		}
		w.close()
	}
}

// connectManySDKs sends the first command of a Centrifuge SDK on twenty WebSockets.
func connectManySDKs(t *testing.T, a *aNode, token string) {
	t.Helper()
	for range 20 {
		ws, _, err := websocket.Dial(t.Context(), "ws://"+a.node.Addr()+"/connection/websocket", nil)
		if err != nil {
			t.Fatal(err)
		}
		err = ws.Write(t.Context(), websocket.MessageText, fmt.Appendf(nil, `{"id":1,"connect":{"token":%q}}`, token))
		if err != nil {
			t.Fatal(err)
		}
		_, _, _ = ws.Read(t.Context()) // The refusal is an answer or the end of the connection.
		_ = ws.CloseNow()
	}
}

func TestNodeSaysWhyMostClientsAreRefused(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		k := &aKafka{brokers: kafkatest.Fake(t).Brokers()}
		k.create(t, "orders", 1, nil)
		log := &printed.Text{}
		a := startCluster(t, k, 1, "orders", func(cfg *config.Config) {
			withTokens(cfg)
			cfg.Groups, cfg.Centrifuge = 1, true
			cfg.Auth.Issuer, cfg.Auth.Audience, cfg.Auth.UserSub = "https://id.example", []string{"live"}, []string{"/orders/${sub}/*"}
			cfg.Hosts, cfg.Log = []string{"live.example"}, zerolog.New(log).Level(zerolog.InfoLevel)
		}).nodes[0]
		now := time.Now()
		sign := func(secret string, changed tokentest.Claims) string {
			claims := tokentest.Claims{"sub": "anna", "iss": "https://id.example", "aud": "live", "exp": now.Add(24 * time.Hour).Unix()}
			maps.Copy(claims, changed)
			return tokentest.HS256(secret, claims)
		}
		good, forged := sign(tokenSecret, nil), sign("another"+tokenSecret, nil)
		with := func(changed tokentest.Claims) func() {
			return func() { subscribeMany(t, a, sign(tokenSecret, changed), "/orders/anna/*") }
		}
		request := func(method, path string, header ...string) func() {
			return func() { requestMany(t, a, method, path, header...) }
		}
		past, future := now.Add(-time.Hour).UTC(), now.Add(5*time.Hour).UTC()
		for _, c := range []struct {
			refuse func()
			reason refusals.Reason
			text   string
		}{
			{func() { subscribeMany(t, a, forged, "/orders/anna/*") }, refusals.Signature, "20 refusals of one user or address"},
			{request("GET", "/sse?subject=/orders/anna/*", "Authorization", "Bearer "+forged), refusals.Signature, "matches no key"},
			{with(tokentest.Claims{"iss": "https://id.example/"}), refusals.Issuer, `(iss "https://id.example/")`},
			{with(tokentest.Claims{"aud": []string{"shop", "mail"}}), refusals.Audience, `(audience "shop, mail")`},
			{with(tokentest.Claims{"exp": past.Unix()}), refusals.Expired, past.Format(time.RFC3339) + ", the node's clock"},
			{with(tokentest.Claims{"iat": future.Unix()}), refusals.NotYetValid, future.Format(time.RFC3339)},
			{with(tokentest.Claims{"exp": now.AddDate(1, 0, 0).Unix()}), refusals.OtherToken, "TIDEWIRE_AUTH_MAX_LIFETIME"},
			{with(tokentest.Claims{"sub": "42"}), refusals.Permission, `to read topic "orders"`},
			{request("GET", "/history?subject=/orders/*", "Authorization", "Bearer "+good), refusals.Permission, `to read topic "orders"`},
			{request("POST", "/publish?subject=/orders/1", "Authorization", "Bearer "+good), refusals.Permission, `to publish to topic "orders"`},
			{request("GET", "/sse?subject=/orders/anna/*"), refusals.NoToken, "send no token"},
			{request("GET", "/sse?subject=/orders/anna/*", "Authorization", good), refusals.OtherToken, "must be: Bearer"},
			{func() { connectManySDKs(t, a, forged) }, refusals.Signature, "matches no key"},
			{func() { connectManySDKs(t, a, "") }, refusals.NoToken, "send no token"},
			{request("GET", "/ws", "Origin", "https://www.example"), refusals.Origin, `(origin "https://www.example")`},
			{request("GET", "/ws", "Host", "other.example"), refusals.Host, `(host "other.example")`},
			{request("GET", "/ws", "Sec-WebSocket-Key", "AAAAAAAAAAAAAAAAAAAAAA=="), refusals.Upgrade, "arrive incomplete"},
		} {
			lines := log.Count("refuses most clients, because")
			c.refuse()
			time.Sleep(untilVerdict)
			h := a.health(t)
			if h.Headline != "Clients are refused" || a.refusedFor() != string(c.reason) || !strings.Contains(h.Problems[0].Cause, c.text) || h.Problems[0].Remedy != c.reason.Remedy() {
				t.Errorf("want %s with %q, got %q and %+v", c.reason, c.text, a.refusedFor(), h)
			}
			time.Sleep(refusals.Window)
			h = a.health(t)
			if h.Headline != "Data flows" || a.refusedFor() != "" || log.Count("refuses most clients, because") != lines+1 {
				t.Errorf("a minute after %s: %+v\n%s", c.reason, h, log.Tail(5))
			}
		}
		_, metrics := a.ask("/metrics")
		if !strings.Contains(metrics, `tidewire_token_closes_total{reason="unauthenticated"} 140`+"\n") {
			t.Error("the metric does not count the 140 connections whose first token was rejected")
		}
		if strings.Contains(log.String(), "eyJ") || strings.Contains(log.String(), tokenSecret) {
			t.Errorf("the log has a token or the secret:\n%s", log)
		}

		// A health check of /ws is no client, and neither is one whose expired token is renewed.
		with(tokentest.Claims{"exp": past.Unix()})()
		time.Sleep(3 * time.Second)
		with(tokentest.Claims{"sub": "anna"})()
		time.Sleep(untilVerdict)
		afterRenewal := a.refusedFor()
		requestMany(t, a, "GET", "/ws")
		time.Sleep(untilVerdict)
		if afterRenewal != "" || a.refusedFor() != "" {
			t.Errorf("on an ordinary day the reasons are %q and %q", afterRenewal, a.refusedFor())
		}
	})
}

func TestRefusalsOfVotersAndEdges(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		k := &aKafka{brokers: kafkatest.Fake(t).Brokers()}
		k.create(t, "orders", 1, nil)
		c := startCluster(t, k, 3, "orders", func(cfg *config.Config) { withTokens(cfg); withEdges(cfg) })
		edge := c.addEdge("e1")
		time.Sleep(untilVerdict)
		good := mint(t, "anna", "1", time.Now())
		for range 8 { // Beside these quiet connections, the refusals on n1 are those of one broken app.
			login(t, c.nodes[0], good)
		}
		for _, a := range []*aNode{c.nodes[0], c.nodes[1], edge} {
			subscribeMany(t, a, tokentest.HS256("another"+tokenSecret, tokentest.Claims{}), "/orders/*")
		}
		time.Sleep(untilVerdict)
		for a, nodes := range map[*aNode]string{c.nodes[0]: " on n2:", edge: " on e1 and n2:"} {
			h := a.health(t)
			if len(h.Problems) != 1 || h.Problems[0].Key != "refused signature" || !strings.Contains(h.Problems[0].Title, nodes) {
				t.Errorf("%s: want one problem with %q, got %+v", a.cfg.NodeID, nodes, h)
			}
		}
		login(t, c.nodes[1], good)
		login(t, edge, good)
		time.Sleep(5 * time.Second)
		h := edge.health(t)
		if h.Level != health.OK {
			t.Errorf("with the right secret: %+v", h)
		}
	})
}

func TestFailingHandshakesOfAppsButNotOfScanners(t *testing.T) {
	t.Parallel()
	ca, other, dir := certtest.NewCA(t), certtest.NewCA(t), t.TempDir()
	simnet.Bubble(t, func(t *testing.T) {
		k := &aKafka{brokers: kafkatest.Fake(t).Brokers()}
		a := startCluster(t, k, 1, k.topic(t, 1, nil), func(cfg *config.Config) {
			cfg.Groups = 1
			cfg.TLS.Cert, cfg.TLS.Key = ca.Write(t, dir, 7)
			cfg.TLS.ClientCA = dir + "/clients.pem"
			certtest.WriteFile(t, cfg.TLS.ClientCA, ca.PEM)
		}).nodes[0]
		send := func(text string) func(net.Conn) {
			return func(conn net.Conn) {
				_, _ = io.WriteString(conn, text)
				_, _ = io.Copy(io.Discard, conn)
			}
		}
		handshake := func(cfg *tls.Config) func(net.Conn) {
			cfg.ServerName = "127.0.0.1"
			return func(conn net.Conn) { _, _ = io.Copy(io.Discard, tls.Client(conn, cfg)) }
		}
		giveUp := func(conn net.Conn) {
			_ = conn.SetReadDeadline(time.Now().Add(-time.Second))
			handshake(&tls.Config{RootCAs: ca.Pool()})(conn)
		}
		foreign := other.Pair(t, 1)
		for _, c := range []struct {
			name   string
			client func(net.Conn)
			want   refusals.Reason
		}{
			{"a TCP health check", func(net.Conn) {}, ""},
			{"a scan for HTTP", send("GET / HTTP/1.0\r\n\r\n"), ""},
			{"a scan for SSH", send("SSH-2.0-scanner\r\n"), ""},
			{"a scan for old versions", handshake(&tls.Config{MinVersion: tls.VersionTLS10, MaxVersion: tls.VersionTLS11}), ""},
			{"a TLS health check", handshake(&tls.Config{RootCAs: ca.Pool()}), ""},
			{"a client that gives up", giveUp, ""},
			{"an app that does not trust the node", handshake(&tls.Config{RootCAs: other.Pool()}), refusals.TLS},
			{"an app that the node does not trust", handshake(&tls.Config{
				RootCAs: ca.Pool(), GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &foreign, nil },
			}), refusals.TLS},
			{"an app with ws://", send("GET /ws HTTP/1.1\r\nHost: a\r\n\r\n"), refusals.PlainHTTP},
			{"apps without certificates", handshake(&tls.Config{RootCAs: ca.Pool()}), refusals.NoCertificate},
		} {
			for i := range 20 {
				host := "client"
				if c.want == refusals.NoCertificate {
					host = fmt.Sprint("client", i)
				}
				conn, err := simnet.Of(t).Process(host).Dial(t.Context(), "tcp", a.node.Addr())
				if err != nil {
					t.Fatal(err)
				}
				c.client(conn)
				_ = conn.Close()
			}
			time.Sleep(untilVerdict)
			if a.refusedFor() != string(c.want) {
				t.Errorf("%s: the reason is %q, want %q", c.name, a.refusedFor(), c.want)
			}
			time.Sleep(refusals.Window)
		}
	})
}

// The clients of key sets and webhooks use the real network, so this test runs in real time.
func TestRefusalsForKeySetAndWebhook(t *testing.T) {
	t.Parallel()
	service := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/deny" {
			w.WriteHeader(http.StatusBadGateway)
		}
		_, _ = io.WriteString(w, `{"allow":false}`)
	}))
	t.Cleanup(service.Close)
	address, err := url.Parse(service.URL)
	if err != nil {
		t.Fatal(err)
	}
	key, _ := certtest.NewKey(t)
	shared := tokentest.HS256(tokenSecret, tokentest.Claims{"sub": "anna"})
	k := &aKafka{brokers: kafkatest.Fake(t).Brokers()}
	k.create(t, "orders", 1, nil)
	nodes := map[refusals.Reason]*aNode{}
	for reason, c := range map[refusals.Reason]struct {
		token   string
		keySet  *url.URL
		webhook *webhook.Config
	}{
		refusals.KeySet:        {tokentest.Sign("ES256", key, tokentest.Claims{"kid": "new"}, tokentest.Claims{"sub": "anna"}), address, nil},
		refusals.Webhook:       {shared, nil, &webhook.Config{URL: address}},
		refusals.WebhookDenies: {shared, nil, &webhook.Config{URL: address.JoinPath("/deny"), Timeout: waitTime}},
	} {
		nodes[reason] = startCluster(t, k, 1, "orders", func(cfg *config.Config) {
			cfg.Groups, cfg.Webhook = 1, c.webhook
			cfg.Auth = &jwtauth.Config{Secret: func() []byte { return []byte(tokenSecret) }, JWKS: c.keySet, Claim: "tidewire"}
		}).nodes[0]
		subscribeMany(t, nodes[reason], c.token, "/orders/*")
	}
	for reason, a := range nodes {
		eventually(t, "the reason "+string(reason), func() bool { return a.refusedFor() == string(reason) })
	}
}
