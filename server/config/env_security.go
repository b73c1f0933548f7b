package config

import (
	"errors"
	"fmt"
	"regexp"
	"slices"

	"github.com/tidewire/tidewire/kafkaio"
)

// security reads how to connect to Kafka. It also reads the files, so that a wrong path prevents
// the start, with the variable's name in the error. Problems never contain secrets.
func (e *env) security(p *problems) kafkaio.Security {
	before := len(*p)
	on, ok := onOff(e.KafkaTLS.value)
	if !ok {
		p.refuse(e.KafkaTLS, "want on or off")
	}
	s := kafkaio.Security{
		TLS: on, CA: e.KafkaTLSCA.value, Cert: e.KafkaTLSCert.value, Key: e.KafkaTLSKey.value,
		CAPassword: e.secret(e.KafkaTLSCAPassword), CertPassword: e.secret(e.KafkaTLSCertPassword), KeyPassword: e.secret(e.KafkaTLSKeyPassword),
		Mechanism: mechanism(e.KafkaSASLMechanism.value), Username: e.KafkaSASLUsername.value, Password: e.secret(e.KafkaSASLPassword),
	}
	if on {
		e.checkKafkaTLS(s, p)
	} else if ok {
		for _, file := range []setting{e.KafkaTLSCA, e.KafkaTLSCert, e.KafkaTLSKey, e.KafkaTLSNames} {
			if file.isSet() {
				p.refuse(file, "TLS is off: set TIDEWIRE_KAFKA_TLS=on too, or leave this out")
			}
		}
	}
	for _, of := range [][2]setting{{e.KafkaTLSCAPassword, e.KafkaTLSCA}, {e.KafkaTLSCertPassword, e.KafkaTLSCert}, {e.KafkaTLSKeyPassword, e.KafkaTLSCert}} {
		if password, store := e.masked(of[0]), of[1]; password.isSet() && !store.isSet() {
			p.refuse(password, "given without %s: name the store too, or leave this out", store.name)
		}
	}
	e.sasl(&s, p)
	if len(*p) == before {
		// Some problems only show in the whole, such as characters that a mechanism forbids.
		if _, _, err := s.Build(); err != nil {
			*p = append(*p, fmt.Errorf("TIDEWIRE_KAFKA_TLS_*, TIDEWIRE_KAFKA_SASL_*, TIDEWIRE_KAFKA_OAUTH_*, TIDEWIRE_KAFKA_KERBEROS_*: %w", err))
		}
	}
	return s
}

// checkKafkaTLS reads the authorities and the client certificate, each alone, so that a problem
// names its variable.
func (e *env) checkKafkaTLS(s kafkaio.Security, p *problems) {
	if _, _, err := (kafkaio.Security{TLS: true, CA: s.CA, CAPassword: s.CAPassword}).Build(); err != nil {
		p.refuse(e.KafkaTLSCA, "want a file of PEM certificates, or a trust store: %v", errors.Unwrap(err))
	}
	if !e.KafkaTLSCert.isSet() {
		p.pair(e.KafkaTLSCert, e.KafkaTLSKey)
		return
	}
	_, _, err := kafkaio.Security{TLS: true, Cert: s.Cert, Key: s.Key, CertPassword: s.CertPassword, KeyPassword: s.KeyPassword}.Build()
	if err != nil {
		p.refuse(e.KafkaTLSCert, "want a key store, or a PEM certificate whose key is in %s: %v", e.KafkaTLSKey.name, errors.Unwrap(err))
	}
}

func (e *env) kafkaTLSNames(p *problems) []string {
	names := e.KafkaTLSNames.list()
	if slices.Contains(names, "*") && !e.KafkaTLSCA.isSet() {
		p.refuse(e.KafkaTLSNames, "anybody gets a certificate from the system's CAs: set TIDEWIRE_KAFKA_TLS_CA to the brokers' CA, or list the names")
	}
	return names
}

// clientID has the characters that Kafka's tools and metrics take without quoting, and those with which
// WarpStream reads options from a client id.
var clientID = regexp.MustCompile(`^[a-zA-Z0-9._=,-]{0,200}$`)

func (e *env) kafkaClientID(p *problems) string {
	if !clientID.MatchString(e.KafkaClientID.value) {
		p.refuse(e.KafkaClientID, "want at most 200 letters, digits, dots, hyphens, underscores, commas and equals signs")
	}
	return e.KafkaClientID.value
}
