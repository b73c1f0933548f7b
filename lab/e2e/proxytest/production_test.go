package proxytest

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/coder/websocket"
	"github.com/twmb/franz-go/pkg/kfake"

	"github.com/tidewire/tidewire/internal/testutil/certtest"
	"github.com/tidewire/tidewire/internal/testutil/tokentest"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/lab/e2e/nodetest"
	"github.com/tidewire/tidewire/server/config"
)

// Three nodes with the settings of docs/production.md serve a page of the allowed origin behind each proxy of
// docs/proxies.md. Only addresses and paths are replaced.
func TestProductionBehindProxies(t *testing.T) {
	p := findProxies(t)
	ca, dir := certtest.NewCA(t), t.TempDir()
	certPEM, keyPEM := ca.Issue(t, 1, "live.example.com")
	cert, key, both := filepath.Join(dir, "live.crt"), filepath.Join(dir, "live.key"), filepath.Join(dir, "live.pem")
	certtest.WriteFile(t, cert, certPEM)
	certtest.WriteFile(t, key, keyPEM)
	certtest.WriteFile(t, both, append(certPEM, keyPEM...))

	t.Run("HTTP", func(t *testing.T) {
		clients, admins := startProduction(t, "")
		nginx, haproxy := p.startForHTTP(t, clients, admins, cert, key, both)
		chat(t, nginx, ca.Pool())
		chat(t, haproxy, ca.Pool())
	})
	t.Run("TCP", func(t *testing.T) {
		clients, admins := startProduction(t, "TIDEWIRE_PROXY_PROTOCOL=true\nTIDEWIRE_TLS_CERT="+cert+"\nTIDEWIRE_TLS_KEY="+key)
		nginx, haproxy := freeAddr(t), freeAddr(t)
		text := withNodes(t, configuration(t, "nginx\n# /etc/nginx/nginx.conf, beside http"), clients, admins)
		p.startNginx(t, nginx, fill(t, text, "listen 443;", "listen "+nginx+";"))
		text = withNodes(t, configuration(t, "haproxy\n# /etc/haproxy/haproxy.cfg, for TCP"), clients, admins)
		p.startCheckedHAProxy(t, haproxy, fill(t, text, "bind :443", "bind "+haproxy))
		chat(t, nginx, ca.Pool())
		chat(t, haproxy, ca.Pool())
	})
}

// startForHTTP starts both proxies with their configurations for HTTP, and returns their addresses.
func (p proxies) startForHTTP(t *testing.T, clients, admins []string, cert, key, both string) (nginx, haproxy string) {
	t.Helper()
	nginx, haproxy = freeAddr(t), freeAddr(t)
	text := withNodes(t, configuration(t, "nginx\n# /etc/nginx/conf.d/tidewire.conf"), clients, admins)
	p.startNginx(t, nginx, httpOf(fill(t, text, "listen 443 ", "listen "+nginx+" ", "/etc/ssl/live.example.com.crt", cert, "/etc/ssl/live.example.com.key", key)))
	text = withNodes(t, configuration(t, "haproxy\n# /etc/haproxy/haproxy.cfg, for HTTP"), clients, admins)
	p.startCheckedHAProxy(t, haproxy, fill(t, text, "bind :443 ", "bind "+haproxy+" ", "/etc/ssl/live.example.com.pem", both))
	return nginx, haproxy
}

func secretOf(file string) string { return file + "-0123456789abcdef0123456789abcdef" }

// productionBlock returns the block of docs/production.md that begins with this text.
func productionBlock(t *testing.T, language, begin string) string {
	t.Helper()
	b, err := os.ReadFile("../../../docs/production.md")
	if err != nil {
		t.Fatal(err)
	}
	_, rest, ok := strings.Cut(string(b), "```"+language+"\n"+begin)
	if !ok {
		t.Fatalf("docs/production.md has no block that begins with %q", begin)
	}
	text, _, _ := strings.Cut(rest, "```")
	return begin + text
}

// productionSettings returns the variables of each of the page's nodes, with more lines of settings, and the folder of
// their secrets. It starts a Kafka that requires TLS and their login. listen chooses each client and admin address.
func productionSettings(t *testing.T, listen func() string, more string) (etc string, nodes [][]string) {
	t.Helper()
	etc, ca := t.TempDir(), certtest.NewCA(t)
	openssl := exec.CommandContext(t.Context(), "sh", "-ec", productionBlock(t, "sh", "openssl req"))
	openssl.Dir = etc
	out, err := openssl.CombinedOutput()
	if err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	certtest.WriteFile(t, filepath.Join(etc, "kafka-ca.pem"), ca.PEM)
	kafka := kafkatest.Fake(t, kfake.SeedTopics(1, "prices", "chat", "orders"), kfake.TLS(&tls.Config{Certificates: []tls.Certificate{ca.Pair(t, 1)}}),
		kfake.EnableSASL(), kfake.Superuser("SCRAM-SHA-512", "tidewire", secretOf("kafka-password")))
	peers := nodetest.Peers(t, 3)
	for _, self := range peers {
		settings := fill(t, productionBlock(t, "ini", "# /etc/tidewire/tidewire.env"),
			"=:8080", "="+listen(), "=:8081", "="+listen(), "10.0.0.9", "127.0.0.1", "NODE_ID=n1", "NODE_ID="+string(self.ID),
			"kafka1:9093,kafka2:9093,kafka3:9093", strings.Join(kafka.Brokers(), ","), "#TIDEWIRE_KAFKA_TLS_CA", "TIDEWIRE_KAFKA_TLS_CA",
			"10.0.0.1:7070", peers[0].Addr, "10.0.0.2:7070", peers[1].Addr, "10.0.0.3:7070", peers[2].Addr,
			"/etc/tidewire", etc, "/var/lib/tidewire", t.TempDir())
		var env []string
		for line := range strings.Lines(settings + "TIDEWIRE_CLUSTER_LISTEN=" + self.Addr + "\n" + more) {
			name, value, ok := strings.Cut(strings.TrimSpace(line), "=")
			if !ok || strings.HasPrefix(name, "#") {
				continue
			}
			if strings.HasSuffix(name, "_FILE") && len(nodes) == 0 {
				certtest.WriteFile(t, value, []byte(secretOf(filepath.Base(value))))
			}
			env = append(env, name+"="+value)
		}
		nodes = append(nodes, env)
	}
	return etc, nodes
}

// startProduction starts the page's nodes in this process, with more lines of settings.
func startProduction(t *testing.T, more string) (clients, admins []string) {
	t.Helper()
	etc, settings := productionSettings(t, func() string { return "127.0.0.1:0" }, "TIDEWIRE_LOG_LEVEL=error\n"+more)
	var nodes []*nodetest.Served
	for _, env := range settings {
		for _, variable := range env {
			name, value, _ := strings.Cut(variable, "=")
			t.Setenv(name, value)
		}
		cfg, err := config.FromEnv()
		if err != nil {
			t.Fatal(err)
		}
		nodes = append(nodes, nodetest.Run(t, cfg))
	}
	adminCert, err := os.ReadFile(filepath.Join(etc, "admin.crt"))
	if err != nil {
		t.Fatal(err)
	}
	pool := x509.NewCertPool()
	pool.AppendCertsFromPEM(adminCert)
	operator := &http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: pool}, DisableKeepAlives: true}}
	for _, n := range nodes {
		n.WaitReady()
		ask(t, operator, http.MethodGet, "https://"+n.AdminAddr()+"/readyz", "")
		clients, admins = append(clients, n.Addr()), append(admins, n.AdminAddr())
	}
	return clients, admins
}

// startCheckedHAProxy returns when the health checks of all three nodes have passed. Until its first check, HAProxy
// sends clients to a node whatever that will answer.
func (p proxies) startCheckedHAProxy(t *testing.T, addr, config string) {
	t.Helper()
	stats := freeAddr(t)
	p.startHAProxy(t, addr, "    stats socket ipv4@"+stats+"\n"+config)
	eventually(t, "HAProxy's health checks to pass", func() bool {
		conn, err := net.Dial("tcp", stats)
		if err != nil {
			return false
		}
		defer conn.Close()
		_, _ = io.WriteString(conn, "show stat\n")
		table, _ := io.ReadAll(conn)
		if strings.Contains(string(table), "L7STS,400") {
			t.Fatalf("a node does not understand the health check:\n%s", table)
		}
		return strings.Count(string(table), "L7OK") == 3
	})
}

// chat subscribes and publishes as a page of www.example.com does, if live.example.com is the proxy.
func chat(t *testing.T, proxy string, pool *x509.CertPool) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), waitTime)
	defer cancel()
	ws, _, err := websocket.Dial(ctx, "wss://live.example.com/ws", &websocket.DialOptions{
		HTTPHeader: http.Header{"Origin": {"https://www.example.com"}},
		HTTPClient: &http.Client{Transport: &http.Transport{
			TLSClientConfig: &tls.Config{RootCAs: pool},
			DialContext: func(ctx context.Context, network, _ string) (net.Conn, error) {
				return new(net.Dialer).DialContext(ctx, network, proxy)
			},
		}},
	})
	if err != nil {
		t.Fatal(err)
	}
	defer ws.CloseNow()
	token := tokentest.HS256(secretOf("jwt-secret"), tokentest.Claims{
		"sub": "anna", "exp": time.Now().Add(time.Hour).Unix(), "tidewire": map[string]any{"sub": []string{"/chat/*"}, "pub": []string{"/chat/*"}},
	})
	for _, step := range []struct{ op, answer string }{
		{fmt.Sprintf(`{"op":"auth","token":%q}`, token), `"op":"authed"`},
		{`{"op":"sub","subject":"/chat/*"}`, `"op":"subbed"`},
		{fmt.Sprintf(`{"op":"pub","id":1,"subject":"/chat/1","data":%q}`, proxy), proxy},
	} {
		err := ws.Write(ctx, websocket.MessageText, []byte(step.op))
		var frame []byte
		for err == nil && !strings.Contains(string(frame), step.answer) {
			_, frame, err = ws.Read(ctx)
			if strings.Contains(string(frame), `"op":"error"`) {
				t.Fatalf("%s: %s", step.op, frame)
			}
		}
		if err != nil {
			t.Fatalf("%s: %v", step.op, err)
		}
	}
}
