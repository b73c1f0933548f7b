package config

import (
	"fmt"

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
		Mechanism: mechanism(e.KafkaSASLMechanism.value), Username: e.KafkaSASLUsername.value, Password: e.secret(e.KafkaSASLPassword),
	}
	if on {
		p.caFile(e.KafkaTLSCA)
		p.pair(e.KafkaTLSCert, e.KafkaTLSKey)
	} else if ok {
		for _, file := range []setting{e.KafkaTLSCA, e.KafkaTLSCert, e.KafkaTLSKey} {
			if file.isSet() {
				p.refuse(file, "TLS is off: set TIDEWIRE_KAFKA_TLS=on too, or leave this out")
			}
		}
	}
	e.sasl(&s, p)
	if len(*p) == before {
		// Some problems only show in the whole, such as characters that a mechanism forbids.
		if _, _, err := s.Build(); err != nil {
			*p = append(*p, fmt.Errorf("TIDEWIRE_KAFKA_TLS_*, TIDEWIRE_KAFKA_SASL_*, TIDEWIRE_KAFKA_OAUTH_*: %w", err))
		}
	}
	return s
}
