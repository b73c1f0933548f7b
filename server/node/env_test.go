package node

import (
	"os"
	"testing"

	"github.com/tidewire/tidewire/server/config"
)

// setEnv clears all variables of Tidewire, and sets the required ones and these.
func setEnv(t *testing.T, set map[string]string) {
	t.Helper()
	for _, v := range config.Variables() {
		t.Setenv(v.Name, "") // so that it is restored after the test
		if err := os.Unsetenv(v.Name); err != nil {
			t.Fatal(err)
		}
	}
	t.Setenv("TIDEWIRE_KAFKA_BROKERS", "kafka:9092")
	t.Setenv("TIDEWIRE_KAFKA_TOPICS", "prices")
	t.Setenv("TIDEWIRE_AUTH", "none")
	for name, value := range set {
		t.Setenv(name, value)
	}
}
