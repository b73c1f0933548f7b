package wire

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"reflect"
	"slices"
	"strings"
	"syscall"

	"github.com/tidewire/tidewire/kafkaio/internal/login"
)

// The errors of crypto/tls, of the library and of brokers say what happened. An operator who reads
// them in the log needs to know which setting is wrong. This file adds that where the error shows
// it.

// adviseTLS adds advice to the error of a TLS handshake, or of a first request that failed because
// the broker refused the certificate.
func adviseTLS(err error) error {
	var (
		header    tls.RecordHeaderError
		unknown   x509.UnknownAuthorityError
		host      x509.HostnameError
		invalid   x509.CertificateInvalidError
		do        string
		hungUp    = isEOF(err) || errors.Is(err, syscall.ECONNRESET)
		handshake = fmt.Errorf("TLS handshake: %w", err)
	)
	switch {
	case errors.As(err, &header), hungUp:
		do = "this listener may be a plain one, without TLS: use the brokers' TLS port, or set TIDEWIRE_KAFKA_TLS=off"
	case errors.As(err, &unknown):
		do = "name the CA that signed the brokers' certificates in TIDEWIRE_KAFKA_TLS_CA"
	case errors.As(err, &host):
		do = "use the brokers' names as their certificate has them, in TIDEWIRE_KAFKA_BROKERS and in Kafka's advertised.listeners, " +
			"or add the certificate's name to TIDEWIRE_KAFKA_TLS_NAMES"
	case errors.As(err, &invalid) && invalid.Reason == x509.Expired:
		do = "renew the broker's certificate, or set this machine's clock"
	default:
		if do = adviseAlert(err); do == "" {
			return handshake
		}
	}
	advised := fmt.Errorf("%w: %s", handshake, do)
	if hungUp {
		return &setupError{advised: advised, plain: handshake}
	}
	return advised
}

// adviseAlert returns advice for the alert with which a broker ended a handshake (RFC 8446, section
// 6.2), if a setting is the cause.
func adviseAlert(err error) string {
	alert, _ := alertOf(err)
	switch alert {
	case 40, 42, 43, 46, 48, 116:
		// These are handshake_failure, bad_certificate, unsupported_certificate,
		// certificate_unknown, unknown_ca and certificate_required.
		return "the broker needs a client certificate from a CA that it trusts: set TIDEWIRE_KAFKA_TLS_CERT to a key store, or to a PEM file with TIDEWIRE_KAFKA_TLS_KEY"
	case 44, 45: // certificate_revoked, certificate_expired
		return "renew the certificate in TIDEWIRE_KAFKA_TLS_CERT"
	case 70: // protocol_version
		return "allow TLS 1.2 or 1.3 at the broker (ssl.enabled.protocols)"
	}
	return ""
}

// alertOf returns the number of an alert that the other side sent. It uses reflection because
// crypto/tls does not export the alert's type.
func alertOf(err error) (number uint64, ok bool) {
	var op *net.OpError
	if !errors.As(err, &op) || op.Op != "remote error" {
		return 0, false
	}
	v := reflect.ValueOf(op.Err)
	if v.Kind() != reflect.Uint8 {
		return 0, false
	}
	return v.Uint(), true
}

// adviseFirst adds advice to the error of a connection's first request. secure means that the
// connection uses TLS.
func adviseFirst(err error, secure bool) error {
	_, alerted := alertOf(err)
	switch {
	case alerted:
		// With TLS 1.3, the client learns only after the handshake that the broker refused its
		// certificate.
		return adviseTLS(err)
	case isEOF(err) && !secure:
		return &setupError{
			advised: fmt.Errorf("the broker closed the connection at the first request (does this listener expect TLS? Then set TIDEWIRE_KAFKA_TLS=on): %w", err),
			plain:   fmt.Errorf("the broker closed the connection at the first request: %w", err),
		}
	case errors.Is(err, errExpectsTLS):
		return fmt.Errorf("ask for API versions: %w: set TIDEWIRE_KAFKA_TLS=on", err)
	case isEOF(err):
		return fmt.Errorf("the broker closed the connection at the first request: %w", err)
	}
	return fmt.Errorf("ask for API versions: %w", err)
}

// AdviseLogin adds advice to the error of the first request that needs a login, on a connection
// without one.
func AdviseLogin(err error) error {
	if err == nil || !isEOF(err) {
		return err
	}
	return &setupError{
		advised: fmt.Errorf("the broker closed the connection when it was asked for its topics (does this listener need authentication? Then set TIDEWIRE_KAFKA_SASL_MECHANISM): %w", err),
		plain:   fmt.Errorf("the broker closed the connection when it was asked for its topics: %w", err),
	}
}

// errBusy: the broker accepts no more connections at the moment. The credentials may be right.
var errBusy = errors.New("the broker accepts no more connections at the moment, trying again. Amazon MSK with IAM accepts up to 20 a second and 3000 in all, " +
	"small brokers fewer: if this lasts, use larger brokers or fewer clients")

// isBusy reports whether the message of a failed authentication means errBusy.
func isBusy(message string) bool {
	return strings.Contains(strings.ToLower(message), "too many connect")
}

// noMechanism returns advice for a broker that does not offer the configured mechanism.
func noMechanism(offered []string) string {
	var both []string
	for _, m := range offered {
		if slices.Contains(login.Mechanisms, m) {
			both = append(both, m)
		}
	}
	switch {
	case len(offered) == 0:
		return "this listener has no authentication: do not set TIDEWIRE_KAFKA_SASL_MECHANISM, or use a port that has it"
	case len(both) == 0:
		return fmt.Sprintf("the broker offers %s, which Tidewire does not know: use a listener with one of %s",
			strings.Join(offered, ", "), strings.Join(login.Mechanisms, ", "))
	}
	return "the broker offers " + strings.Join(both, ", ") + ": set TIDEWIRE_KAFKA_SASL_MECHANISM to that"
}
