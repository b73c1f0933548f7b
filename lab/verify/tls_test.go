package verify

import (
	"crypto/tls"
	"net"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"testing"

	"github.com/tidewire/tidewire/clients/go/tidewiretest"
	"github.com/tidewire/tidewire/internal/testutil/certtest"
)

// Recorders connect over TLS to nodes whose CA they trust. Before, a cluster with TLS could not be
// verified.
func TestOverTLS(t *testing.T) {
	cl := &tidewiretest.Cluster{}
	if err := cl.Start(1); err != nil {
		t.Fatal(err)
	}
	defer cl.Close()
	ca := certtest.NewCA(t)
	node := httptest.NewUnstartedServer(httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: cl.Addrs()[0]}))
	node.TLS = &tls.Config{Certificates: []tls.Certificate{ca.Pair(t, 2)}}
	node.StartTLS()
	defer node.Close()
	for roots, want := range map[*tls.Config]bool{{RootCAs: ca.Pool()}: true, {}: false, nil: false} {
		o := &Options{TLS: roots, Dial: new(net.Dialer).DialContext}
		w, err := o.dial(t.Context(), node.Listener.Addr().String(), &throttle{})
		if (err == nil) != want {
			t.Errorf("trusting the CA: %v: %v", want, err)
		}
		if err == nil {
			w.close()
		}
	}
}
