package httpapi

import (
	"bytes"
	"net"
	"net/http"
	"strconv"

	"github.com/tidewire/tidewire/internal/refusals"
	"github.com/tidewire/tidewire/wsedge/internal/outcome"
	"github.com/tidewire/tidewire/wsedge/limits"
	"github.com/tidewire/tidewire/wsedge/protocol"
)

// A browser shows neither its user nor the page why a node refused a request. So if the reason is
// the configuration of the node or of a proxy, it is reported in three places: in the answer, for
// people who send the request by hand; in the node's log, at a limited rate; and in a metric.

// Labels of tidewire_setup_refusals_total.
const (
	setupOrigin    = "origin"
	setupHost      = "host"
	setupForwarded = "forwarded"
	setupUpgrade   = "upgrade"
)

// originError is the error for a page that may not connect.
func (a *API) originError(r *http.Request) *protocol.Error {
	client, _ := a.Limits.ClientOf(r)
	if a.refusesForwarded(r) {
		outcome.Refused(a.trackerOf(r), client, refusals.Forwarded, "")
		a.warnSetup(setupForwarded, r, "refused a request: "+forwardedRefusal)
		return &protocol.Error{Code: protocol.CodeForbidden, Message: forwardedRefusal}
	}
	origin, host := shorten(r.Header.Get("Origin")), shorten(r.Host)
	if !a.hasHost(r) {
		outcome.Refused(a.trackerOf(r), client, refusals.Host, host)
		a.warnSetup(setupHost, r, "refused a request for an unknown host name: if it is this node's name, add it to TIDEWIRE_HOSTS"+a.loginAdvice())
		return &protocol.Error{Code: protocol.CodeForbidden, Message: "unknown host name " + strconv.Quote(host) + ": if it is this node's name, add it to TIDEWIRE_HOSTS" + a.loginAdvice()}
	}
	outcome.Refused(a.trackerOf(r), client, refusals.Origin, origin)
	if allow, _ := a.crossOrigin(r); allow == "*" {
		a.warnSetup(setupOrigin, r, "refused a page that sends cookies: if it is yours, add its origin to TIDEWIRE_ALLOWED_ORIGINS. With *, browsers hide the answer from such pages"+a.loginAdvice())
		return &protocol.Error{Code: protocol.CodeForbidden, Message: "pages of " + origin + " may only connect without cookies (credentials: 'omit'), unless their origin is in TIDEWIRE_ALLOWED_ORIGINS. With *, browsers hide the answer from pages that send cookies" + a.loginAdvice()}
	}
	if origin == "null" {
		const remedy = "serve the page over HTTP, for example from http://localhost"
		a.warnSetup(setupOrigin, r, "refused a page that was opened as a file, or in a sandbox: "+remedy)
		return &protocol.Error{Code: protocol.CodeForbidden, Message: "pages of no origin (null: opened as a file, or in a sandbox) may not connect to " + host + ": " + remedy}
	}
	a.warnSetup(setupOrigin, r, "refused a page of another origin: if it is yours, add its origin to TIDEWIRE_ALLOWED_ORIGINS; "+
		"if host differs from the browser's address bar, a proxy has replaced it (nginx: proxy_set_header Host $http_host, in place of any other Host)"+a.loginAdvice())
	return &protocol.Error{Code: protocol.CodeForbidden, Message: "pages of " + origin + " may not connect to " + host + ": add their origin to TIDEWIRE_ALLOWED_ORIGINS; " +
		"a proxy must pass on the Host that it received (nginx: proxy_set_header Host $http_host, in place of any other Host)" + a.loginAdvice()}
}

// upgradeError is the error for a request to /ws that is not a WebSocket handshake.
func (a *API) upgradeError(r *http.Request) *protocol.Error {
	if r.Header.Get("Sec-WebSocket-Key") != "" { // Health checks and crawlers send none.
		client, _ := a.Limits.ClientOf(r)
		outcome.Refused(a.trackerOf(r), client, refusals.Upgrade, "")
	}
	a.warnSetup(setupUpgrade, r, "a request for /ws was not a WebSocket handshake: if it came through a proxy, the proxy must use HTTP/1.1 "+
		"and pass on Upgrade and Connection (nginx: proxy_http_version 1.1; proxy_set_header Upgrade $http_upgrade; proxy_set_header Connection upgrade)")
	return &protocol.Error{Code: protocol.CodeBadRequest, Status: http.StatusUpgradeRequired, Message: "this is not a WebSocket handshake: it arrived as " + r.Proto + ", Connection: " + shorten(r.Header.Get("Connection")) + ", Upgrade: " +
		shorten(r.Header.Get("Upgrade")) + "; without a WebSocket client, use /sse?subject=/topic/*; with one, use HTTP/1.1 (curl: --http1.1); a proxy must pass on both headers (nginx: proxy_http_version 1.1; proxy_set_header Upgrade $http_upgrade; proxy_set_header Connection upgrade)"}
}

// parseProblem returns what is wrong with a request that cannot be parsed. Two Host headers come
// from a proxy: nginx sends one for each line that sets it, and Debian's proxy_params has such a
// line.
func (a *API) parseProblem(head []byte, remote net.Addr) string {
	if bytes.Count(bytes.ToLower(head), []byte("\nhost:")) < 2 {
		return "the request is not HTTP/1.1"
	}
	const remedy = "a proxy must send only one (nginx: a single proxy_set_header Host, including that of an included proxy_params)"
	a.Setup[setupHost].Warn(&a.Log).Str("remote", remote.String()).Msg("refused a request with two Host headers: " + remedy)
	return "the request has two Host headers: " + remedy
}

func (a *API) warnSetup(reason string, r *http.Request, remedy string) {
	a.Setup[reason].Warn(&a.Log).Str("remote", r.RemoteAddr).
		Str("origin", shorten(r.Header.Get("Origin"))).Str("host", shorten(r.Host)).Str("protocol", r.Proto).Msg(remedy)
}

// shorten limits what a client's text may add to logs and answers.
func shorten(s string) string { return limits.Shorten(s, 200) }
