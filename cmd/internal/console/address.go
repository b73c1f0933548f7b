package console

import (
	"net"
	"slices"
	"strings"

	"github.com/tidewire/tidewire/cmd/internal/config"
)

func hasTLS(cfg *config.Config) bool { return cfg.TLS.Cert != "" || len(cfg.TLS.ACMEDomains) > 0 }

// publicURL returns where apps probably connect, or "" if the settings name no host. listening is the client port's address.
func publicURL(cfg *config.Config, listening string) string {
	names := slices.Concat(cfg.Hosts, cfg.TLS.ACMEDomains)
	i := slices.IndexFunc(names, func(name string) bool { return !strings.HasPrefix(name, "*") && name != "localhost" })
	host, port, err := net.SplitHostPort(listening)
	if i < 0 || err != nil {
		return ""
	}
	// Other machines reach a port on the loopback interface only through a proxy.
	isBehindProxy := len(cfg.Limits.TrustedProxies) > 0 || net.ParseIP(host).IsLoopback()
	switch {
	case isBehindProxy, hasTLS(cfg) && port == "443":
		return "https://" + names[i]
	case hasTLS(cfg):
		return "https://" + net.JoinHostPort(names[i], port)
	}
	return "http://" + net.JoinHostPort(names[i], port)
}
