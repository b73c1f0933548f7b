package admin

import (
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/tidewire/tidewire/internal/secret"
	"github.com/tidewire/tidewire/server/config"
)

const testToken = "0123456789abcdef0123"

// A page of any site could start a profile with an image whose address was the admin port: on a
// loopback port without a token, because a browser sends no Origin when it loads an image.
func TestOtherSitesPagesGetNothing(t *testing.T) {
	h := newGuard(&config.AdminAccess{}).protect(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	for _, c := range []struct {
		path, site string
		want       int
	}{
		{"/debug/pprof/profile?seconds=30", "cross-site", 403}, {"/debug/pprof/heap", "same-site", 403}, {"/status", "cross-site", 403}, {"/sessions", "same-site", 403},
		{"/console/ws", "cross-site", 403}, {"/metrics", "something new", 403}, {"/", "cross-site", 403},
		{"/debug/pprof/heap", "same-origin", 200}, {"/debug/pprof/heap", "none", 200}, {"/status", "", 200},
		{"/healthz", "cross-site", 200}, {"/readyz", "same-site", 200}, {"/console/", "cross-site", 200},
	} {
		r := httptest.NewRequest("GET", c.path, nil)
		if c.site != "" {
			r.Header.Set("Sec-Fetch-Site", c.site)
		}
		w := httptest.NewRecorder()
		if h.ServeHTTP(w, r); w.Code != c.want {
			t.Errorf("%s, Sec-Fetch-Site %q: %d, want %d", c.path, c.site, w.Code, c.want)
		}
	}
}

func TestAdminCookie(t *testing.T) {
	g, other := newGuard(&config.AdminAccess{Token: secret.Of(testToken)}), newGuard(&config.AdminAccess{Token: secret.Of(testToken + "x")})
	now := time.Now()
	good := g.newCookie(now)
	if !g.validCookie(good, now) || !newGuard(&config.AdminAccess{Token: secret.Of(testToken)}).validCookie(good, now.Add(adminCookieLife-time.Minute)) {
		t.Error("a valid cookie is refused")
	}
	if g.validCookie(good, now.Add(adminCookieLife+time.Second)) || other.validCookie(good, now) {
		t.Error("an expired cookie, or one for another token, is accepted")
	}
	for i := range good {
		b := []byte(good)
		if b[i] ^= 1; g.validCookie(string(b), now) && i < len(good)-1 {
			t.Errorf("a cookie that was changed at byte %d is accepted", i)
		}
	}
	if g.validCookie(good[:len(good)-4], now) || g.validCookie("", now) {
		t.Error("a truncated cookie is accepted")
	}
	// Without a token no cookie is valid: everybody would know the key that signs it.
	ca := newGuard(&config.AdminAccess{TLSClientCA: "ca.pem"})
	r := httptest.NewRequest("GET", "/status", nil)
	r.AddCookie(&http.Cookie{Name: adminCookie, Value: ca.newCookie(now)})
	if ca.authenticated(r) {
		t.Error("a cookie is accepted although no token is set")
	}
}
