package admin

import (
	"net"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/tidewire/tidewire/server/config"
	"github.com/tidewire/tidewire/wsedge/httpapi"
)

// The admin port refuses browsers that call it by an unknown host name, which a site may have made
// to lead here (DNS rebinding). It answers to the names of the node, and to programs other than
// browsers.
func TestAdminPortAnswersToItsNames(t *testing.T) {
	for _, tc := range []struct {
		listen, host string
		browser      bool
		token        string
		want         int
	}{
		{"0.0.0.0", "evil.example:8081", true, "", 403},
		{"0.0.0.0", "tidewire.example:8081", true, "Bearer x", 200}, // PowerShell calls itself a browser, but sends a token, which is checked later
		{"0.0.0.0", "tidewire.monitoring.svc:8081", false, "", 200}, // Prometheus, probes, tidectl
		{"0.0.0.0", "admin.example.com", true, "", 200},             // TIDEWIRE_HOSTS
		{"0.0.0.0", "n1.internal:8081", true, "", 200},              // the name that other nodes use
		{"0.0.0.0", "n1:8081", true, "", 200},
		{"0.0.0.0", "10.0.0.1:8081", true, "", 200},
		{"0.0.0.0", "localhost:8081", true, "", 200},
		{"127.0.0.1", "evil.example:8081", false, "", 403},
		{"127.0.0.1", "n1.internal:8081", false, "", 403},
		{"127.0.0.1", "admin.example.com", true, "", 200},
		{"127.0.0.1", "127.0.0.1:8081", true, "", 200},
	} {
		r := httptest.NewRequest(http.MethodGet, "/status", nil)
		if r.Host = tc.host; tc.browser {
			r.Header.Set("User-Agent", "Mozilla/5.0")
		}
		r.Header.Set("Authorization", tc.token)
		w := answerAt(tc.listen, r)
		if w.Code != tc.want {
			t.Errorf("%s on %s, browser %v: %d, want %d: %s", tc.host, tc.listen, tc.browser, w.Code, tc.want, w.Body)
		}
	}
}

// Some monitoring programs call themselves a browser. /readyz answers them under any host name.
func TestReadinessAnswersToAnyName(t *testing.T) {
	r := httptest.NewRequest(http.MethodGet, "/readyz", nil)
	r.Host = "tidewire.example:8081"
	r.Header.Set("User-Agent", "Mozilla/5.0")
	if w := answerAt("0.0.0.0", r); w.Code != 200 {
		t.Errorf("%d: %s", w.Code, w.Body)
	}
}

// answerAt returns the answer of the admin port to a request, if the port listens at this address.
func answerAt(listen string, r *http.Request) *httptest.ResponseRecorder {
	cfg, addr := config.Defaults(), &net.TCPAddr{IP: net.ParseIP(listen), Port: 8081}
	cfg.NodeID, cfg.ClusterAdvertise, cfg.Hosts = "n1", "n1.internal:7070", httpapi.Hosts{"admin.example.com"}
	w := httptest.NewRecorder()
	checkHost(&cfg, addr, http.HandlerFunc(func(http.ResponseWriter, *http.Request) {})).ServeHTTP(w, r)
	return w
}
