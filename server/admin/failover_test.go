package admin

import (
	"testing"

	"github.com/tidewire/tidewire/server/config"
	"github.com/tidewire/tidewire/server/kafkaid"
)

func TestRehearsalSendsCredentialsOnlyForAnAuthenticatedOperator(t *testing.T) {
	m := &Mover{Config: new(config.Config), KafkaGate: new(kafkaid.Gate)}
	m.Config.Security.Mechanism = "PLAIN"
	for _, authority := range []string{"", "ca.pem"} {
		m.Config.Admin.TLSClientCA = authority
		err := m.CheckFailover(KafkaChange{DryRun: true, Brokers: "kafka-b:9092"})
		if (err == nil) != (authority != "") {
			t.Errorf("with the authority %q: %v", authority, err)
		}
	}
}
