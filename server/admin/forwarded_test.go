package admin

import (
	"net/http"
	"net/http/httptest"
	"net/netip"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/internal/secret"
	"github.com/tidewire/tidewire/server/config"
)

// An admin port without a login serves a proxy's client only if a trusted proxy says that it is on this machine.
func TestAdminPortWithoutLoginRefusesForwardedRequests(t *testing.T) {
	const trusted, other = "127.0.0.1:5000", "127.0.0.2:5000"
	for _, c := range []struct {
		remote, header, value string
		hasToken, isRefused   bool
	}{
		{other, "Accept", "*/*", false, false},
		{trusted, "X-Forwarded-For", "127.0.0.1", false, false},
		{other, "X-Forwarded-For", "203.0.113.7", true, false},
		{other, "X-Forwarded-For", "203.0.113.7", false, true},
		{trusted, "X-Forwarded-For", "203.0.113.7", false, true},
		{other, "X-Forwarded-For", "127.0.0.1", false, true},
		{other, "Forwarded", "for=127.0.0.1", false, true},
		{trusted, "Via", "1.1 proxy", false, true},
	} {
		g := newGuard(&config.AdminAccess{})
		g.limits.TrustedProxies = []netip.Prefix{netip.MustParsePrefix("127.0.0.1/32")}
		if c.hasToken {
			g.access.Token = secret.Of(testToken)
		}
		handler := g.protect(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if g.authenticated(r) { // The route /readyz gives its reasons on this condition.
				_, _ = w.Write([]byte("no leader"))
			}
		}))
		ask := func(request string) *httptest.ResponseRecorder {
			method, path, _ := strings.Cut(request, " ")
			r, w := httptest.NewRequest(method, path, nil), httptest.NewRecorder()
			r.RemoteAddr = c.remote
			r.Header.Set(c.header, c.value)
			r.Header.Set("Authorization", "Bearer "+testToken)
			handler.ServeHTTP(w, r)
			return w
		}
		if w := ask("GET /healthz"); w.Code != http.StatusOK {
			t.Errorf("%+v: /healthz answers %d", c, w.Code)
		}
		if w := ask("GET /readyz"); w.Code != http.StatusOK || strings.Contains(w.Body.String(), "no leader") == c.isRefused {
			t.Errorf("%+v: /readyz answers %d %s", c, w.Code, w.Body)
		}
		if w := ask("GET /metrics"); (w.Code != http.StatusOK) != c.isRefused {
			t.Fatalf("%+v: /metrics answers %d %s", c, w.Code, w.Body)
		}
		if !c.isRefused {
			continue
		}
		for _, request := range []string{
			"GET /", "GET /status", "GET /explain?subject=/a/b", "GET /sessions", "GET /members", "GET /debug/pprof/", "GET /other",
			"GET /console/", "GET /console/app.js", "GET /console/ws", "POST /console/login", "POST /admin/revoke", "GET /healthz/../status",
		} {
			if w := ask(request); w.Code != http.StatusForbidden || !strings.Contains(w.Body.String(), "set TIDEWIRE_ADMIN_TOKEN") {
				t.Errorf("%+v: %s answers %d %s", c, request, w.Code, w.Body)
			}
		}
	}
}
