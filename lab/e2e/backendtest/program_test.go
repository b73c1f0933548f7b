package backendtest

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/tidewire/tidewire/internal/testutil/printed"
)

const root = "../../../"

// A backend returns the command that runs an example, without its arguments.
type backend func(t *testing.T) []string

func goBackend(t *testing.T) []string {
	program := filepath.Join(t.TempDir(), "backend")
	if out, err := exec.Command("go", "build", "-buildvcs=false", "-o", program, root+"examples/backends/go").CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	return []string{program}
}

func pythonBackend(t *testing.T) []string {
	mode := os.Getenv("TIDEWIRE_TEST_PYTHON")
	if mode == "off" {
		t.Skip("TIDEWIRE_TEST_PYTHON=off")
	}
	install, errs := exec.Command(root+"testdata/backends/run.sh"), &printed.Text{}
	install.Stderr = errs
	python, err := install.Output()
	if err != nil && mode == "required" {
		t.Fatalf("TIDEWIRE_TEST_PYTHON=required, but: %v: %s", err, errs.String())
	}
	if err != nil {
		t.Skipf("NOT RUN: the backend in Python cannot be installed: %v: %s", err, errs.String())
	}
	return []string{strings.TrimSpace(string(python)), root + "examples/backends/python/backend.py"}
}

// fullPipe returns a file to which a program cannot write without waiting for ever. Both backends print a line
// between their reply and the commit of its offset, so this stops them exactly there, without a hook for tests.
func fullPipe(t *testing.T) *os.File {
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		r.Close()
		w.Close()
	})
	fd := int(w.Fd())
	err = syscall.SetNonblock(fd, true)
	for err == nil || errors.Is(err, syscall.EINTR) {
		_, err = syscall.Write(fd, []byte{'.'})
	}
	if !errors.Is(err, syscall.EAGAIN) {
		t.Fatal(err)
	}
	if err := syscall.SetNonblock(fd, false); err != nil {
		t.Fatal(err)
	}
	return w
}
