package door

import (
	"bufio"
	"net/http"
	"net/netip"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/wsedge/limits"
)

// A request is local only if it shows no proxy, or if it comes from a trusted proxy and names only loopback clients.
func TestForwardedFromElsewhere(t *testing.T) {
	isRefused := func(headers, remote string, hasProxyProtocol bool) bool {
		r, err := http.ReadRequest(bufio.NewReader(strings.NewReader("GET / HTTP/1.1\n" + headers + "\n\n")))
		if err != nil {
			t.Fatal(err)
		}
		r.RemoteAddr = remote
		trusted := []netip.Prefix{netip.MustParsePrefix("127.0.0.1/32"), netip.MustParsePrefix("::1/128")}
		d := Door{cfg: Config{Limits: &limits.State{Limits: &limits.Limits{ProxyProtocol: hasProxyProtocol, TrustedProxies: trusted}}}}
		return d.ForwardedFromElsewhere(r)
	}
	for want, all := range map[bool][]string{
		false: {
			"Accept: */*", "X-Forwarded-For: 127.0.0.1", "X-Forwarded-For: ::1, 127.0.0.2:80,[::1]:80, ::ffff:127.0.0.1",
			"X-Real-IP: [::1]\nX-Forwarded-Proto: https\nVia: 1.1 Caddy", `Forwarded: proto=http;For="[::1]:80", for=127.0.0.1`,
		},
		true: {
			"X-Forwarded-For: 203.0.113.7", "x-forwarded-for: 10.0.0.7", "X_Forwarded_For: 2001:db8::7",
			"X-Forwarded-For: 127.0.0.1, 203.0.113.7", "X-Forwarded-For: 203.0.113.7, 127.0.0.1",
			"X-Forwarded-For: 127.0.0.1\nX-Forwarded-For: 203.0.113.7", "X-Forwarded-For: 127.0.0.1\nX-Real-IP: 203.0.113.7",
			"X-Forwarded-For: unknown", "X-Forwarded-For:", "X-Forwarded-For: 127.0.0.1.example.com",
			"CF-Connecting-IP: 203.0.113.7", "True-Client-IP: 203.0.113.7",
			"Forwarded: for=203.0.113.7", `Forwarded: for=127.0.0.1, FOR="[2001:db8::7]:80"`, "Forwarded: for=_hidden",
			"Forwarded: for=127.0.0.1;for=203.0.113.7", "Forwarded: for=127.0.0.1, proto=https", "Forwarded: by=127.0.0.1",
			"X-Forwarded-Proto: https", "X-Forwarded-Host: live.example.com", "Via: 1.1 proxy",
		},
	} {
		for _, headers := range all {
			if got := isRefused(headers, "127.0.0.1:5000", false); got != want {
				t.Errorf("%q is refused: %v", headers, got)
			}
			if got := isRefused(headers, "127.0.0.2:5000", false); got != (headers != "Accept: */*") {
				t.Errorf("%q from a proxy that is not trusted is refused: %v", headers, got)
			}
		}
	}
	for remote, want := range map[string]bool{"127.0.0.1:5000": false, "[::1]:5000": false, "203.0.113.7:5000": true} {
		if got := isRefused("X-Forwarded-For: 127.0.0.1", remote, true); got != want {
			t.Errorf("the client %s of the PROXY protocol is refused: %v", remote, got)
		}
	}
}
