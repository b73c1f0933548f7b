package httpapi

import (
	"net/http"
	"net/http/httptest"
	"net/netip"
	"testing"

	"github.com/rs/zerolog"

	"github.com/tidewire/tidewire/internal/fetchqueue"
	"github.com/tidewire/tidewire/internal/sched"
	"github.com/tidewire/tidewire/wsedge/limits"
)

func TestHosts(t *testing.T) {
	h := Hosts{"app.example.com", "*.Example.org"}
	for host, want := range map[string]bool{
		"app.example.com": true, "APP.example.com.:8080": true, "example.com": false, "app.example.com.evil.example": false,
		"a.b.example.org:443": true, "example.org": false, "evilexample.org": false,
		"127.0.0.1:8080": true, "[::1]:8080": true, "10.1.2.3": true, "localhost:1": true, "evil.example": false, "": false,
	} {
		if got := h.Contain(host); got != want {
			t.Errorf("%q: %v", host, got)
		}
	}
}

// Which pages may connect to which hosts, with and without configured origins.
func TestWhichPagesMayConnect(t *testing.T) {
	for _, c := range []struct {
		origin, host string
		allowed      []string
		ok           bool
	}{
		// A development server and a node on one machine: another port does not make it another
		// site.
		{"http://localhost:5173", "localhost:8080", nil, true},
		{"http://localhost:3000", "127.0.0.1:8080", nil, true},
		{"http://127.0.0.1:4200", "[::1]:8080", nil, true},
		{"http://app.localhost:5173", "localhost:8080", nil, true},
		{"http://localhost:5173", "localhost:8080", []string{"https://app.example.com"}, false},
		{"http://localhost:5173", "live.example.com", nil, false},
		{"http://localhost.example.com:5173", "localhost:8080", nil, false},
		{"https://evil.example", "localhost:8080", nil, false},
		{"http://192.168.1.5:5173", "192.168.1.5:8080", nil, false},
		{"http://localhost:5173", "", nil, false},
		// The default port of a scheme makes no difference.
		{"https://b.example.org", "b.example.org:443", nil, true},
		{"https://b.example.org:443", "b.example.org", nil, true},
		{"http://b.example.org:80", "b.example.org", nil, true},
		{"http://b.example.org:443", "b.example.org", nil, false},
		{"https://b.example.org:8443", "b.example.org", nil, false},
		{"https://app.example.org", "b.example.org", []string{"https://app.example.org:443"}, true},
		{"https://app.example.org", "b.example.org", []string{"https://*.example.org:443"}, true},
		{"http://app.example.org", "b.example.org", []string{"https://app.example.org:443"}, false},
		{"http://[::1]:3000", "b.example.org", []string{"http://[::1]:3000"}, true},
	} {
		api := New(Config{AllowedOrigins: c.allowed})
		r := httptest.NewRequest("GET", "/ws", nil)
		r.Host = c.host
		r.Header.Set("Origin", c.origin)
		if _, may := api.crossOrigin(r); (may != refused) != c.ok {
			t.Errorf("page %s, host %q, allowed %v: %v", c.origin, c.host, c.allowed, may)
		}
	}
}

// A page may send cookies and read the answer only if AllowedOrigins names its site, not because of
// a * for all pages. Other pages with cookies are refused before their publish is written. They
// could not read the answer, and would take the publish for failed.
func TestPagesWithCookies(t *testing.T) {
	const page = "https://app.example.org"
	for _, c := range []struct {
		allowed []string
		mode    string
		allow   string // Access-Control-Allow-Origin
		ok      bool
		cookies bool
	}{
		{[]string{page}, "cors", page, true, true},
		{[]string{"*", page}, "cors", page, true, true},
		{[]string{"https://*.example.org"}, "cors", page, true, true},
		{[]string{"*"}, "cors", "*", false, false},
		{[]string{"https://*"}, "cors", "*", false, false},
		{[]string{"*:443", "https://**"}, "cors", "*", false, false},
		{[]string{"*"}, "no-cors", "*", true, false}, // a beacon
		{[]string{"*"}, "websocket", "*", true, false},
		{[]string{"https://other.example.org"}, "cors", page, false, false},
		{nil, "cors", page, false, false},
	} {
		api := New(Config{AllowedOrigins: c.allowed})
		r := httptest.NewRequest("POST", "/publish", nil)
		r.Host = "live.example.com"
		r.Header = http.Header{"Origin": {page}, "Cookie": {"a=b"}, "Sec-Fetch-Mode": {c.mode}}
		h := http.Header{}
		if ok := api.setCORS(r, h); ok != c.ok || h.Get("Access-Control-Allow-Origin") != c.allow || (h.Get("Access-Control-Allow-Credentials") == "true") != c.cookies {
			t.Errorf("%v, %s: %v %v", c.allowed, c.mode, ok, h)
		}
		r.Header.Del("Cookie")
		r.Header.Set("Sec-Fetch-Storage-Access", "none") // the browser has no cookie to send
		if ok := api.setCORS(r, http.Header{}); ok != c.ok {
			t.Errorf("%v, %s, with credentials but no cookie: %v", c.allowed, c.mode, ok)
		}
		r.Header.Del("Sec-Fetch-Storage-Access")
		if ok := api.setCORS(r, http.Header{}); ok != (c.ok || c.allow == "*") {
			t.Errorf("%v, %s, without a cookie: %v", c.allowed, c.mode, ok)
		}
	}
}

// AllowedOrigins is *, and a page of the node's own site, such as one on another port of a
// developer's machine, sends a request with credentials while there is no cookie yet. The answer
// names the page's origin. Otherwise the browser would hide it, and the page would publish again.
func TestPagesOfTheSameSiteBeforeThereIsACookie(t *testing.T) {
	const page = "https://app.example.org"
	for _, c := range []struct {
		site, mode, cookie string
		allow              string
		may                access
	}{
		{"same-site", "cors", "", page, listed},
		{"same-site", "cors", "a=b", "*", refused},
		{"same-site", "no-cors", "a=b", "*", open},
		{"same-site", "websocket", "a=b", "*", open},
		{"cross-site", "cors", "", "*", open},
		{"", "", "", "*", open},
	} {
		api := New(Config{AllowedOrigins: []string{"*"}})
		r := httptest.NewRequest("POST", "/publish", nil)
		r.Host = "live.example.org"
		r.Header = http.Header{"Origin": {page}, "Sec-Fetch-Mode": {c.mode}, "Sec-Fetch-Site": {c.site}}
		if c.cookie != "" {
			r.Header.Set("Cookie", c.cookie)
		}
		if allow, may := api.crossOrigin(r); allow != c.allow || may != c.may {
			t.Errorf("%+v: %s, %v", c, allow, may)
		}
	}
}

// A page that came over http may have been changed on its way, and has the same host as the node,
// which uses https. It may connect, but not with the cookies of the https site.
func TestPagesOverHTTPGetNoCookies(t *testing.T) {
	for _, c := range []struct {
		page, proto string
		tls         bool
		allowed     []string
		want        access
	}{
		{"http://live.example.com", "", true, nil, open},
		{"http://live.example.com", "https", false, nil, open},
		{"http://live.example.com", "https", false, []string{"http://live.example.com"}, listed},
		{"http://live.example.com", "http", false, nil, listed},
		{"http://live.example.com", "", false, nil, listed},
		{"https://live.example.com", "https", true, nil, listed},
	} {
		api := New(Config{AllowedOrigins: c.allowed, TLS: c.tls})
		r := httptest.NewRequest("GET", "/history", nil)
		r.Host = "live.example.com"
		r.Header = http.Header{"Origin": {c.page}, "X-Forwarded-Proto": {c.proto}}
		if _, may := api.crossOrigin(r); may != c.want {
			t.Errorf("%+v: %v", c, may)
		}
	}
}

func TestPlaintextRemedy(t *testing.T) {
	trusted := limits.Limits{TrustedProxies: []netip.Prefix{netip.MustParsePrefix("10.0.0.0/8")}}
	behind := trusted
	behind.ProxyProtocol = true
	for _, c := range []struct {
		what, remote, proto string
		limits              limits.Limits
		tls                 bool
		want                string
	}{
		{"another machine", "192.0.2.1:99", "", limits.Limits{}, false, PlaintextTokensRemedy},
		{"another machine, IPv6", "[2001:db8::1]:99", "", limits.Limits{}, false, PlaintextTokensRemedy},
		{"this machine", "127.0.0.1:99", "", limits.Limits{}, false, ""},
		{"this machine, IPv6", "[::1]:99", "http", limits.Limits{}, false, ""},
		{"over TLS", "192.0.2.1:99", "", limits.Limits{}, true, ""},
		{"a proxy with TLS that is not trusted", "10.0.0.9:99", "https", limits.Limits{}, false, ""},
		{"a proxy that says nothing and is not trusted", "10.0.0.9:99", "", limits.Limits{}, false, PlaintextTokensRemedy},
		{"a trusted proxy that says nothing", "10.0.0.9:99", "", trusted, false, ""},
		{"a trusted proxy with TLS", "10.0.0.9:99", "https", trusted, false, ""},
		{"a trusted proxy with TLS behind another", "10.0.0.9:99", "https,http", trusted, false, ""},
		{"a trusted proxy with WebSockets over TLS", "10.0.0.9:99", "wss", trusted, false, ""},
		{"a trusted proxy without TLS", "10.0.0.9:99", "http", trusted, false, plaintextProxyRemedy},
		{"past the trusted proxy", "192.0.2.1:99", "", trusted, false, PlaintextTokensRemedy},
		{"with the PROXY protocol, the client's own address", "192.0.2.1:99", "", behind, false, ""},
	} {
		api := New(Config{Limits: limits.New(&c.limits, sched.New(), fetchqueue.New(), zerolog.Nop()), TLS: c.tls})
		r := httptest.NewRequest("GET", "/ws", nil)
		r.Header.Set("X-Forwarded-For", "198.51.100.1")
		if r.RemoteAddr = c.remote; c.proto != "" {
			r.Header.Set("X-Forwarded-Proto", c.proto)
		}
		if got := api.plaintextRemedy(r); got != c.want {
			t.Errorf("%s: %q, want %q", c.what, got, c.want)
		}
	}
}
