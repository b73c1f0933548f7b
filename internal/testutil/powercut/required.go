package powercut

import (
	"os"
	"testing"
)

// unavailable skips a test that this machine cannot run. In CI it fails the test instead.
func unavailable(t testing.TB, why string) {
	t.Helper()
	if os.Getenv("TIDEWIRE_TEST_POWERCUT") == "required" {
		t.Fatal(why)
	}
	t.Skip(why)
}
