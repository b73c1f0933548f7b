package admin

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/rs/zerolog"

	"github.com/tidewire/tidewire/internal/secret"
	"github.com/tidewire/tidewire/server/config"
)

// With the read token a request can read the state of the cluster. It gets nothing about clients,
// and changes nothing. The log has each change, and each refused attempt: from which address and
// with which credentials.
func TestAdminReadToken(t *testing.T) {
	const read = "to-look-at-it-only-1234"
	var log bytes.Buffer
	g := newGuard(&config.AdminAccess{Token: secret.Of(testToken), ReadToken: secret.Of(read)})
	g.log = zerolog.New(&log)
	h := g.protect(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	for _, tc := range []struct {
		method, path, token string
		cert                string
		want                int
		logged              string
	}{
		{"GET", "/metrics", read, "", 200, ""},
		{"GET", "/status", read, "", 200, ""},
		{"GET", "/members", read, "", 200, ""},
		{"GET", "/explain?subject=/t/k", read, "", 403, "the read token"},
		{"GET", "/sessions", read, "", 403, "the read token"},
		{"GET", "/admin/revocations", read, "", 403, "the read token"},
		{"GET", "/debug/pprof/heap", read, "", 403, "the read token"},
		{"GET", "/console/topics", read, "", 403, "the read token"},
		{"GET", "/console/topics", "", "", 401, ""},
		{"GET", "/console/offsets", read, "", 403, "the read token"},
		{"GET", "/console/offsets", "", "", 401, ""},
		{"GET", "/console/ws", read, "", 403, "the read token"},
		{"POST", "/members/remove", read, "", 403, "the read token"},
		{"POST", "/admin/revoke", read, "", 403, "the read token"},
		{"GET", "/status", "", "", 401, ""},
		{"GET", "/status", read + "x", "", 401, "wrong token"},
		{"GET", "/sessions", testToken, "", 200, ""},
		{"POST", "/members/remove", testToken, "", 200, `"by":"token"`},
		{"POST", "/admin/revoke", "", "olga", 200, `"by":"certificate of CN=olga"`},
	} {
		log.Reset()
		r := httptest.NewRequest(tc.method, tc.path, nil)
		if tc.token != "" {
			r.Header.Set("Authorization", "Bearer "+tc.token)
		}
		if tc.cert != "" {
			r.TLS = &tls.ConnectionState{VerifiedChains: [][]*x509.Certificate{{{Subject: pkix.Name{CommonName: tc.cert}}}}}
		}
		w := httptest.NewRecorder()
		h.ServeHTTP(w, r)
		said := log.String()
		if w.Code != tc.want || !strings.Contains(said, tc.logged) || (said != "") != (tc.logged != "") ||
			tc.logged != "" && !strings.Contains(said, `"remote":"192.0.2.1:1234"`) {
			t.Errorf("%s %s: %d, want %d; the log says %s, want %s", tc.method, tc.path, w.Code, tc.want, said, tc.logged)
		}
	}
	for _, tc := range []struct {
		access config.AdminAccess
		right  string
	}{
		{config.AdminAccess{ReadToken: secret.Of(read)}, "set one of them too"},
		{config.AdminAccess{Token: secret.Of(testToken), ReadToken: secret.Of("short")}, "at least 16"},
		{config.AdminAccess{Token: secret.Of(testToken), ReadToken: secret.Of(testToken)}, "a different token"},
	} {
		if name, _, right := tc.access.Problem("127.0.0.1:8081"); name != "TIDEWIRE_ADMIN_READ_TOKEN" || !strings.Contains(right, tc.right) {
			t.Errorf("%s: %s, want %q", name, right, tc.right)
		}
	}
}
