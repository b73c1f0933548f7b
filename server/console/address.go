package console

import (
	"net"
	"slices"
	"strings"

	"github.com/tidewire/tidewire/replication"
	"github.com/tidewire/tidewire/server/config"
)

func hasTLS(cfg *config.Config) bool { return cfg.TLS.Cert != "" || len(cfg.TLS.ACMEDomains) > 0 }

// URL returns the address of a node's admin port, for links from the consoles of other nodes. It returns "" for a port
// on the loopback interface in a cluster of several machines, where the same address means another one on each.
func URL(cfg *config.Config, listening string) string {
	if replication.OnLoopback(listening) && !replication.OnLoopback(cfg.ClusterAdvertise) {
		return ""
	}
	if cfg.Admin.TLSCert != "" {
		return "https://" + cfg.ReachableAt(listening)
	}
	return "http://" + cfg.ReachableAt(listening)
}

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
