// Package tries has tests that go wrong on purpose, for the test of gotest.sh. Each run adds a byte
// to the file $TRIES.
package tries

import (
	"os"
	"testing"

	"github.com/tidewire/tidewire/internal/wait"
)

// first counts a run, and reports whether it is the first.
func first(t *testing.T) bool {
	before, _ := os.ReadFile(os.Getenv("TRIES"))
	if err := os.WriteFile(os.Getenv("TRIES"), append(before, '.'), 0o600); err != nil {
		t.Fatal(err)
	}
	return len(before) == 0
}

func TestPasses(t *testing.T) { first(t) }

func TestUsesATemporaryFolder(t *testing.T) {
	first(t)
	t.TempDir()
}

func TestLosesOnce(t *testing.T) {
	if first(t) {
		t.Error("lost: record 7")
	}
}

func TestLateOnce(t *testing.T) {
	t.Run("broker", func(t *testing.T) {
		if first(t) {
			wait.Late(t, "no broker")
		}
	})
}

func TestAlwaysLate(t *testing.T) {
	first(t)
	wait.Late(t, "no broker")
}

func TestLosesAndIsLate(t *testing.T) {
	if first(t) {
		t.Cleanup(func() { t.Error("lost: record 7") })
		wait.Late(t, "no broker")
	}
}

func TestLateAndThenLoses(t *testing.T) {
	if first(t) {
		wait.Late(t, "no broker")
	}
	t.Error("lost: record 7")
}
