package main

import (
	"crypto/tls"
	"errors"
	"net/http"
	"net/netip"
	"net/url"
)

// A shell often has the variables for a cluster's TLS, while a script in it asks a test node that has none. This file
// lets that work wherever no secret crosses a network.

// plainFallback repeats a request without TLS if the server has answered the handshake in plain HTTP.
type plainFallback struct{ base http.RoundTripper }

func (t plainFallback) RoundTrip(r *http.Request) (*http.Response, error) {
	res, err := t.base.RoundTrip(r)
	var notTLS tls.RecordHeaderError
	if !errors.As(err, &notTLS) || string(notTLS.RecordHeader[:]) != "HTTP/" || r.Response != nil {
		return res, err
	}
	// A change counts as a secret, because it may name a user or the id of a token.
	hasSecret := r.Header.Get("Authorization") != "" || r.Method != http.MethodGet
	if hasSecret && !isOnThisMachine(r.URL.String()) {
		return res, err
	}
	r = r.Clone(r.Context())
	r.URL.Scheme = "http"
	if r.GetBody != nil {
		if r.Body, err = r.GetBody(); err != nil {
			return nil, err
		}
	}
	return t.base.RoundTrip(r)
}

// isOnThisMachine reports whether a URL's host is a loopback address, or localhost.
func isOnThisMachine(address string) bool {
	u, err := url.Parse(address)
	if err != nil {
		return false
	}
	ip, _ := netip.ParseAddr(u.Hostname())
	return u.Hostname() == "localhost" || ip.Unmap().IsLoopback()
}
