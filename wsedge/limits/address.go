package limits

import (
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"
)

// AddressOf returns the IP address of a net.Addr. It is not valid if there is none.
func AddressOf(a net.Addr) netip.Addr {
	if tcp, ok := a.(*net.TCPAddr); ok {
		return tcp.AddrPort().Addr().Unmap()
	}
	return netip.Addr{}
}

// AddressIn returns the IP address of a text with host and port.
func AddressIn(hostPort string) netip.Addr {
	ap, err := netip.ParseAddrPort(hostPort)
	if err != nil {
		return netip.Addr{}
	}
	return ap.Addr().Unmap()
}

// AddressKey returns what limits count as one address: for IPv6 a /64, which is what one customer
// usually has.
func AddressKey(a netip.Addr) netip.Addr {
	a = a.Unmap().WithZone("")
	if a.Is6() {
		if p, err := a.Prefix(64); err == nil {
			return p.Addr()
		}
	}
	return a
}

func (l *Limits) Trusted(a netip.Addr) bool {
	a = a.Unmap().WithZone("")
	return slices.ContainsFunc(l.TrustedProxies, func(p netip.Prefix) bool { return p.Contains(a) })
}

// forwarded returns the client for which a trusted proxy sends a request: the last address in
// X-Forwarded-For that is not a trusted proxy's. Entries before it come from senders that are not
// trusted. If an entry cannot be read, or all are trusted proxies, it returns the first address
// after that entry, or of the list. It is not valid if there is none.
func (l *Limits) forwarded(h http.Header) (found netip.Addr) {
	for list := strings.Join(h.Values("X-Forwarded-For"), ","); ; {
		cut := strings.LastIndexByte(list, ',')
		a, ok := forwardedEntry(strings.TrimSpace(list[cut+1:]))
		if ok {
			found = a
		}
		if !ok || cut < 0 || !l.Trusted(a) {
			return found
		}
		list = list[:cut]
	}
}

// forwardedEntry parses an address with or without a port, and IPv6 with or without brackets.
func forwardedEntry(s string) (netip.Addr, bool) {
	a, err := netip.ParseAddr(strings.Trim(s, "[]"))
	if err != nil {
		a = AddressIn(s)
	}
	return a.Unmap().WithZone(""), a.IsValid()
}

// ClientOf returns the client's address, and whether a trusted proxy has sent the request. If the
// proxy does not name its client, addr is not valid, because the proxy's own address is that of all
// its clients.
func (l *Limits) ClientOf(r *http.Request) (addr netip.Addr, proxied bool) {
	addr = AddressIn(r.RemoteAddr)
	if len(l.TrustedProxies) == 0 || !addr.IsValid() || !l.Trusted(addr) {
		return addr, false
	}
	if addr = l.forwarded(r.Header); l.Trusted(addr) {
		return netip.Addr{}, true
	}
	return addr, true
}
