package main

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

// For a cluster that the demo did not start, the page shows the nodes that an admin port lists, and
// the others as stopped. It says how to stop a node, but does not stop it.
func TestPageOfAnotherCluster(t *testing.T) {
	admin := httptest.NewServer(http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
		if r.URL.String() != "/status?cluster=true" || r.Header.Get("Authorization") != "Bearer the token" {
			http.Error(rw, "no", http.StatusUnauthorized)
			return
		}
		_, _ = rw.Write([]byte(`{"nodes":[{"node":"n1","ready":true,"connections":3,"groups":[{"group":0,"leader":"n1"}]},{"node":"n3"}],"unreachable":{"n2":"gone"}}`))
	}))
	defer admin.Close()
	cfg := options{
		host: "127.0.0.1", clientPorts: []int{1, 2, 3}, adminPorts: []int{4, 5, 6}, pagePort: 8000,
		admin: []string{"127.0.0.1:1", strings.TrimPrefix(admin.URL, "http://")}, // nothing listens at the first
	}
	h := (&externalCluster{cfg: cfg, token: "the token"}).handler()
	ask := func(method, host, path string) *httptest.ResponseRecorder {
		r := httptest.NewRequest(method, path, nil)
		r.Host = host
		w := httptest.NewRecorder()
		h.ServeHTTP(w, r)
		return w
	}
	var s statusView
	if err := json.Unmarshal(ask("GET", "127.0.0.1:8000", "/demo/status").Body.Bytes(), &s); err != nil {
		t.Fatal(err)
	}
	if len(s.Nodes) != 3 || s.Nodes[0].State != running || s.Nodes[0].Connections != 3 || s.Nodes[1].State != stopped || s.Nodes[2].State != running || s.Nodes[2].Ready || len(s.Groups) != 1 {
		t.Errorf("status %+v", s)
	}
	if body := ask("GET", "localhost:8000", "/demo/config").Body.String(); !strings.Contains(body, `"manual":"docker compose"`) || !strings.Contains(body, `"port":2,"admin":5`) {
		t.Errorf("config %s", body)
	}
	if code := ask("POST", "127.0.0.1:8000", "/demo/stop?node=n1").Code; code < 400 {
		t.Errorf("stop: %d", code)
	}
	if code := ask("GET", "evil.example:8000", "/demo/status").Code; code != http.StatusForbidden {
		t.Errorf("by another name: %d", code)
	}
}

func TestAdminAddressesHaveNoScheme(t *testing.T) {
	if got, err := addresses("https://n1"); err == nil {
		t.Errorf("the demo accepts %q, and would send the token without TLS", got)
	}
}
