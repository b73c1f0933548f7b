package main

import (
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

func TestWebSocketToThePageIsToldThePath(t *testing.T) {
	r, answer := httptest.NewRequest(http.MethodGet, "http://127.0.0.1:8080/", nil), httptest.NewRecorder()
	r.Header.Set("Upgrade", "websocket")
	guard(&options{pagePort: 8080}, http.FileServerFS(pageFiles())).ServeHTTP(answer, r)
	if answer.Code != http.StatusNotFound || !strings.Contains(answer.Body.String(), "/ws?subject=") {
		t.Errorf("%d %.100s", answer.Code, answer.Body)
	}
}

// The README's commands got 404 and 405 from the page's file server after the reader had stopped the node.
func TestAStoppedNodeSaysHowToStartIt(t *testing.T) {
	standIn := newStandIn("n1", newWeb(&nodes{cfg: options{clientPorts: []int{8080}}}))
	for request, isPage := range map[string]bool{
		"GET /": true, "GET /app.js": true, "GET /demo/status": true,
		"POST /publish": false, "GET /state": false, "GET /history": false, "GET /sse": false, "GET /ws": false,
	} {
		method, path, _ := strings.Cut(request, " ")
		r, answer := httptest.NewRequest(method, "http://127.0.0.1:8080"+path, nil), httptest.NewRecorder()
		if path == "/ws" {
			r.Header.Set("Upgrade", "websocket")
		}
		standIn.ServeHTTP(answer, r)
		saysSo := answer.Code == http.StatusServiceUnavailable && strings.Contains(answer.Body.String(), "n1 is stopped: start it again")
		if isPage && answer.Code != http.StatusOK || !isPage && !saysSo {
			t.Errorf("%s: %d %.100s", request, answer.Code, answer.Body)
		}
	}
}

// A node refuses to start if its admin port has no token and is not on loopback. This test opens no such port.
func TestOnlyClientPortsLeaveLoopback(t *testing.T) {
	for _, c := range []struct {
		host, admin, page string
		hasLink           bool
	}{
		{"0.0.0.0", "127.0.0.1:8081", "127.0.0.1:8080", true},
		{"0.0.0.0", "127.0.0.1:8081", "localhost:8080", true},
		{"0.0.0.0", "127.0.0.1:8081", "192.0.2.1:8080", false},
		{"192.0.2.1", "127.0.0.1:8081", "192.0.2.1:8080", false},
		{"::1", "[::1]:8081", "[::1]:8080", true},
		{"localhost", "localhost:8081", "127.0.0.1:8080", true},
	} {
		cfg := options{host: c.host, clientPorts: []int{8080}, adminPorts: []int{8081}, clusterPorts: []int{7070}}
		ns, err := newNodes(cfg, nil, t.TempDir())
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(ns.close)
		if s := ns.all[0].spec(); s.Admin != c.admin || s.Clients != net.JoinHostPort(c.host, "8080") {
			t.Errorf("%+v: the node listens at %s and %s", c, s.Clients, s.Admin)
		}
		spec := ns.all[0].spec()
		node, err := spec.config()
		if checksHost := node.ClientHosts() != nil; err != nil || checksHost != (c.host == "::1" || c.host == "localhost") {
			t.Errorf("%+v: the node checks Host: %v, %v", c, checksHost, err)
		}
		var welcome strings.Builder
		(&runningDemo{cfg: cfg}).printWelcome(&welcome)
		if !strings.Contains(welcome.String(), "consoles   http://"+c.admin+"/") {
			t.Errorf("%+v: the demo prints %s", c, &welcome)
		}
		answer := httptest.NewRecorder()
		ns.web.ServeHTTP(answer, httptest.NewRequest(http.MethodGet, "http://"+c.page+"/demo/config", nil))
		if answer.Code != http.StatusOK || strings.Contains(answer.Body.String(), `"admin":8081`) != c.hasLink {
			t.Errorf("%+v: the page gets %d %s", c, answer.Code, answer.Body)
		}
	}
}

// A tab from an earlier run has its buttons before all nodes are ready.
func TestNoNodeIsCrashedWhileTheDemoStarts(t *testing.T) {
	ns, err := newNodes(options{host: "127.0.0.1", clientPorts: []int{8080}}, nil, t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	defer ns.close()
	r := httptest.NewRequest(http.MethodPost, "http://127.0.0.1:8080/demo/crash?node=n1", nil)
	r.Header.Set("Origin", "http://127.0.0.1:8080")
	answer := httptest.NewRecorder()
	ns.web.ServeHTTP(answer, r)
	if answer.Code != http.StatusConflict || !strings.Contains(answer.Body.String(), "still starting") {
		t.Errorf("%d %s", answer.Code, answer.Body)
	}
}

// A start is accepted only if the node will run. A repeated start does no harm.
func TestStartOfAStoppingNodeIsRefused(t *testing.T) {
	ns, err := newNodes(options{host: "127.0.0.1", clientPorts: []int{8080}}, nil, t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	defer ns.close()
	ns.isUp.Store(true)
	ns.all[0].cancel = func() {} // The node has no process, so its stop never ends.
	post := func(what string, wantCode int, wantText string) {
		t.Helper()
		r := httptest.NewRequest(http.MethodPost, "http://127.0.0.1:8080/demo/"+what+"?node=n1", nil)
		r.Header.Set("Origin", "http://127.0.0.1:8080")
		answer := httptest.NewRecorder()
		ns.web.ServeHTTP(answer, r)
		if answer.Code != wantCode || !strings.Contains(answer.Body.String(), wantText) {
			t.Errorf("%s of a node that is %s: %d %s", what, ns.all[0].state, answer.Code, answer.Body)
		}
	}
	for _, end := range []string{"stop", "crash"} {
		ns.all[0].state = running
		post("start", http.StatusAccepted, "")
		post(end, http.StatusAccepted, "")
		post("start", http.StatusConflict, "still stopping")
	}
}

func TestButtonsWorkOverIPv6(t *testing.T) {
	ns, err := newNodes(options{host: "::1", clientPorts: []int{8080}}, nil, t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	defer ns.close()
	ns.isUp.Store(true)
	for _, c := range []struct {
		host, origin string
		want         int
	}{
		{"[::1]:8080", "http://[::1]:8080", http.StatusAccepted},
		{"[::1]:8080", "http://[::1]:3000", http.StatusForbidden},
		{"other.example:8080", "http://other.example:8080", http.StatusForbidden},
	} {
		r := httptest.NewRequest(http.MethodPost, "http://"+c.host+"/demo/crash?node=n1", nil)
		r.Header.Set("Origin", c.origin)
		answer := httptest.NewRecorder()
		ns.web.ServeHTTP(answer, r)
		if answer.Code != c.want {
			t.Errorf("%+v: %d %s", c, answer.Code, answer.Body)
		}
	}
}

// The page has no login, and is also served where no node checks its requests: for a stopped node, and in Compose.
func TestPageRefusesForwardedRequests(t *testing.T) {
	standIn := func(host string) http.Handler {
		return newStandIn("n1", newWeb(&nodes{cfg: options{host: host, clientPorts: []int{8080}}}))
	}
	compose := externalCluster{cfg: options{host: "0.0.0.0", pagePort: 8080, admin: []string{"n1:8081"}}}
	for name, c := range map[string]struct {
		handler http.Handler
		want    int
	}{
		"stopped node":      {standIn("127.0.0.1"), http.StatusForbidden},
		"Compose":           {compose.handler(), http.StatusForbidden},
		"opened with -host": {standIn("0.0.0.0"), http.StatusOK},
	} {
		r, answer := httptest.NewRequest(http.MethodGet, "http://127.0.0.1:8080/demo/config", nil), httptest.NewRecorder()
		r.Header.Set("X-Forwarded-For", "203.0.113.7")
		if c.handler.ServeHTTP(answer, r); answer.Code != c.want {
			t.Errorf("%s: %d %.100s", name, answer.Code, answer.Body)
		}
	}
}
