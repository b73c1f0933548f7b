package config

import (
	"net"
	"net/netip"
	"os"
	"slices"
	"strconv"

	"github.com/tidewire/tidewire/wsedge/httpapi"
)

// HostNames returns the names of this node: the given ones, the machine's, and those that the cluster
// uses.
func (c *Config) HostNames() httpapi.Hosts {
	host, _ := os.Hostname() // empty if the machine has no name
	return append(append(slices.Clone(c.Hosts), host), c.names()...)
}

// ClientHosts returns the names that the client port answers to, or nil for any. Without a login, only this check keeps
// other sites from reading the topics through a visitor's browser (DNS rebinding), so it then needs no setting.
func (c *Config) ClientHosts() httpapi.Hosts {
	if len(c.Hosts) == 0 && !c.IsLocalOnly() {
		return nil
	}
	return c.HostNames()
}

// hasLogin reports whether something decides who may use the client port.
func (c *Config) hasLogin() bool { return c.Auth != nil || c.Webhook != nil || c.TLS.ClientCA != "" }

// IsLocalOnly reports whether the client port is for this machine alone, because it has no login and the operator has
// not opened it with TIDEWIRE_AUTH=none.
func (c *Config) IsLocalOnly() bool { return !c.hasLogin() && !c.IsOpen }

// ReachableAt returns the address of a listener for people. If it listens on all interfaces, its host is the same on
// every node, so the host by which the other nodes know this one takes its place, or else the machine's name.
func (c *Config) ReachableAt(listening string) string {
	addr, err := netip.ParseAddrPort(listening)
	if err != nil || !addr.Addr().IsUnspecified() {
		return listening
	}
	host, _, _ := net.SplitHostPort(c.ClusterAdvertise)
	ip := net.ParseIP(host)
	if host == "" || host == "localhost" || ip.IsUnspecified() || ip.IsLoopback() {
		host, _ = os.Hostname()
	}
	if host == "" {
		return listening
	}
	return net.JoinHostPort(host, strconv.Itoa(int(addr.Port())))
}
