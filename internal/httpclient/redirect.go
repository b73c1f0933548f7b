package httpclient

import (
	"errors"
	"net/http"
)

// maxRedirects is the limit of an http.Client without CheckRedirect.
const maxRedirects = 10

// ErrDowngrade means that a request with TLS was redirected to an address without it.
var ErrDowngrade = errors.New("the server redirects to an address without TLS")

// NoRedirects is the CheckRedirect of a client whose secrets are for one service only.
func NoRedirects(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }

// NoDowngrades is a CheckRedirect that follows all redirects except those that end TLS. By default an http.Client
// follows those too, and on the same host it even repeats the header Authorization.
func NoDowngrades(next *http.Request, via []*http.Request) error {
	switch {
	case via[0].URL.Scheme == "https" && next.URL.Scheme != "https":
		return ErrDowngrade
	case len(via) >= maxRedirects:
		return errors.New("the server redirects too often")
	}
	return nil
}
