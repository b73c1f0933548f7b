package config

import (
	"fmt"
	"net"

	"github.com/tidewire/tidewire/internal/secret"
	"github.com/tidewire/tidewire/replication"
)

// The admin port is for the people who run the node: it shows everything and changes the members.
// It either listens on the loopback interface, or it asks for a token or for a client certificate
// that one of the operator's authorities has signed. Scripts send the token in the header
// Authorization, and the console sends a cookie. /healthz and /readyz are open to all, because
// orchestrators cannot authenticate. The console's page is open too, because it has no data until
// it sends requests.

// AdminAccess says who may use the admin port.
type AdminAccess struct {
	// Token gives full access, as a client certificate does. It may come from a file that changes.
	// Empty: there is no token.
	Token secret.Secret
	// ReadToken only gives access to the state of the cluster, for dashboards and Prometheus.
	// Empty: there is no such token.
	ReadToken secret.Secret

	TLSCert, TLSKey string // PEM files; empty: no TLS
	// TLSClientCA is a PEM file of authorities. Their client certificates give the same access as
	// Token. Empty: none do.
	TLSClientCA string
}

// minAdminToken is the shortest token, in bytes. Shorter ones could be guessed.
const minAdminToken = 16

// Needed reports whether requests must authenticate.
func (a *AdminAccess) Needed() bool { return a.Token.IsSet() || a.TLSClientCA != "" }

// Problem checks these settings for an admin port that listens on the given address. It returns the
// variable that is wrong, its value and how to correct it, or empty strings.
func (a *AdminAccess) Problem(listen string) (name, value, right string) {
	switch {
	case a.Token.IsSet() && len(a.Token.Value()) < minAdminToken:
		return "TIDEWIRE_ADMIN_TOKEN", mask, fmt.Sprintf("want at least %d characters, such as `openssl rand -hex 24` prints", minAdminToken)
	case a.ReadToken.IsSet() && len(a.ReadToken.Value()) < minAdminToken:
		return "TIDEWIRE_ADMIN_READ_TOKEN", mask, fmt.Sprintf("want at least %d characters, such as `openssl rand -hex 24` prints", minAdminToken)
	case a.ReadToken.IsSet() && !a.Needed():
		return "TIDEWIRE_ADMIN_READ_TOKEN", mask, "without TIDEWIRE_ADMIN_TOKEN or TIDEWIRE_ADMIN_TLS_CLIENT_CA anyone who reaches the port may do everything: set one of them too"
	case a.ReadToken.IsSet() && a.ReadToken.Value() == a.Token.Value():
		return "TIDEWIRE_ADMIN_READ_TOKEN", mask, "want a different token from TIDEWIRE_ADMIN_TOKEN"
	case a.TLSClientCA != "" && a.TLSCert == "":
		return "TIDEWIRE_ADMIN_TLS_CLIENT_CA", a.TLSClientCA, "client certificates need TLS: set TIDEWIRE_ADMIN_TLS_CERT and TIDEWIRE_ADMIN_TLS_KEY too"
	case !a.Needed() && !replication.OnLoopback(listen):
		return "TIDEWIRE_ADMIN_LISTEN", listen, "anyone who reaches this port can read everything and change the cluster's members: set TIDEWIRE_ADMIN_TOKEN, or TIDEWIRE_ADMIN_TLS_CLIENT_CA with TIDEWIRE_ADMIN_TLS_CERT and _KEY, or listen on 127.0.0.1"
	}
	return "", "", ""
}

// parseAdmin reads who may use the admin port.
func (e *env) parseAdmin(c *Config, p *problems) {
	c.Admin = AdminAccess{Token: e.secret(e.AdminToken), ReadToken: e.secret(e.AdminReadToken), TLSCert: e.AdminTLSCert.value, TLSKey: e.AdminTLSKey.value, TLSClientCA: e.AdminTLSClientCA.value}
	before := len(*p)
	p.pair(e.AdminTLSCert, e.AdminTLSKey)
	p.caFile(e.AdminTLSClientCA)
	if _, _, err := net.SplitHostPort(e.AdminListen.value); err != nil || len(*p) > before {
		return // reported already
	}
	if name, value, right := c.Admin.Problem(c.AdminListen); name != "" {
		p.add(name, value, "%s", right)
	}
}
