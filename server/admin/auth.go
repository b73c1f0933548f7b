package admin

import (
	"crypto/hmac"
	"crypto/sha256"
	"crypto/subtle"
	"crypto/x509"
	"encoding/base64"
	"encoding/binary"
	"encoding/json"
	"net/http"
	"net/url"
	"path"
	"strings"
	"time"

	"github.com/rs/zerolog"

	"github.com/tidewire/tidewire/internal/limiter"
	"github.com/tidewire/tidewire/internal/secret"
	"github.com/tidewire/tidewire/server/certs"
	"github.com/tidewire/tidewire/server/config"
	"github.com/tidewire/tidewire/wsedge/door"
	"github.com/tidewire/tidewire/wsedge/limits"
)

// guard only accepts authenticated requests. It does not count wrong tokens. Nobody can guess
// minAdminToken random characters, and anyone who filled such a counter could lock the operators
// out.
type guard struct {
	access  *config.AdminAccess
	cas     *certs.CAs     // authorities for client certificates; nil: none are requested
	log     zerolog.Logger // logs changes, logins and failed attempts
	sampler zerolog.Sampler
	limits  limits.Limits // Only its trusted proxies count here.
}

const (
	adminCookie     = "tidewire_admin"
	adminCookieLife = 12 * time.Hour
)

func newGuard(access *config.AdminAccess) *guard {
	return &guard{access: access, sampler: limiter.LogSampler(10, time.Minute)}
}

// authenticated reports whether a request is authenticated for what it asks.
func (g *guard) authenticated(r *http.Request) bool { return g.authentication(r) != "" }

// byReadToken is how authentication describes TIDEWIRE_ADMIN_READ_TOKEN.
const byReadToken = "read token"

// authentication describes how a request is authenticated, for the log; "" if it is not. Browsers
// send the cookie with every request, so a request that changes something may use the cookie only
// if it comes from the console's page.
func (g *guard) authentication(r *http.Request) string {
	if r.TLS != nil && len(r.TLS.VerifiedChains) > 0 && g.validCertificate(r.TLS.VerifiedChains[0]) {
		return "certificate of " + r.TLS.VerifiedChains[0][0].Subject.String()
	}
	if g.refusesForwarded(r) {
		return ""
	}
	if !g.access.Needed() {
		return "nothing: this port needs no token"
	}
	if token, ok := strings.CutPrefix(r.Header.Get("Authorization"), "Bearer "); ok {
		switch {
		case isToken(token, g.access.Token):
			return "token"
		case allowedToRead(r) && isToken(token, g.access.ReadToken):
			return byReadToken
		}
	}
	c, err := r.Cookie(adminCookie)
	isLoggedIn := err == nil && g.access.Token.IsSet() && g.validCookie(c.Value, time.Now())
	if isLoggedIn && (isReadOnly(r.Method) || sameOrigin(r)) {
		return "console"
	}
	return ""
}

// forwardedRefusal is the message for a request for which refusesForwarded is true.
const forwardedRefusal = "this admin port has no login, so a proxy may forward only clients that it names as local: " +
	"set TIDEWIRE_ADMIN_TOKEN. A proxy that only this machine can reach must be in TIDEWIRE_TRUSTED_PROXIES, and send X-Forwarded-For"

// refusesForwarded reports whether a proxy may have brought a request from another machine to a port without a login.
// TIDEWIRE_AUTH=none does not change that, because it opens only the topics, not the cluster's administration.
func (g *guard) refusesForwarded(r *http.Request) bool {
	return !g.access.Needed() && door.HasRemoteClient(r.Header, g.limits.Trusted(limits.AddressIn(r.RemoteAddr)))
}

// validCertificate reports whether a client certificate is still valid. It was valid when its
// connection started, but it may have expired since, or its authority may have been replaced.
func (g *guard) validCertificate(chain []*x509.Certificate) bool {
	if g.cas == nil {
		return true
	}
	between := x509.NewCertPool()
	for _, c := range chain[1:] {
		between.AddCert(c)
	}
	_, err := chain[0].Verify(x509.VerifyOptions{Roots: g.cas.Get(), Intermediates: between, KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}})
	return err == nil
}

// allowedToRead reports whether the read token may ask for a path. These paths show the state of
// the cluster, and nothing of its clients.
func allowedToRead(r *http.Request) bool {
	switch r.URL.Path {
	case "/metrics", "/status", "/members", "/readyz", "/":
		return isReadOnly(r.Method)
	}
	return false
}

func isReadOnly(method string) bool { return method == http.MethodGet || method == http.MethodHead }

// fromOtherSite reports whether a browser sends the request for another site's page. If such a
// request has no Origin (an image, a frame, a link), browsers set Sec-Fetch-Site, at least for
// https and the loopback interface. They call a page on another port of this machine same-site, but
// here it counts as another site. Links to open paths are allowed.
func fromOtherSite(r *http.Request) bool {
	if r.Header.Get("Origin") != "" {
		return !sameOrigin(r)
	}
	switch r.Header.Get("Sec-Fetch-Site") {
	case "", "same-origin", "none": // not a browser; the console; an address that was typed
		return false
	}
	return !isOpenPath(r)
}

// sameOrigin reports whether a browser sends the request for a page of this same address.
func sameOrigin(r *http.Request) bool {
	u, err := url.Parse(r.Header.Get("Origin"))
	return err == nil && u.Host != "" && strings.EqualFold(u.Host, r.Host)
}

// isToken compares hashes, because they all have the same length.
func isToken(token string, s secret.Secret) bool {
	is, want := sha256.Sum256([]byte(token)), sha256.Sum256([]byte(s.Value()))
	return s.IsSet() && subtle.ConstantTimeCompare(is[:], want[:]) == 1
}

// A cookie has the time when it expires, in seconds, and a signature of that time. It has nothing
// of the token.
func (g *guard) newCookie(now time.Time) string {
	b := binary.BigEndian.AppendUint64(nil, uint64(now.Add(adminCookieLife).Unix()))
	return base64.RawURLEncoding.EncodeToString(append(b, g.sign(b)...))
}

func (g *guard) validCookie(value string, now time.Time) bool {
	b, err := base64.RawURLEncoding.DecodeString(value)
	if err != nil || len(b) != 8+sha256.Size || !hmac.Equal(b[8:], g.sign(b[:8])) {
		return false
	}
	return int64(binary.BigEndian.Uint64(b)) > now.Unix()
}

// sign signs with a key that is derived from the token. So a cookie is valid on all nodes with the
// same token, until the token changes.
func (g *guard) sign(b []byte) []byte {
	mac := hmac.New(sha256.New, []byte(g.access.Token.Value()))
	mac.Write([]byte("tidewire: cookie of the console\n"))
	mac.Write(b)
	return mac.Sum(nil)
}

// isOpenPath reports whether a path needs no authentication.
func isOpenPath(r *http.Request) bool {
	switch r.URL.Path {
	case "/healthz", "/readyz", "/console", "/console/", "/console/login":
		return true
	case "/":
		return wantsPage(r) // redirects a browser to the console
	}
	// The page's files have an extension. The data that they request does not.
	return isReadOnly(r.Method) && strings.HasPrefix(r.URL.Path, "/console/") && path.Ext(r.URL.Path) != ""
}

// protect serves authenticated requests, and refuses those that a browser sends for another site's
// page.
func (g *guard) protect(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if fromOtherSite(r) {
			http.Error(w, "another site's page may not request this: use the console, or type the address into the browser", http.StatusForbidden)
			return
		}
		// Health checks need no login on any admin port, so they may come through a proxy.
		if g.refusesForwarded(r) && r.URL.Path != "/healthz" && r.URL.Path != "/readyz" {
			g.refused(r, "refused a request: "+forwardedRefusal)
			http.Error(w, forwardedRefusal, http.StatusForbidden)
			return
		}
		by := g.authentication(r)
		if by != "" && !isReadOnly(r.Method) {
			g.log.Info().Str("remote", r.RemoteAddr).Str("by", by).Msg(r.Method + " " + r.URL.Path)
		}
		if !isOpenPath(r) && by == "" {
			token, shown := strings.CutPrefix(r.Header.Get("Authorization"), "Bearer ")
			if shown && isToken(token, g.access.ReadToken) {
				g.refused(r, "refused the read token: it may not request this path")
				http.Error(w, "TIDEWIRE_ADMIN_READ_TOKEN may only read /metrics, /status, /members and /readyz: this needs TIDEWIRE_ADMIN_TOKEN", http.StatusForbidden)
				return
			}
			if r.Header.Get("Authorization") != "" {
				g.refused(r, "refused a wrong token")
			}
			w.Header().Set("WWW-Authenticate", `Bearer realm="tidewire admin"`)
			http.Error(w, "this port needs the header Authorization: Bearer with TIDEWIRE_ADMIN_TOKEN, or a client certificate; in a browser, log in at /console/", http.StatusUnauthorized)
			return
		}
		next.ServeHTTP(w, r)
	})
}

// refused logs a refused request, at most ten times a minute.
func (g *guard) refused(r *http.Request, what string) {
	log := g.log.Sample(g.sampler)
	log.Warn().Str("remote", r.RemoteAddr).Str("path", r.URL.Path).Msg(what)
}

// login answers POST /console/login {"token":"…"} with the cookie.
func (g *guard) login(w http.ResponseWriter, r *http.Request) {
	var body struct {
		Token string `json:"token"`
	}
	err := json.NewDecoder(http.MaxBytesReader(w, r.Body, 4096)).Decode(&body)
	switch {
	case !sameOrigin(r):
		http.Error(w, "only the console's own page may do that", http.StatusForbidden)
	case err != nil:
		http.Error(w, "want a JSON object with the token", http.StatusBadRequest)
	case !g.access.Token.IsSet():
		http.Error(w, "this node has no admin token: set TIDEWIRE_ADMIN_TOKEN", http.StatusForbidden)
	case !isToken(body.Token, g.access.Token):
		g.refused(r, "refused a wrong token")
		http.Error(w, "wrong token", http.StatusUnauthorized)
	default:
		g.log.Info().Str("remote", r.RemoteAddr).Msg("console login")
		http.SetCookie(w, &http.Cookie{
			Name: adminCookie, Value: g.newCookie(time.Now()), Path: "/", MaxAge: int(adminCookieLife.Seconds()),
			HttpOnly: true, SameSite: http.SameSiteStrictMode, Secure: r.TLS != nil,
		})
		w.WriteHeader(http.StatusNoContent)
	}
}
