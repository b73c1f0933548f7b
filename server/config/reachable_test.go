package config

import (
	"os"
	"testing"
)

// Every node's address in the console was [::]:8080.
func TestReachableAt(t *testing.T) {
	machine, err := os.Hostname()
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct{ listening, advertised, want string }{
		{"[::]:8080", "10.0.0.1:7070", "10.0.0.1:8080"},
		{"0.0.0.0:8080", "n1.internal:7070", "n1.internal:8080"},
		{"[::]:8080", "[fd00::1]:7070", "[fd00::1]:8080"},
		{"[::]:8080", "127.0.0.1:7070", machine + ":8080"},
		{"[::]:8080", ":7070", machine + ":8080"},
		{"127.0.0.1:8080", "10.0.0.1:7070", "127.0.0.1:8080"},
	} {
		cfg := Config{ClusterAdvertise: c.advertised}
		if got := cfg.ReachableAt(c.listening); got != c.want {
			t.Errorf("%+v gives %q", c, got)
		}
	}
}
