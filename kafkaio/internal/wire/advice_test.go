package wire

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"net"
	"strings"
	"testing"

	"github.com/segmentio/kafka-go/sasl/plain"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/tidewire/tidewire/internal/testutil/certtest"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
)

// listener answers each connection with f until the test ends.
func listener(t *testing.T, f func(net.Conn)) string {
	t.Helper()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	done := make(chan struct{})
	go func() {
		defer close(done)
		for {
			c, err := ln.Accept()
			if err != nil {
				return
			}
			f(c)
			_ = c.Close()
		}
	}()
	t.Cleanup(func() { _ = ln.Close(); <-done })
	return ln.Addr().String()
}

// If a client's TLS settings do not fit the broker's listener, the error names the setting to
// change.
func TestAdviceOnTLS(t *testing.T) {
	ca, other := certtest.NewCA(t), certtest.NewCA(t)
	cert, key := ca.Issue(t, 2, "broker")
	pair, err := tls.X509KeyPair(cert, key)
	if err != nil {
		t.Fatal(err)
	}
	secure := func(cfg *tls.Config) func(net.Conn) {
		cfg.Certificates = []tls.Certificate{pair}
		return func(c net.Conn) {
			s := tls.Server(c, cfg)
			if s.Handshake() == nil {
				_, _ = io.Copy(io.Discard, s) // keep the connection until the client closes it
			}
		}
	}
	trusts := func(pool *x509.CertPool, name string) func() *tls.Config {
		return func() *tls.Config { return &tls.Config{RootCAs: pool, ServerName: name} }
	}
	read := func(c net.Conn) { _, _ = c.Read(make([]byte, 4096)) }
	for name, c := range map[string]struct {
		broker func(net.Conn)
		tls    func() *tls.Config
		want   string
	}{
		"a plain one hangs up":      {read, trusts(ca.Pool(), ""), "TIDEWIRE_KAFKA_TLS=off"},
		"a plain one answers":       {func(c net.Conn) { read(c); _, _ = c.Write([]byte("who is there?")) }, trusts(ca.Pool(), ""), "TIDEWIRE_KAFKA_TLS=off"},
		"TLS":                       {secure(&tls.Config{}), nil, "TIDEWIRE_KAFKA_TLS=on"},
		"another authority":         {secure(&tls.Config{}), trusts(other.Pool(), ""), "TIDEWIRE_KAFKA_TLS_CA"},
		"another name":              {secure(&tls.Config{}), trusts(ca.Pool(), "kafka"), "advertised.listeners"},
		"a certificate is wanted":   {secure(&tls.Config{ClientAuth: tls.RequireAnyClientCert}), trusts(ca.Pool(), ""), "TIDEWIRE_KAFKA_TLS_CERT"},
		"the same, with TLS 1.2":    {secure(&tls.Config{ClientAuth: tls.RequireAnyClientCert, MaxVersion: tls.VersionTLS12}), trusts(ca.Pool(), ""), "TIDEWIRE_KAFKA_TLS_CERT"},
		"a version that is too old": {secure(&tls.Config{MaxVersion: tls.VersionTLS11, MinVersion: tls.VersionTLS10}), trusts(ca.Pool(), ""), "ssl.enabled.protocols"},
	} {
		t.Run(name, func(t *testing.T) {
			_, err := dialTest(t, Config{Brokers: []string{listener(t, c.broker)}, TLS: c.tls})
			if err == nil || !strings.Contains(err.Error(), c.want) {
				t.Errorf("%v: want %s", err, c.want)
			}
		})
	}
}

// If the login fails, the error names the setting to change, or says that the broker is busy.
func TestAdviceOnLogin(t *testing.T) {
	mech := plain.Mechanism{Username: "u", Password: "p"}
	for name, c := range map[string]struct {
		offered []string // mechanisms of the broker; nil: it knows PLAIN
		message string   // error message of a busy broker
		want    string
	}{
		"another mechanism":        {offered: []string{"NTLM", "SCRAM-SHA-512"}, want: "offers SCRAM-SHA-512: set TIDEWIRE_KAFKA_SASL_MECHANISM"},
		"none that we know":        {offered: []string{"NTLM"}, want: "NTLM, which Tidewire does not know"},
		"no login":                 {offered: []string{}, want: "do not set TIDEWIRE_KAFKA_SASL_MECHANISM"},
		"Amazon MSK takes no more": {message: "[74909301-1b7d]: Too many connects", want: "accepts no more connections at the moment"},
	} {
		t.Run(name, func(t *testing.T) {
			k := kafkatest.Fake(t, kfake.EnableSASL(), kfake.Superuser("PLAIN", "u", "p"))
			k.ControlKey(int16(kmsg.SASLHandshake), func(req kmsg.Request) (kmsg.Response, error, bool) {
				res := req.ResponseKind().(*kmsg.SASLHandshakeResponse)
				res.ErrorCode, res.SupportedMechanisms = 33, c.offered
				return res, nil, c.offered != nil
			})
			k.ControlKey(int16(kmsg.SASLAuthenticate), func(req kmsg.Request) (kmsg.Response, error, bool) {
				res := req.ResponseKind().(*kmsg.SASLAuthenticateResponse)
				res.ErrorCode, res.ErrorMessage = 58, &c.message
				return res, nil, true
			})
			_, err := dialTest(t, Config{Brokers: k.Brokers(), SASL: mech})
			if err == nil || !strings.Contains(err.Error(), c.want) {
				t.Errorf("%v: want %s", err, c.want)
			}
			if busy := c.message != ""; errors.As(err, new(*AuthError)) == busy || errors.Is(err, errBusy) != busy {
				t.Errorf("%v: want an AuthError unless the broker is busy", err)
			}
		})
	}
}
