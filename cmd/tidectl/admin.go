package main

import (
	"crypto/tls"
	"fmt"
	"net/http"
	"slices"

	"github.com/tidewire/tidewire/internal/secret"
	"github.com/tidewire/tidewire/internal/usertext"
)

// defaultAdmin are the admin ports of the demo's nodes.
const defaultAdmin = nodeAdminListen + ",127.0.0.1:8181,127.0.0.1:8281"

// nodeAdminListen is the default of TIDEWIRE_ADMIN_LISTEN.
const nodeAdminListen = "127.0.0.1:8081"

// adminFlags are the flags of the commands that use an admin port: its addresses, and the CA to
// trust.
type adminFlags struct {
	list, ca string
	env      env
}

func (a *adminFlags) register(f *flagSet, e env) {
	a.env = e
	f.StringVar(&a.list, "admin", or(or(e.get("TIDECTL_ADMIN"), nodeAdminAddr(e)), defaultAdmin),
		"admin `addresses`, tried in this order (TIDECTL_ADMIN; with a node's variables, that node's address)")
	f.StringVar(&a.ca, "ca", "", "PEM `file` with the CA of their certificates; turns on TLS, as does https:// before an address (TIDECTL_ADMIN_CA)")
}

// urls returns the addresses as URLs.
func (a *adminFlags) urls() []string {
	all := secureAddresses(a.list, adminTLSSetting(a.env, a.ca) != "" || a.env.get("TIDEWIRE_ADMIN_TLS_CERT") != "")
	for i, addr := range all {
		if schemeOf(addr) == "" {
			all[i] = "http://" + addr
		}
	}
	return all
}

// adminTLSSetting returns the name of the first of tidectl's settings that asks for TLS, or "". ca is the value of -ca.
func adminTLSSetting(e env, ca string) string {
	if ca != "" {
		return "-ca"
	}
	for _, name := range []string{"TIDECTL_ADMIN_CA", "TIDECTL_ADMIN_CERT"} {
		if e.get(name) != "" {
			return name
		}
	}
	return ""
}

// nodeAdminAddr returns the admin address of a node on this machine, if the environment has its
// variables. Empty: it has none, or they leave the default.
func nodeAdminAddr(e env) string {
	listen, cert := e.get("TIDEWIRE_ADMIN_LISTEN"), e.get("TIDEWIRE_ADMIN_TLS_CERT")
	if listen == "" && cert == "" {
		return ""
	}
	return usertext.LocalURL(or(listen, nodeAdminListen), cert != "")
}

// transport adds to base what an admin port may require. It comes from the environment,
// because other users of the machine can see flags:
//
//	TIDECTL_ADMIN_TOKEN                      the node's TIDEWIRE_ADMIN_TOKEN. In a node's container,
//	                                         the node's own variable or file is enough
//	TIDECTL_ADMIN_CERT, TIDECTL_ADMIN_KEY    a client certificate, PEM files
//	TIDECTL_ADMIN_CA                         the CA to trust for https://, PEM file. Default: the
//	                                         system's; in a node's container, the certificate in
//	                                         its TIDEWIRE_ADMIN_TLS_CERT
func (a *adminFlags) transport(base *http.Transport) (http.RoundTripper, error) {
	e, admin, ca := a.env, a.urls(), a.ca
	setting := adminTLSSetting(e, ca)
	cfg, err := readTLS(true, setting, or(ca, e.get("TIDECTL_ADMIN_CA")))
	if err != nil {
		return nil, err
	}
	if cert, key := e.get("TIDECTL_ADMIN_CERT"), e.get("TIDECTL_ADMIN_KEY"); cert != "" || key != "" {
		pair, err := usertext.KeyPair(cert, key)
		if err != nil {
			return nil, fmt.Errorf("TIDECTL_ADMIN_CERT, TIDECTL_ADMIN_KEY: %w", err)
		}
		cfg.Certificates = []tls.Certificate{pair}
	}
	isOwnNode := slices.Equal(admin, []string{nodeAdminAddr(e)})
	if cert := e.get("TIDEWIRE_ADMIN_TLS_CERT"); cert != "" && cfg.RootCAs == nil && isOwnNode {
		own, err := usertext.KeyPair(cert, e.get("TIDEWIRE_ADMIN_TLS_KEY"))
		if err != nil {
			return nil, fmt.Errorf("TIDEWIRE_ADMIN_TLS_CERT, TIDEWIRE_ADMIN_TLS_KEY: %w", err)
		}
		// The certificate is for the names that others use, so the name cannot be checked. But a
		// server with exactly this certificate is the node, and may get the token.
		cfg.InsecureSkipVerify = true
		cfg.VerifyConnection = func(s tls.ConnectionState) error {
			if !s.PeerCertificates[0].Equal(own.Leaf) {
				return fmt.Errorf("the server's certificate is not the one in %s", cert)
			}
			return nil
		}
	}
	base.TLSClientConfig = cfg
	token := or(e.get("TIDECTL_ADMIN_TOKEN"), e.get("TIDEWIRE_ADMIN_TOKEN"))
	if name := e.get("TIDEWIRE_ADMIN_TOKEN_FILE"); token == "" && name != "" {
		s, err := secret.FromFile(name, nil)
		if err != nil {
			return nil, fmt.Errorf("TIDEWIRE_ADMIN_TOKEN_FILE: %w", err)
		}
		token = s.Value()
	}
	if token != "" && setting != "" && !isOwnNode {
		if err := requireTLS(slices.DeleteFunc(admin, isOnThisMachine), setting+" is set"); err != nil {
			return nil, err
		}
	}
	// Unlike a variable, the flag and https:// are meant for these addresses.
	isTLSExplicit := ca != "" || e.get("TIDEWIRE_ADMIN_TLS_CERT") != "" || slices.ContainsFunc(usertext.List(a.list), hasTLS)
	if !isTLSExplicit {
		return &tokenTransport{base: plainFallback{base}, token: token}, nil
	}
	return &tokenTransport{base: base, token: token}, nil
}

// tokenTransport adds the token to every request, except after a redirect, which may lead anywhere.
type tokenTransport struct {
	base  http.RoundTripper
	token string
}

func (t *tokenTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	if t.token != "" && r.Response == nil {
		r = r.Clone(r.Context())
		r.Header.Set("Authorization", "Bearer "+t.token)
	}
	return t.base.RoundTrip(r)
}
