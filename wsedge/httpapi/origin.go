package httpapi

import (
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"path"
	"strings"

	"github.com/tidewire/tidewire/wsedge/audit"
)

// This file decides from which pages browsers may connect. The same rule applies to WebSocket
// handshakes and to all other requests. A request without Origin comes from a program and is
// accepted. A page may connect to its own host. Pages of other hosts must be in
// TIDEWIRE_ALLOWED_ORIGINS. While that variable is empty, all ports of the loopback interface count
// as one host.
//
// Other pages are refused. Leaving out the CORS headers would not be enough: without them a page
// cannot read the answer to a publish, but the record is written. The refusal itself has CORS
// headers, like every answer, so that the page can read the reason.

// access is what a page may do.
type access uint8

const (
	refused access = iota
	open           // like every page it may connect, but without cookies
	listed         // it may connect, and the browser may send cookies
)

// crossOrigin returns what the page that sent a request may do, and the value of
// Access-Control-Allow-Origin with which the browser lets the page read the answer. allow is empty
// if the request comes from no page.
func (a *API) crossOrigin(r *http.Request) (allow string, may access) {
	if a.refusesForwarded(r) || !a.hasHost(r) {
		return "", refused
	}
	origin := r.Header.Get("Origin")
	if origin == "" {
		return "", open
	}
	switch may = a.mayConnect(origin, r); {
	case may != open:
		return origin, may
	case withCookies(r):
		return "*", refused
	case r.Header.Get("Sec-Fetch-Mode") == "cors" && r.Header.Get("Sec-Fetch-Site") == "same-site":
		// The page belongs to the node's own site, and there is no cookie. We cannot know whether
		// the browser would have sent one. If so, it hides the answer unless this allows cookies.
		// That reveals nothing: the answer is the same for everyone.
		return origin, listed
	}
	return "*", open
}

// mayConnect returns what a page of an origin may do. If the node uses TLS, a page that came from
// the same name over http is of another origin to the browser, and may have been changed on the
// way.
func (a *API) mayConnect(origin string, r *http.Request) (may access) {
	u, err := url.Parse(origin)
	known := err == nil && u.Host != "" // a page from a file or in a sandbox has no host
	var page, here string
	if known {
		page, here = hostOf(u.Scheme, u.Host), hostOf(u.Scheme, r.Host)
		switch {
		case len(a.AllowedOrigins) == 0 && isLoopback(page) && isLoopback(here):
			return listed
		case page == here && strings.EqualFold(u.Scheme, "http") && a.overTLS(r):
			may = open
		case page == here:
			return listed
		}
	}
	for _, pattern := range a.AllowedOrigins {
		if pattern == "*" {
			may = open
		}
		if !known || pattern == "*" {
			continue
		}
		target := page
		if scheme, host, ok := strings.Cut(strings.ToLower(pattern), "://"); ok {
			pattern, target = scheme+"://"+hostOf(scheme, host), strings.ToLower(u.Scheme)+"://"+page
		}
		pattern = strings.ToLower(pattern)
		if match, err := path.Match(pattern, target); (err != nil || !match) && pattern != target {
			// Equal texts match too: for path.Match the brackets of an IPv6 address are a pattern.
			continue
		}
		if may = open; isSpecific(pattern) {
			return listed
		}
	}
	return may
}

// overTLS reports whether the browser uses TLS with the node, or with a proxy that says so.
func (a *API) overTLS(r *http.Request) bool {
	return a.TLS || strings.Contains(strings.ToLower(r.Header.Get("X-Forwarded-Proto")), "https")
}

// isSpecific reports whether a pattern selects certain pages, unlike https://*, which selects
// those of everyone.
func isSpecific(pattern string) bool {
	_, host, ok := strings.Cut(pattern, "://")
	if !ok {
		host = pattern
	}
	if name, _, err := net.SplitHostPort(host); err == nil {
		host = name
	}
	return strings.Trim(host, "*?.") != ""
}

// withCookies reports whether a page sends cookies with its request and wants to read the answer.
// If every page may connect, the browser hides that answer. The page would think that its publish
// had failed, and repeat it. Requests in other modes, such as beacons, want no answer.
//
// The browser hides the answer even if it has no cookie to send yet. For a page of another site,
// Chromium shows in Sec-Fetch-Storage-Access that it would send cookies. Other requests do not have
// that header.
func withCookies(r *http.Request) bool {
	h := r.Header
	return h.Get("Sec-Fetch-Mode") == "cors" && (h.Get("Cookie") != "" || h.Get("Sec-Fetch-Storage-Access") != "")
}

// forwardedRefusal is the message for a request for which refusesForwarded is true.
const forwardedRefusal = "this node has no login, so a proxy may forward only clients that it names as local: " +
	"require tokens with TIDEWIRE_AUTH=jwt, or open the topics to everybody who reaches the proxy with TIDEWIRE_AUTH=none. " +
	"A proxy that only this machine can reach must be in TIDEWIRE_TRUSTED_PROXIES, and send X-Forwarded-For"

// refusesForwarded reports whether a request may come from another machine to a port that is not for those. The
// console's live view comes through the admin port, which has its own login.
func (a *API) refusesForwarded(r *http.Request) bool {
	return a.IsLocalOnly && !isConsole(r) && a.Door.ForwardedFromElsewhere(r)
}

// loginAdvice completes the advice to allow a host name or an origin. A proxy that adds no header looks like a local
// program, so these checks may be all that keeps its clients out.
func (a *API) loginAdvice() string {
	if !a.IsLocalOnly {
		return ""
	}
	return ". This node has no login, so that can open its topics to everybody who uses that address: set TIDEWIRE_AUTH=jwt first"
}

// hasHost reports whether a request uses one of the node's names. A request of HTTP/1.0 may have no host, as HAProxy's
// health checks show, and then comes from no browser.
func (a *API) hasHost(r *http.Request) bool {
	return len(a.Hosts) == 0 || r.Host == "" || a.Hosts.Contain(r.Host)
}

// hostOf returns a host in lower case, without the scheme's default port: with or without it, the
// origin is the same (RFC 6454, section 4).
func hostOf(scheme, host string) string {
	host = strings.ToLower(host)
	switch strings.ToLower(scheme) {
	case "http", "ws":
		return strings.TrimSuffix(host, ":80")
	case "https", "wss":
		return strings.TrimSuffix(host, ":443")
	}
	return host
}

// isLoopback reports whether a host, with or without a port, is the browser's own machine. During
// development a page and a node often use two ports of it. Allowing that is no risk: a program that
// can serve a page there can also connect to the node directly.
func isLoopback(host string) bool {
	if name, _, err := net.SplitHostPort(host); err == nil {
		host = name
	}
	if a, err := netip.ParseAddr(strings.Trim(host, "[]")); err == nil {
		return a.Unmap().IsLoopback()
	}
	return host == "localhost" || strings.HasSuffix(host, ".localhost") // RFC 6761, section 6.3
}

// setCORS sets the headers with which the browser lets the page read the answer, and reports
// whether the page may connect.
func (a *API) setCORS(r *http.Request, h http.Header) (ok bool) {
	h.Add("Vary", "Origin")
	allow, may := a.crossOrigin(r)
	if allow != "" {
		h.Set("Access-Control-Allow-Origin", allow)
		h.Set("Access-Control-Expose-Headers", "Tidewire-Vector, Tidewire-Next, Tidewire-Total, Tidewire-Behind-Ms, Tidewire-Since, Tidewire-Since-Limited, Tidewire-Before, Tidewire-Last-Limited, Tidewire-More, Tidewire-Warning, ETag, Retry-After")
	}
	if may == listed {
		h.Set("Access-Control-Allow-Credentials", "true")
	}
	return may != refused
}

// admit sets the CORS headers of an answer. It returns false if it has answered the request itself:
// a preflight, or a request from a page that may not connect.
func (a *API) admit(w http.ResponseWriter, r *http.Request, methods string) bool {
	h := w.Header()
	if !a.setCORS(r, h) {
		oe := a.originError(r)
		a.auditRequest(r, audit.Connect, nil, "", oe)
		a.answerError(w, oe)
		return false
	}
	if r.Method != http.MethodOptions {
		return true
	}
	h.Set("Allow", methods)
	if asked := r.Header.Get("Access-Control-Request-Method"); asked != "" {
		h.Add("Vary", "Access-Control-Request-Method, Access-Control-Request-Headers")
		h.Set("Access-Control-Allow-Methods", methods)
		h.Set("Access-Control-Max-Age", "600")
		if names := allowedHeaders(r.Header.Values("Access-Control-Request-Headers")); names != "" {
			h.Set("Access-Control-Allow-Headers", names)
		}
	}
	w.WriteHeader(http.StatusNoContent)
	return false
}

// allowedHeaders returns the headers that a page asks for. All are allowed: tracing libraries, for
// example, add headers to each request of a page. Headers are no risk here, because a page that may
// connect can choose the rest of its requests freely too.
func allowedHeaders(asked []string) string {
	var names []string
	for name := range strings.SplitSeq(strings.Join(asked, ","), ",") {
		name = strings.ToLower(strings.TrimSpace(name))
		if name != "" && strings.Trim(name, headerNameChars) == "" {
			names = append(names, name)
		}
	}
	return strings.Join(names, ", ")
}

// headerNameChars are the characters of a header's name (RFC 9110, token) in lower case.
const headerNameChars = "abcdefghijklmnopqrstuvwxyz0123456789!#$%&'*+-.^_`|~"

// Hosts are the names of a port, in addition to IP addresses and localhost: app.example.com, or
// *.example.com for all names below it. They are needed because the owner of any other name can
// point it at a node's address. For a browser the owner's page and the node are then the same site.
type Hosts []string

// Contain reports whether host, which may have a port, is one of the names.
func (h Hosts) Contain(host string) bool {
	if name, _, err := net.SplitHostPort(host); err == nil {
		host = name
	}
	host = strings.ToLower(strings.TrimSuffix(strings.Trim(host, "[]"), "."))
	if _, err := netip.ParseAddr(host); err == nil || isLoopback(host) {
		return true
	}
	for _, name := range h {
		name = strings.ToLower(name)
		if name != "" && host == name || strings.HasPrefix(name, "*.") && strings.HasSuffix(host, name[1:]) {
			return true
		}
	}
	return false
}
