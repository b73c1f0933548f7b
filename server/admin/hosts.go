package admin

import (
	"fmt"
	"net"
	"net/http"
	"strings"

	"github.com/tidewire/tidewire/server/config"
)

// checkHost refuses requests for names that are not the port's, with 403. Another site could
// point its own name at this address, and its pages would then count as this node's own. On the
// loopback interface, the port's names are localhost and those of TIDEWIRE_HOSTS.
//
// Elsewhere they also include the machine's name and those that the cluster uses, and only browsers
// are checked, because no page can lead a program to this port. A port with TLS needs no check
// there, because no certificate fits the other site's name.
//
// Requests without a host are allowed: browsers always send one, but the health checks of HAProxy
// do not. /healthz answers to every name, because its answer is useless to an attacker. So does
// /readyz beyond the loopback interface, where it only gives its reasons to authenticated clients.
func checkHost(cfg *config.Config, listening net.Addr, next http.Handler) http.Handler {
	addr, _ := listening.(*net.TCPAddr)
	if addr == nil || cfg.Admin.TLSCert != "" && !addr.IP.IsLoopback() {
		return next
	}
	names := cfg.Hosts
	if !addr.IP.IsLoopback() {
		names = cfg.HostNames()
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		isUnknownHost := r.Host != "" && !names.Contain(r.Host)
		needsKnownHost := r.URL.Path != "/healthz" && (addr.IP.IsLoopback() || r.URL.Path != "/readyz" && fromPage(r))
		if isUnknownHost && needsKnownHost {
			message := fmt.Sprintf("unknown host name %q: use the node's address, or add the name to TIDEWIRE_HOSTS, which must also list all names that clients use", r.Host)
			if !cfg.Admin.Needed() {
				message += ". Set TIDEWIRE_ADMIN_TOKEN first, or everybody who reaches the port by that name may read everything and change the cluster"
			}
			http.Error(w, message, http.StatusForbidden)
			return
		}
		next.ServeHTTP(w, r)
	})
}

// fromPage reports whether a page in a browser may have sent a request. A page cannot omit all of
// these headers. It also has no token to send, unlike scripts, and those of PowerShell identify as
// Mozilla.
func fromPage(r *http.Request) bool {
	return r.Header.Get("Authorization") == "" && (r.Header.Get("Origin") != "" || r.Header.Get("Sec-Fetch-Site") != "" || strings.HasPrefix(r.UserAgent(), "Mozilla/"))
}
