package installtest

import (
	"os"
	"os/exec"
	"testing"
)

const root = "../../../"

// need returns the path of a program. If the program is missing, need skips the test, or fails it
// if TIDEWIRE_TEST_DEPLOY says so.
func need(t *testing.T, program, how string) string {
	t.Helper()
	path, err := exec.LookPath(program)
	if err != nil || os.Getenv("TIDEWIRE_TEST_DEPLOY") == "off" {
		missing(t, "there is no "+program+": "+how)
	}
	return path
}

func missing(t *testing.T, why string) {
	t.Helper()
	switch os.Getenv("TIDEWIRE_TEST_DEPLOY") {
	case "required", "package", "image":
		t.Fatal(why)
	}
	t.Skip("NOT RUN: " + why)
}
