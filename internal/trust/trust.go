// Package trust lets HTTP clients use new certificate authorities without a restart, and limits the
// size of answers. It imports none of our packages, so that every package can use it.
package trust

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"sync"
)

// Transport returns base with the authorities that roots returns for each request. If roots is nil,
// the system's authorities apply. Do not use base for anything else.
func Transport(base *http.Transport, roots func() *x509.CertPool) http.RoundTripper {
	if roots == nil {
		return base
	}
	return &reloading{now: base, roots: roots}
}

// reloading creates a new transport when the authorities have changed, because a transport in use
// must not be changed. The old transport's connections end when they are idle.
type reloading struct {
	roots func() *x509.CertPool

	mu    sync.Mutex
	now   *http.Transport
	known *x509.CertPool
}

func (f *reloading) current() *http.Transport {
	roots := f.roots()
	f.mu.Lock()
	defer f.mu.Unlock()
	if roots != f.known {
		before := f.now
		f.now, f.known = before.Clone(), roots
		if f.now.TLSClientConfig == nil {
			f.now.TLSClientConfig = &tls.Config{MinVersion: tls.VersionTLS12}
		}
		f.now.TLSClientConfig.RootCAs = roots
		before.CloseIdleConnections()
	}
	return f.now
}

// RoundTrip implements http.RoundTripper.
func (f *reloading) RoundTrip(r *http.Request) (*http.Response, error) {
	return f.current().RoundTrip(r)
}

// CloseIdleConnections is called by http.Client.
func (f *reloading) CloseIdleConnections() { f.current().CloseIdleConnections() }

// Fetch sends a request and returns the body of the answer, which must have status 200 and at most
// the given number of bytes. Errors do not contain the address, which may have a secret.
func Fetch(client *http.Client, req *http.Request, most int64) ([]byte, error) {
	resp, err := client.Do(req)
	if err != nil {
		var whole *url.Error
		if errors.As(err, &whole) {
			err = whole.Err
		}
		return nil, err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("the server answered with status %d", resp.StatusCode)
	}
	body, err := io.ReadAll(io.LimitReader(resp.Body, most+1))
	if err == nil && int64(len(body)) > most {
		err = fmt.Errorf("the answer has more than %d bytes", most)
	}
	return body, err
}
