package config

import (
	"fmt"
	"net"
	"os"
	"slices"

	"github.com/rs/zerolog"

	"github.com/tidewire/tidewire/replication"
	"github.com/tidewire/tidewire/replication/peertls"
)

// These are the addresses of the cluster port if TIDEWIRE_CLUSTER_LISTEN is not set: all interfaces
// if the port is protected or explicitly insecure, and otherwise only this machine.
const (
	clusterListenAll  = ":7070"
	clusterListenSelf = "127.0.0.1:7070"
)

// parseClusterSecurity reads how the cluster port is protected.
func (e *env) parseClusterSecurity(c *Config, p *problems) {
	var ok bool
	if c.ClusterInsecure, ok = onOff(e.ClusterInsecure.value); !ok {
		p.refuse(e.ClusterInsecure, "want true or false")
	}
	c.ClusterSecret = e.secret(e.ClusterSecret)
	var given, missing []string
	for _, s := range []setting{e.ClusterTLSCA, e.ClusterTLSCert, e.ClusterTLSKey} {
		if s.isSet() {
			given = append(given, s.name)
		} else {
			missing = append(missing, s.name)
		}
	}
	switch {
	case c.ClusterSecret.IsSet() && len(given) > 0:
		p.add(e.ClusterSecret.name, mask, "given together with %s: want the secret or certificates, not both", given[0])
	case c.ClusterSecret.IsSet():
		if err := peertls.CheckSecret(c.ClusterSecret); err != nil {
			p.add(e.ClusterSecret.name, mask, "%v", err)
		}
	case len(given) > 0 && len(missing) > 0:
		p.add(missing[0], "", "required with %s: want TIDEWIRE_CLUSTER_TLS_CA, _TLS_CERT and _TLS_KEY", given[0])
	case len(given) > 0:
		c.ClusterTLS = peertls.Files{CA: e.ClusterTLSCA.value, Cert: e.ClusterTLSCert.value, Key: e.ClusterTLSKey.value, Names: e.ClusterTLSNames.list(), Self: c.names()}
		if _, err := peertls.FromFiles(c.ClusterTLS, zerolog.Nop()); err != nil {
			*p = append(*p, fmt.Errorf("TIDEWIRE_CLUSTER_TLS_CA, _TLS_CERT, _TLS_KEY: %w", err))
		}
	}
	if e.ClusterTLSNames.isSet() && len(given) == 0 {
		p.refuse(e.ClusterTLSNames, "it selects certificates by name: set TIDEWIRE_CLUSTER_TLS_CA, TIDEWIRE_CLUSTER_TLS_CERT and TIDEWIRE_CLUSTER_TLS_KEY too, or leave this out")
	}
}

// names returns the names by which other nodes identify this one.
func (c *Config) names() []string {
	out := []string{string(c.NodeID)}
	for _, addr := range append([]string{c.ClusterAdvertise}, c.listed()...) {
		if host, _, err := net.SplitHostPort(addr); err == nil && host != "" {
			out = append(out, host)
		}
	}
	return out
}

// listed returns this node's address in the list of peers, or nothing.
func (c *Config) listed() []string {
	for _, p := range c.Peers {
		if p.ID == c.NodeID {
			return []string{p.Addr}
		}
	}
	return nil
}

// chooseClusterListen chooses the address of the cluster port. If others can reach it, it must be
// protected or explicitly insecure.
func (e *env) chooseClusterListen(c *Config, p *problems) {
	// An unreadable file of a secret has been reported already.
	open := !c.ClusterSecret.IsSet() && os.Getenv(e.ClusterSecret.name+fileSuffix) == "" && c.ClusterTLS.CA == "" && !c.ClusterInsecure
	switch {
	case e.ClusterListen.isSet():
		if open && !replication.OnLoopback(e.ClusterListen.value) {
			p.refuse(e.ClusterListen, unprotected)
		}
	case open:
		c.ClusterListen = clusterListenSelf
		for _, peer := range c.Peers {
			if !replication.OnLoopback(peer.Addr) { // that peer would wait for this node for ever
				p.refuse(e.ClusterPeers, unprotected)
				return
			}
		}
	default:
		c.ClusterListen = clusterListenAll
	}
}

// unprotected says what is wrong with an unprotected cluster port that others can reach, and the
// three ways to fix it.
const unprotected = "the cluster port is unprotected, so it may only listen on loopback: set TIDEWIRE_CLUSTER_SECRET (the same on all nodes), " +
	"or TIDEWIRE_CLUSTER_TLS_CA, _TLS_CERT and _TLS_KEY, or TIDEWIRE_CLUSTER_INSECURE=true on a network where everybody may do everything"

// isClusterPortProtected reports whether other voters can authenticate.
func (c *Config) isClusterPortProtected() bool {
	return c.ClusterSecret.IsSet() || c.ClusterTLS.CA != ""
}

// IsClusterPortClosed reports whether the cluster port refuses everybody but edges. A node without peers needs no
// more, and every program on its machine could otherwise bypass the login of the client port or the admin port there.
func (c *Config) IsClusterPortClosed() bool {
	hasPeers := slices.ContainsFunc(c.Peers, func(p replication.Peer) bool { return p.ID != c.NodeID })
	return (c.hasLogin() || c.Admin.Needed()) && !hasPeers && !c.isClusterPortProtected() && !c.ClusterInsecure
}

// ClusterSecurity returns the configured protection, or nil if there is none.
func (c Config) ClusterSecurity() (peertls.Security, error) {
	log := c.Log.With().Str("component", "replication").Logger()
	switch {
	case c.ClusterSecret.IsSet():
		return peertls.FromSecret(c.ClusterSecret, log)
	case c.ClusterTLS.CA != "":
		return peertls.FromFiles(c.ClusterTLS, log)
	case !c.ClusterInsecure && !replication.OnLoopback(c.ClusterListen):
		return nil, fmt.Errorf("TIDEWIRE_CLUSTER_LISTEN=%q: %s", c.ClusterListen, unprotected)
	}
	return nil, nil
}
