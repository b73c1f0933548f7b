package admin

import (
	"cmp"
	"crypto/tls"
	"fmt"
	"log"
	"net"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/rs/zerolog"

	"github.com/tidewire/tidewire/server/certs"
	"github.com/tidewire/tidewire/wsedge/limits"
)

// A Server serves an API until it is closed.
type Server struct {
	httpd   *http.Server
	running sync.WaitGroup
}

// Start serves the API on a listener. It fails if a file for TLS cannot be loaded.
func (a *API) Start(listener net.Listener) (*Server, error) {
	listener, cas, err := a.withTLS(listener)
	if err != nil {
		return nil, err
	}
	s := &Server{httpd: &http.Server{
		Handler: checkHost(a.Config, listener.Addr(), a.handler(cas)), ReadHeaderTimeout: 5 * time.Second, MaxHeaderBytes: 16 << 10,
		IdleTimeout: cmp.Or(a.Config.Limits.IdleTimeout, limits.DefaultIdleTimeout),
		ErrorLog:    log.New(&warner{a.component("admin")}, "", 0),
	}}
	s.running.Go(func() { _ = s.httpd.Serve(listener) })
	return s, nil
}

// Close closes the listener and its connections.
func (s *Server) Close() error {
	defer s.running.Wait()
	return s.httpd.Close()
}

// withTLS adds TLS to the admin port if it has a certificate. cas is nil if it requests none of clients.
func (a *API) withTLS(plain net.Listener) (_ net.Listener, cas *certs.CAs, err error) {
	access := &a.Config.Admin
	if access.TLSCert == "" {
		return plain, nil, nil
	}
	log := a.component("admin-tls")
	files, err := certs.Load(access.TLSCert, access.TLSKey, log)
	if err != nil {
		return nil, nil, fmt.Errorf("TIDEWIRE_ADMIN_TLS_CERT=%q: %w", access.TLSCert, err)
	}
	a.CheckFiles(func() { files.NotAfter() })
	cfg := &tls.Config{GetCertificate: files.GetCertificate, MinVersion: tls.VersionTLS12, NextProtos: []string{"http/1.1"}}
	if access.TLSClientCA != "" {
		cas, err = certs.LoadCAs(access.TLSClientCA, log)
		if err != nil {
			return nil, nil, fmt.Errorf("TIDEWIRE_ADMIN_TLS_CLIENT_CA=%q: %w", access.TLSClientCA, err)
		}
		a.CheckFiles(func() { cas.Get() })
		// A client without a certificate may still use the token, or ask for /healthz.
		certs.AskClients(cfg, cas, tls.VerifyClientCertIfGiven)
	}
	return tls.NewListener(plain, cfg), cas, nil
}

// warner logs each line of the HTTP server as a warning, such as failed handshakes and handlers
// that panicked. Otherwise these lines would be plain text among lines of JSON.
type warner struct{ log zerolog.Logger }

func (w *warner) Write(line []byte) (int, error) {
	w.log.Warn().Msg(strings.TrimSpace(string(line)))
	return len(line), nil
}
