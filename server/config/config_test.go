package config

import (
	"fmt"
	"testing"

	"github.com/rs/zerolog"
)

// A program that starts from Defaults gets what an operator gets who sets nothing.
func TestDefaultsAreThoseOfTheVariables(t *testing.T) {
	setEnv(t, map[string]string{"KUBERNETES_SERVICE_HOST": "", "TIDEWIRE_NODE_ID": "n1"})
	want, err := FromEnv()
	if err != nil {
		t.Fatal(err)
	}
	got := Defaults()
	// What is required, and what Defaults leaves to the parts of a node.
	got.NodeID, got.KafkaBrokers, got.Topics, got.IsOpen = want.NodeID, want.KafkaBrokers, want.Topics, want.IsOpen
	got.Limits, got.TLS.MinVersion, got.ClusterAdvertise = want.Limits, want.TLS.MinVersion, want.ClusterAdvertise
	got.Shared = want.Shared // a program that changes the defaults has no variables to compare
	got.Log, want.Log = zerolog.Nop(), zerolog.Nop()
	if g, w := fmt.Sprintf("%+v", got), fmt.Sprintf("%+v", want); g != w {
		t.Errorf("Defaults returns\n%s\nFromEnv returns\n%s", g, w)
	}
}
