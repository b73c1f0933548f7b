package door

import (
	"net/http"
	"net/netip"
	"strings"

	"github.com/tidewire/tidewire/wsedge/limits"
)

// clientHeaders are the headers in which proxies and tunnels list the addresses of their clients, except Forwarded.
var clientHeaders = map[string]bool{
	"x-forwarded-for": true, "x-original-forwarded-for": true, "x-vercel-forwarded-for": true, "forwarded-for": true,
	"x-real-ip": true, "x-client-ip": true, "client-ip": true, "true-client-ip": true, "x-cluster-client-ip": true,
	"cf-connecting-ip": true, "cf-connecting-ipv6": true, "fastly-client-ip": true, "fly-client-ip": true,
	"x-envoy-external-address": true, "x-azure-clientip": true, "cloudfront-viewer-address": true,
}

// ForwardedFromElsewhere reports whether a proxy has forwarded a request without showing that its client is on this
// machine. It is for a port without a login.
func (d *Door) ForwardedFromElsewhere(r *http.Request) bool {
	if r.RemoteAddr == "" { // A request that the door has already refused has no address, and keeps its own error.
		return HasRemoteClient(r.Header, true)
	}
	if d.cfg.Limits.ProxyProtocol && !isLoopbackClient(r.RemoteAddr) {
		return true
	}
	return HasRemoteClient(r.Header, d.cfg.Limits.Trusted(limits.AddressIn(r.RemoteAddr)))
}

// HasRemoteClient reports whether the headers of a request show a proxy whose client may be on another machine. Only a
// trusted proxy can say that its client is on loopback, because another one may pass on a header that the client wrote.
// Every entry counts even then: a client can put a loopback address before the one that its proxy adds.
func HasRemoteClient(header http.Header, isFromTrustedProxy bool) bool {
	var isForwarded, namesClient bool
	for name, values := range header {
		var clients []string
		switch name = strings.ReplaceAll(strings.ToLower(name), "_", "-"); {
		case clientHeaders[name]:
			clients = strings.Split(strings.Join(values, ","), ",")
		case name == "forwarded":
			clients = forwardedClients(strings.Join(values, ","))
		case name == "via", strings.HasPrefix(name, "x-forwarded"):
			isForwarded = true
		}
		for _, client := range clients {
			if !isFromTrustedProxy || !isLoopbackClient(client) {
				return true
			}
			namesClient = true
		}
	}
	return isForwarded && !namesClient
}

// forwardedClients returns the clients in a header Forwarded (RFC 7239), with "" for each element that names none.
func forwardedClients(header string) (clients []string) {
	for element := range strings.SplitSeq(header, ",") {
		before := len(clients)
		for pair := range strings.SplitSeq(element, ";") {
			if name, value, _ := strings.Cut(pair, "="); strings.EqualFold(strings.TrimSpace(name), "for") {
				clients = append(clients, value)
			}
		}
		if len(clients) == before {
			clients = append(clients, "")
		}
	}
	return clients
}

// isLoopbackClient reports whether a text is a loopback address, with or without a port, brackets and quotes.
func isLoopbackClient(text string) bool {
	text = strings.Trim(text, " \t\"")
	addr, err := netip.ParseAddr(strings.Trim(text, "[]"))
	if err != nil {
		addr = limits.AddressIn(text)
	}
	return addr.Unmap().IsLoopback()
}
