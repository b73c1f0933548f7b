package proxytest

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/lab/e2e/nodetest"
	"github.com/tidewire/tidewire/lab/rig"
)

// quietTime is longer than any of the proxies' time limits for a silent connection, of which nginx
// has the longest: 60 s.
const quietTime = 65 * time.Second

// Behind nginx and HAProxy as HTTP proxies, clients can do everything that they can do without. The
// nodes know the clients' own addresses, and connections may be silent for longer than a proxy
// waits. When nodes are killed or stopped, clients lose nothing, whichever node the proxy leads
// them to.
func TestBehindHTTP(t *testing.T) {
	t.Parallel()
	p := findProxies(t)
	c := startCluster(t, 3, "TIDEWIRE_TRUSTED_PROXIES=127.0.0.1",
		"TIDEWIRE_ISOLATION_GRACE=2m") // a machine that stands still is no reason to send clients elsewhere
	doors := []*door{p.nginxDoor(t, c), p.prefixDoor(t, c), p.haproxyDoor(t, c)}

	tick := clock(t, c)
	var quiet, moving []*watcher
	for _, d := range doors {
		quiet = append(quiet, d.watch(t, "/quiet/*", "127.0.0.1"), d.stream(t, "/quiet/*", "127.0.0.1"))
		moving = append(moving, d.watch(t, "/ticks/clock", "127.0.0.1"), d.stream(t, "/ticks/clock", "127.0.0.1"))
	}
	since := time.Now()
	for i, d := range doors {
		d.serves(t, c, fmt.Sprintf("127.0.1.%d", i+1))
	}

	tick.Reset(time.Second)                   // records matter again when nodes end
	time.Sleep(quietTime - time.Since(since)) // there is no condition to wait for, because nothing should happen
	tick.Reset(clockPace)
	waitContinued(t, "the quiet time is over", moving)
	for _, w := range quiet {
		if n := w.lost.Load(); n != 0 {
			t.Errorf("%s: silent for %s, and lost its connection %d times", w.name, quietTime, n)
		}
	}

	for i, n := range c.nodes {
		how := []syscall.Signal{syscall.SIGKILL, syscall.SIGTERM, syscall.SIGKILL}[i]
		n.End(how)
		waitContinued(t, fmt.Sprintf("%s has ended by signal %d", n.Name, how), moving)
		n.Start(t)
		eventually(t, n.Name+" to be ready again", n.Ready)
	}
	for _, n := range c.nodes {
		n.End(syscall.SIGKILL)
	}
	for _, w := range moving {
		lost := w.lost.Load()
		eventually(t, w.name+" to try again while there is no node", func() bool { return t.Failed() || w.lost.Load() > lost+1 })
	}
	for _, n := range c.nodes {
		n.Start(t)
	}
	waitContinued(t, "all nodes are back", moving)
	for _, w := range moving {
		if w.lost.Load() == 0 {
			t.Errorf("%s never lost its connection: the test shows less than it should", w.name)
		}
	}
}

// waitContinued waits until each watcher has got records that were written since the call.
func waitContinued(t *testing.T, when string, all []*watcher) {
	t.Helper()
	var newest int64
	for _, w := range all {
		newest = max(newest, w.next.Load())
	}
	for _, w := range all {
		eventually(t, w.name+" to continue when "+when, func() bool { return t.Failed() || w.next.Load() > newest+10 })
	}
	if t.Failed() {
		t.FailNow()
	}
}

const clockPace = 20 * time.Millisecond

// clock writes a number to /ticks/clock at each tick, until the test ends.
func clock(t *testing.T, c *cluster) (tick *time.Ticker) {
	t.Helper()
	p := kafkatest.NewProducer(t, c.kafka.Brokers())
	ctx, cancel := context.WithCancel(context.Background())
	var writer sync.WaitGroup
	tick = time.NewTicker(clockPace)
	writer.Go(func() {
		defer tick.Stop()
		for n := 1; ; n++ {
			p.Produce(&kafkatest.Record{Topic: "ticks", Key: []byte("clock"), Value: []byte(strconv.Itoa(n))})
			select {
			case <-tick.C:
			case <-ctx.Done():
				return
			}
		}
	})
	t.Cleanup(func() { cancel(); writer.Wait() })
	return tick
}

func (p proxies) nginxDoor(t *testing.T, c *cluster) *door {
	t.Helper()
	cert, key, _, pool := certificate(t)
	addr := freeAddr(t)
	site := c.nodesOf(t, configuration(t, "nginx\n# /etc/nginx/conf.d/tidewire.conf"))
	p.startNginx(t, addr, httpOf(fill(t, site, "listen 443 ", "listen "+addr+" ", "/etc/ssl/live.example.com.crt", cert, "/etc/ssl/live.example.com.key", key)))
	return &door{name: "nginx", url: "https://" + addr + "/", pool: pool}
}

// prefixDoor is nginx with a site that has Tidewire below the path /live/.
func (p proxies) prefixDoor(t *testing.T, c *cluster) *door {
	t.Helper()
	cert, key, _, pool := certificate(t)
	addr := freeAddr(t)
	site := c.nodesOf(t, configuration(t, "nginx\n# /etc/nginx/conf.d/tidewire.conf"))
	p.startNginx(t, addr, httpOf(fill(t, site, "listen 443 ", "listen "+addr+" ", "/etc/ssl/live.example.com.crt", cert, "/etc/ssl/live.example.com.key", key,
		"location / {\n        proxy_pass http://tidewire;", "location /live/ {\n        proxy_pass http://tidewire/;",
		"location /history {\n        proxy_pass http://tidewire;", "location /live/history {\n        proxy_pass http://tidewire/history;",
		"location /state {\n        proxy_pass http://tidewire;", "location /live/state {\n        proxy_pass http://tidewire/state;",
		"location = /sse {\n        proxy_pass http://tidewire;", "location = /live/sse {\n        proxy_pass http://tidewire/sse;")))
	return &door{name: "nginx below /live/", url: "https://" + addr + "/live/", pool: pool}
}

func (p proxies) haproxyDoor(t *testing.T, c *cluster) *door {
	t.Helper()
	_, _, both, pool := certificate(t)
	addr := freeAddr(t)
	config := c.nodesOf(t, configuration(t, "haproxy\n# /etc/haproxy/haproxy.cfg, for HTTP"))
	p.startHAProxy(t, addr, fill(t, config, "bind :443 ", "bind "+addr+" ", "/etc/ssl/live.example.com.pem", both))
	return &door{name: "HAProxy", url: "https://" + addr + "/", pool: pool}
}

// serves checks that everything that a node offers works through this door, and that the nodes know
// the client's address, which is from.
func (d *door) serves(t *testing.T, c *cluster, from string) {
	t.Helper()
	subject := "/chat/" + strings.ReplaceAll(d.name, " ", "") + "//1" // proxies merge slashes in paths, but not in this parameter
	watchers := []*watcher{d.watch(t, subject, from), d.stream(t, subject, from)}
	eventually(t, "the nodes to know two clients of "+from+", behind "+d.name, func() bool { return count(c.remotes(), from) == 2 })

	client := &http.Client{Transport: d.transport(from, true)}
	defer client.CloseIdleConnections()
	const records = 20
	for n := 1; n <= records; n++ {
		ask(t, client, http.MethodPost, d.url+"publish?subject="+subject, strconv.Itoa(n))
	}
	for _, w := range watchers {
		eventually(t, w.name+" to get what was published", func() bool { return t.Failed() || w.next.Load() == records+1 })
	}
	if answer := ask(t, client, http.MethodGet, d.url+"asyncapi.json", ""); !strings.Contains(string(answer), `"wss"`) {
		t.Errorf("%s: the answer sends clients to a port without TLS: %.300s", d.name, answer)
	}
	// Any node may answer, also one that lags a little and does not have all records yet. A proxy
	// keeps an idle connection for some seconds at least, so this loop sees it.
	eventually(t, "the history of "+subject+", and "+d.name+" to keep a connection to a node for the next request", func() bool {
		var all []struct {
			Subject string
			Headers map[string]string
		}
		answer := ask(t, client, http.MethodGet, d.url+"history?subject="+subject+"&limit=100", "")
		if err := json.Unmarshal(answer, &all); err != nil {
			t.Fatalf("%s: history: %v %.300s", d.name, err, answer)
		}
		if len(all) > 0 && (all[0].Headers["order_id"] != "7" || all[0].Headers["a.b"] != "8") {
			t.Errorf("%s: a record lacks headers: %.300s", d.name, answer)
			return true
		}
		return len(all) == records && all[0].Subject == subject && c.kept() > 0
	})
}

// Proxies pass on every answer, also one with the longest header, and a 503 that all nodes give.
// They do not take the nodes for dead after that: the next request is served.
func TestAnswersPass(t *testing.T) {
	t.Parallel()
	p := findProxies(t)
	vector := "[" + strings.Repeat("[499,31000000000,12345678],", 500) + "]"
	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case "/asyncapi.json":
			w.WriteHeader(http.StatusServiceUnavailable)
		case "/history":
			w.Header().Set("Tidewire-Vector", vector)
		}
	}))
	t.Cleanup(node.Close)
	addr := node.Listener.Addr().String()
	c := &cluster{nodes: []*nodetest.Node{{Node: &rig.Node{Client: addr, Admin: addr}}}}
	for _, d := range []*door{p.nginxDoor(t, c), p.prefixDoor(t, c), p.haproxyDoor(t, c)} {
		client := &http.Client{Transport: d.transport("127.0.0.1", true), Timeout: waitTime}
		defer client.CloseIdleConnections()
		get := func(path string, want int) http.Header {
			res, err := client.Get(d.url + path)
			if err != nil {
				t.Fatalf("%s: %v", d.name, err)
			}
			_ = res.Body.Close()
			if res.StatusCode != want {
				t.Errorf("%s: /%s: %s, not %d", d.name, path, res.Status, want)
			}
			return res.Header
		}
		for range 4 {
			get("asyncapi.json", http.StatusServiceUnavailable)
		}
		if get("history?subject=/wide/*", http.StatusOK).Get("Tidewire-Vector") != vector {
			t.Errorf("%s: the history lacks its vector", d.name)
		}
	}
}

func count(all []string, one string) (n int) {
	return len(slices.DeleteFunc(all, func(s string) bool { return s != one }))
}

// kept returns how many idle connections the nodes have now.
func (c *cluster) kept() (n int) {
	for _, node := range c.nodes {
		body := node.Get("/metrics")
		for line := range strings.Lines(string(body)) {
			name, value, _ := strings.Cut(strings.TrimSpace(line), " ")
			v, _ := strconv.ParseFloat(value, 64)
			switch name {
			case "tidewire_open_sockets":
				n += int(v)
			case "tidewire_connections":
				n -= int(v)
			}
		}
	}
	return n
}
