package node

import (
	"crypto/tls"
	"fmt"
	"path/filepath"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tidewire/tidewire/server/certs"
)

// buildTLS reads the certificates. It returns nil if the port has no TLS.
func (n *Node) buildTLS() (cfg *tls.Config, err error) {
	c := n.cfg.TLS
	log := n.component("tls")
	files, notAfter := (*certs.Files)(nil), func() time.Time { return time.Time{} }
	switch {
	case c.Cert != "":
		if files, err = certs.Load(c.Cert, c.Key, log); err != nil {
			return nil, fmt.Errorf("TIDEWIRE_TLS_CERT=%q: %w", c.Cert, err)
		}
		cfg, notAfter = &tls.Config{GetCertificate: files.GetCertificate}, files.NotAfter
		n.checkFiles(func() { files.NotAfter() })
	case len(c.ACMEDomains) > 0:
		n.acme, err = certs.NewACME(certs.ACMEConfig{
			Domains: c.ACMEDomains, Email: c.ACMEEmail, Directory: c.ACMEDirectory, Dir: filepath.Join(n.cfg.DataDir, "acme"), Log: log,
		})
		if err != nil {
			return nil, fmt.Errorf("TIDEWIRE_ACME_DOMAINS=%q: %w", strings.Join(c.ACMEDomains, ","), err)
		}
		cfg, notAfter = n.acme.TLS(), n.acme.NotAfter
	}
	n.metrics.watchTLS(notAfter, files)
	if cfg != nil {
		cfg.MinVersion = c.MinVersion
	}
	if cfg != nil && c.ClientCA != "" {
		cas, err := certs.LoadCAs(c.ClientCA, log)
		if err != nil {
			return nil, fmt.Errorf("TIDEWIRE_TLS_CLIENT_CA=%q: %w", c.ClientCA, err)
		}
		n.checkFiles(func() { cas.Get() })
		certs.AskClients(cfg, cas, tls.RequireAndVerifyClientCert)
	}
	return cfg, nil
}

// watchTLS adds the metrics of the client port's certificate. notAfter returns the zero time if
// there is none, and files may be nil.
func (m *metrics) watchTLS(notAfter func() time.Time, files *certs.Files) {
	reloads := func(outcome string, f func(taken, failed int64) int64) prometheus.Collector {
		return prometheus.NewCounterFunc(prometheus.CounterOpts{Name: "tidewire_tls_certificate_reloads_total",
			Help:        "How often changed certificate files of the client port were loaded, by outcome: ok, failed.",
			ConstLabels: prometheus.Labels{"outcome": outcome}}, func() float64 {
			if files == nil {
				return 0
			}
			return float64(f(files.Reloads()))
		})
	}
	m.registry.MustRegister(
		prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: "tidewire_tls_certificate_not_after_seconds",
			Help: "When the certificate of the client port expires, in seconds since 1970, or 0 if there is none."}, func() float64 {
			if end := notAfter(); !end.IsZero() {
				return float64(end.Unix())
			}
			return 0
		}),
		reloads("ok", func(taken, _ int64) int64 { return taken }),
		reloads("failed", func(_, failed int64) int64 { return failed }),
	)
}
