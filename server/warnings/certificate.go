package warnings

import (
	"crypto/tls"
	"fmt"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/rs/zerolog"

	"github.com/tidewire/tidewire/kafkaio"
)

const (
	// certificateNotice is how long before its end a certificate is reported, as by the shipped alert.
	certificateNotice = 14 * 24 * time.Hour
	// certificateReminder is the time between two warnings of the same certificate.
	certificateReminder = 24 * time.Hour

	renewCertificate = "replace the file of TIDEWIRE_KAFKA_TLS_CERT; nodes load it without a restart"
)

// clientCertificateEnd returns when the client certificate for Kafka expires, or zero if there is
// none. tlsConfig may be nil.
func clientCertificateEnd(tlsConfig func() *tls.Config) time.Time {
	if tlsConfig == nil {
		return time.Time{}
	}
	pairs := tlsConfig().Certificates
	if len(pairs) == 0 || pairs[0].Leaf == nil {
		return time.Time{}
	}
	return pairs[len(pairs)-1].Leaf.NotAfter // Of a store's keys, the last expires first.
}

func expiresSoon(end, now time.Time) bool { return !end.IsZero() && end.Sub(now) < certificateNotice }

// WatchKafkaCertificate follows the files of the TLS configuration, and reports the end of the
// client certificate in a metric and the log. checkFiles registers a function that the node calls regularly.
func WatchKafkaCertificate(tlsConfig func() *tls.Config, metrics prometheus.Registerer, checkFiles func(check func()), log zerolog.Logger) {
	metrics.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: "tidewire_kafka_client_certificate_not_after_seconds",
		Help: "When the client certificate for Kafka expires, in seconds since 1970, or 0 if there is none."}, func() float64 {
		return float64(max(0, clientCertificateEnd(tlsConfig).Unix()))
	}))
	if tlsConfig != nil {
		w := expiryLog{log: log}
		checkFiles(func() { w.check(clientCertificateEnd(tlsConfig), time.Now()) })
	}
}

// An expiryLog warns of a client certificate that expires soon.
type expiryLog struct {
	log           zerolog.Logger
	end, warnedAt time.Time // of the last warning
}

func (w *expiryLog) check(end, now time.Time) {
	if !expiresSoon(end, now) || end.Equal(w.end) && now.Sub(w.warnedAt) < certificateReminder {
		return
	}
	w.end, w.warnedAt = end, now
	w.log.Warn().Time("not_after", end).Msg("the client certificate for Kafka expires soon, or has expired: " + renewCertificate)
}

// CertificateFindings is the same warning for `tidewire check --kafka`.
func CertificateFindings(tlsConfig func() *tls.Config) []kafkaio.Finding {
	end := clientCertificateEnd(tlsConfig)
	if !expiresSoon(end, time.Now()) {
		return nil
	}
	what := fmt.Sprintf("it is valid until %s: %s", end.UTC().Format(time.RFC3339), renewCertificate)
	return []kafkaio.Finding{{Where: "client certificate", What: what, Minor: true}}
}
