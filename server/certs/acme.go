package certs

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/rs/zerolog"
	"golang.org/x/crypto/acme"
	"golang.org/x/crypto/acme/autocert"
	"golang.org/x/net/idna"

	"github.com/tidewire/tidewire/internal/httpclient"
	"github.com/tidewire/tidewire/internal/mono"
)

// ACMEConfig names the domains that need certificates, and the authority that issues them. Domains
// and Dir are required.
type ACMEConfig struct {
	Domains   []string
	Email     string // address to which the authority sends notices
	Directory string // URL of the authority's directory; empty: Let's Encrypt
	Dir       string // folder for accounts and certificates
	Log       zerolog.Logger
}

// ACME gets certificates from an ACME authority (RFC 8555) and renews them. To check that a domain
// is ours, the authority connects to port 443 of that domain. The connection must reach the port
// that uses the certificates (TLS-ALPN-01, RFC 8737).
//
// A handshake never waits for the authority. Run requests the certificates, and handshakes for a
// domain fail until it has one.
type ACME struct {
	domains []string // lower case, international names in Punycode
	manager *autocert.Manager
	asks    *acmeTransport
	log     zerolog.Logger

	mu    sync.Mutex
	ready map[string]bool
	ends  map[string]time.Time
}

// ErrNoCertificateYet is the error of a handshake for a domain that has no certificate yet.
var ErrNoCertificateYet = errors.New("there is no certificate for this name yet: the node has requested one from the ACME CA")

// NewACME checks the domains. It does not contact the authority: Run does.
func NewACME(cfg ACMEConfig) (*ACME, error) {
	a := &ACME{log: cfg.Log, asks: newACMETransport(), ready: map[string]bool{}, ends: map[string]time.Time{}}
	for _, d := range cfg.Domains {
		name, err := idna.Lookup.ToASCII(d)
		if err != nil || !strings.Contains(strings.Trim(name, "."), ".") || strings.ContainsAny(name, "*:/") || net.ParseIP(name) != nil {
			return nil, fmt.Errorf("%q cannot get a certificate: want a full name such as live.example.com, no * and no address", d)
		}
		a.domains = append(a.domains, name)
	}
	if len(a.domains) == 0 {
		return nil, errors.New("want at least one domain")
	}
	a.manager = &autocert.Manager{
		Prompt: autocert.AcceptTOS, Cache: autocert.DirCache(cfg.Dir), HostPolicy: autocert.HostWhitelist(a.domains...), Email: cfg.Email,
		Client: &acme.Client{DirectoryURL: cfg.Directory, UserAgent: "tidewire", HTTPClient: &http.Client{Transport: a.asks, Timeout: acmeTimeout}},
	}
	if cfg.Directory == "" {
		a.manager.Client.DirectoryURL = autocert.DefaultACMEDirectory
	}
	return a, nil
}

// TLS returns the configuration of the port. It accepts HTTP, and the protocol with which the
// authority checks a domain.
func (a *ACME) TLS() *tls.Config {
	return &tls.Config{GetCertificate: a.GetCertificate, NextProtos: []string{"http/1.1", acme.ALPNProto}}
}

// GetCertificate implements tls.Config.GetCertificate. A client that names no host gets the
// certificate of the first domain.
func (a *ACME) GetCertificate(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
	if len(hello.SupportedProtos) == 1 && hello.SupportedProtos[0] == acme.ALPNProto {
		return a.manager.GetCertificate(hello)
	}
	name := a.domains[0]
	if hello.ServerName != "" {
		var err error
		if name, err = idna.Lookup.ToASCII(strings.TrimSuffix(hello.ServerName, ".")); err != nil {
			return nil, errors.New("the handshake does not name a valid host")
		}
	}
	a.mu.Lock()
	ready := a.ready[name]
	a.mu.Unlock()
	if !ready {
		return nil, ErrNoCertificateYet
	}
	cert, err := a.manager.GetCertificate(helloFor(name))
	if err == nil && cert.Leaf != nil {
		a.note(name, cert)
	}
	return cert, err
}

// helloFor describes a client for which the manager returns the kind of certificate that Run
// requests. For a client of another kind, the manager would contact the authority during the
// handshake.
func helloFor(name string) *tls.ClientHelloInfo {
	return &tls.ClientHelloInfo{
		ServerName: name, SignatureSchemes: []tls.SignatureScheme{tls.ECDSAWithP256AndSHA256}, SupportedCurves: []tls.CurveID{tls.CurveP256},
		CipherSuites: []uint16{tls.TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256},
	}
}

func (a *ACME) note(name string, cert *tls.Certificate) {
	a.mu.Lock()
	a.ready[name], a.ends[name] = true, cert.Leaf.NotAfter
	a.mu.Unlock()
}

// NotAfter returns when the first of the certificates expires, or zero if there is none.
func (a *ACME) NotAfter() (first time.Time) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, end := range a.ends {
		if first.IsZero() || end.Before(first) {
			first = end
		}
	}
	return first
}

const (
	acmeRetry    = 30 * time.Second // after a failure, doubled each time
	acmeRetryMax = time.Hour        // authorities limit how many failures they accept
	acmeRefresh  = time.Minute
)

// Run requests missing certificates and renews the others, until ctx ends. The port must be served
// at the same time, because the authority connects to it.
func (a *ACME) Run(ctx context.Context) {
	defer a.asks.base.CloseIdleConnections()
	defer context.AfterFunc(ctx, a.asks.stop)()
	var wg sync.WaitGroup
	for _, name := range a.domains {
		wg.Go(func() { a.keep(ctx, name) })
	}
	wg.Wait()
}

func (a *ACME) keep(ctx context.Context, name string) {
	retry := acmeRetry
	for ctx.Err() == nil {
		wait := acmeRefresh
		// The manager takes no context, so acmeTransport ends its requests.
		cert, err := a.manager.GetCertificate(helloFor(name))
		switch {
		case err != nil && ctx.Err() != nil:
			return
		case err != nil:
			wait, retry = max(retry, a.asks.left()), min(2*retry, acmeRetryMax)
			a.log.Error().Err(err).Str("domain", name).Dur("retry_ms", wait).Msg("could not get a certificate from the ACME CA: trying again")
		default:
			a.mu.Lock()
			first := !a.ready[name]
			a.mu.Unlock()
			a.note(name, cert)
			if retry = acmeRetry; first {
				a.log.Info().Str("domain", name).Time("not_after", cert.Leaf.NotAfter).Msg("got a certificate from the ACME CA")
			}
		}
		_ = mono.Sleep(ctx, wait)
	}
}

// acmeTransport sends the manager's requests to the authority. If an answer has Retry-After (RFC
// 8555, section 6.6; RFC 9110, section 10.2.3), it sends nothing before that time. Without it, the
// manager would either sleep until then, which could not be interrupted, or try earlier.
type acmeTransport struct {
	base *httpclient.Transport
	ctx  context.Context
	stop context.CancelFunc

	mu    sync.Mutex
	after time.Time // when the next request may be sent
}

const (
	acmeTimeout = 30 * time.Second // for one request
	// acmeMaxRetryWait is how long a request may wait because of Retry-After. If the wait would be
	// longer, the request fails, and Run tries again after that time.
	acmeMaxRetryWait = 10 * time.Second
	// maxRetryAfter is as long as the longest limit of Let's Encrypt. A longer Retry-After must be
	// a mistake, and the certificate could expire in the meantime.
	maxRetryAfter = 7 * 24 * time.Hour
)

var errStopped = errors.New("the node is stopping")

// left returns how long no request may be sent.
func (t *acmeTransport) left() time.Duration {
	t.mu.Lock()
	defer t.mu.Unlock()
	return max(0, time.Until(t.after))
}

// heed stores the time in an answer's Retry-After, and changes the header so that the manager
// sleeps for only a second.
func (t *acmeTransport) heed(h http.Header) {
	text := h.Get("Retry-After")
	if text == "" {
		return
	}
	h.Set("Retry-After", "1")
	var pause time.Duration
	// If the number is out of range, n is the maximum.
	if n, err := strconv.ParseUint(text, 10, 64); err == nil || errors.Is(err, strconv.ErrRange) {
		pause = time.Duration(min(n, uint64(maxRetryAfter/time.Second))) * time.Second
	} else if at, err := http.ParseTime(text); err == nil {
		pause = min(time.Until(at), maxRetryAfter)
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if after := time.Now().Add(pause); after.After(t.after) {
		t.after = after
	}
}

// wait blocks until a request may be sent. If that would take too long, it returns an error at
// once.
func (t *acmeTransport) wait(ctx context.Context) error {
	left := t.left()
	if left == 0 {
		return nil
	}
	if left > acmeMaxRetryWait {
		return fmt.Errorf("the CA accepts no requests for another %v", left.Round(time.Second))
	}
	timer := time.NewTimer(left)
	defer timer.Stop()
	select {
	case <-timer.C:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	case <-t.ctx.Done():
		return errStopped
	}
}

func newACMETransport() *acmeTransport {
	t := &acmeTransport{base: httpclient.NewTransport(httpclient.Config{})}
	t.ctx, t.stop = context.WithCancel(context.Background())
	return t
}

func (t *acmeTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	if t.ctx.Err() != nil {
		return nil, errStopped
	}
	if err := t.wait(r.Context()); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(r.Context())
	ended := context.AfterFunc(t.ctx, cancel)
	resp, err := t.base.RoundTrip(r.WithContext(ctx))
	if err != nil {
		ended()
		cancel()
		return nil, err
	}
	resp.Body = &endingBody{resp.Body, func() { ended(); cancel() }}
	t.heed(resp.Header)
	return resp, nil
}

type endingBody struct {
	io.ReadCloser
	end func()
}

func (b *endingBody) Close() error {
	defer b.end()
	return b.ReadCloser.Close()
}
