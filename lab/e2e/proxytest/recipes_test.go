package proxytest

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/golang-jwt/jwt/v5"

	"github.com/tidewire/tidewire/lab/e2e/nodetest"
)

// recipePage runs the manual's code when the client's error names WebSockets, and reports what it sees.
const recipePage = `<!doctype html><script type="module">
import { Tidewire } from '/app/tidewire.js';
const report = (text) => fetch('/app/report', { method: 'POST', body: text });
addEventListener('error', (e) => report(e.message));
addEventListener('unhandledrejection', (e) => report(String(e.reason)));
const token = async () => (await fetch('/app/login')).text();
const show = (m) => report('shown ' + m.data.text);
const once = (source, name) => new Promise((resolve) => source.addEventListener(name, resolve));
const refuses = (url) => { const es = new EventSource(url); return once(es, 'error').then(() => es.readyState === EventSource.CLOSED); };

await report('refused without a cookie: ' + await refuses('/sse?subject=/chat/anna'));
const k = new Tidewire({ nodes: [location.origin], token });
const { error } = await new Promise((resolve) => k.on('connecting', (e) => e.error && resolve(e)));
await k.close();
await report(error.message);
await token();
await report('refused for another user: ' + await refuses('/sse?subject=/chat/ben'));
await report('a publish with the cookie alone: ' + (await fetch('/publish?subject=/chat/anna', { method: 'POST', body: '{}' })).status);
%s
await once(es, 'live');
await send({ text: 'hello' }, crypto.randomUUID());
</script>`

// A real browser is behind the manual's nginx, which here also blocks WebSockets. It reads with its
// cookie, and publishes over HTTP.
func TestEventSourceWithACookieWhereWebSocketsAreBlocked(t *testing.T) {
	t.Parallel()
	p, chromium := findProxies(t), findChromium(t)
	const secret = "a secret that this test alone has, and nobody else"
	c := startCluster(t, 1, "TIDEWIRE_AUTH=jwt", "TIDEWIRE_AUTH_JWT_SECRET="+secret, "TIDEWIRE_USER_SUB=/chat/${sub}", "TIDEWIRE_USER_PUB=/chat/${sub}")
	token, err := jwt.NewWithClaims(jwt.SigningMethodHS256, jwt.MapClaims{"sub": "anna", "exp": jwt.NewNumericDate(time.Now().Add(time.Hour))}).SignedString([]byte(secret))
	if err != nil {
		t.Fatal(err)
	}
	html := fmt.Sprintf(recipePage, configuration(t, "js\n// Without WebSockets"))
	reports := make(chan string, 16)
	routes := http.NewServeMux()
	routes.HandleFunc("/app/{$}", func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, html) })
	routes.HandleFunc("/app/tidewire.js", func(w http.ResponseWriter, r *http.Request) {
		http.ServeFile(w, r, "../../../cmd/tidewire-demo/page/tidewire.js")
	})
	routes.HandleFunc("/app/login", func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Set-Cookie", "token="+token+"; Path=/; Secure; HttpOnly; SameSite=Strict")
		_, _ = io.WriteString(w, token)
	})
	routes.HandleFunc("/app/report", func(_ http.ResponseWriter, r *http.Request) {
		text, _ := io.ReadAll(r.Body) // a part of it fails the comparison
		reports <- string(text)
	})
	app := httptest.NewServer(routes)
	t.Cleanup(app.Close)

	cert, key, _, _ := certificate(t)
	addr := freeAddr(t)
	cookieMap, cookieHeader, _ := strings.Cut(configuration(t, "nginx\n# beside the other map"), "# in server")
	site := fill(t, c.nodesOf(t, configuration(t, "nginx\n# /etc/nginx/conf.d/tidewire.conf")),
		"listen 443 ", "listen "+addr+" ", "/etc/ssl/live.example.com.crt", cert, "/etc/ssl/live.example.com.key", key,
		"proxy_set_header Upgrade $http_upgrade;", "",
		"    location / {", "#"+cookieHeader+"location /app/ { proxy_pass "+app.URL+"; }\nlocation / {")
	p.startNginx(t, addr, httpOf(cookieMap+site))

	browser := exec.Command(chromium, "--headless", "--no-sandbox", "--disable-gpu", "--disable-background-networking", "--disable-component-update",
		"--no-proxy-server", "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1", "--ignore-certificate-errors",
		"--remote-debugging-port=0", // keeps it running
		"--user-data-dir="+t.TempDir(), "https://"+addr+"/app/")
	nodetest.Program(t, "chromium", browser)
	t.Cleanup(func() { _ = syscall.Kill(-browser.Process.Pid, syscall.SIGKILL) }) // with its helper processes
	for _, want := range []string{
		"refused without a cookie: true",
		"the connection failed (no node is reachable, or the network or a proxy blocks WebSockets)",
		"refused for another user: true",
		"a publish with the cookie alone: 401",
		"shown hello",
	} {
		select {
		case got := <-reports:
			if got != want {
				t.Fatalf("the page reports %q, want %q", got, want)
			}
		case <-time.After(waitTime):
			t.Fatalf("the page does not report %q", want)
		}
	}
}

// findChromium follows TIDEWIRE_TEST_BROWSER, as the package browsertest does.
func findChromium(t *testing.T) string {
	t.Helper()
	named := os.Getenv("TIDEWIRE_TEST_BROWSER")
	if named == "off" {
		t.Skip("NOT RUN: TIDEWIRE_TEST_BROWSER=off")
	}
	if named != "" && named != "required" {
		return named
	}
	for _, name := range []string{"chromium-headless-shell", "chromium"} {
		if path, err := exec.LookPath(name); err == nil {
			return path
		}
	}
	if named == "required" {
		t.Fatal("TIDEWIRE_TEST_BROWSER=required: there is no Chromium")
	}
	t.Skip("NOT RUN: there is no Chromium (apt-get install chromium-headless-shell)")
	return ""
}
