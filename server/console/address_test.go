package console

import (
	"net/netip"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/server/config"
)

func TestURL(t *testing.T) {
	for _, c := range []struct{ advertised, listening, cert, want string }{
		{"127.0.0.1:7070", "127.0.0.1:8081", "", "http://127.0.0.1:8081"},
		{"n1.example.com:7070", "127.0.0.1:8081", "", ""},
		{"n1.example.com:7070", "10.0.0.1:8081", "", "http://10.0.0.1:8081"},
		{"n1.example.com:7070", "[::]:8081", "cert.pem", "https://n1.example.com:8081"},
	} {
		cfg := &config.Config{ClusterAdvertise: c.advertised, Admin: config.AdminAccess{TLSCert: c.cert}}
		if got := URL(cfg, c.listening); got != c.want {
			t.Errorf("%+v gives %q", c, got)
		}
	}
}

func TestPublicURL(t *testing.T) {
	for _, c := range []struct {
		hosts, listening string
		hasTLS, hasProxy bool
		want             string
	}{
		{"", "[::]:8080", false, true, ""},
		{"*.example.com localhost", "[::]:8080", false, true, ""},
		{"*.example.com live.example.com", "[::]:8080", false, true, "https://live.example.com"},
		{"live.example.com", "127.0.0.1:8080", false, false, "https://live.example.com"},
		{"live.example.com", "[::]:443", true, false, "https://live.example.com"},
		{"live.example.com", "[::]:8443", true, false, "https://live.example.com:8443"},
		{"live.example.com", "[::]:8080", false, false, "http://live.example.com:8080"},
	} {
		cfg := &config.Config{Hosts: strings.Fields(c.hosts)}
		if c.hasTLS {
			cfg.TLS.Cert = "cert.pem"
		}
		if c.hasProxy {
			cfg.Limits.TrustedProxies = []netip.Prefix{netip.MustParsePrefix("10.0.0.9/32")}
		}
		if got := publicURL(cfg, c.listening); got != c.want {
			t.Errorf("%+v gives %q", c, got)
		}
	}
}
