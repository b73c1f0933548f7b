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
	hasLogin := c.Auth != nil || c.Webhook != nil || c.TLS.ClientCA != ""
	if len(c.Hosts) == 0 && (hasLogin || c.IsOpen) {
		return nil
	}
	return c.HostNames()
}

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
