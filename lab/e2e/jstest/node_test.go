package jstest

import (
	"bytes"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/lab/e2e/nodetest"
)

// clientDir is the folder of the JavaScript client.
const clientDir = "../../../clients/js"

// needNode skips the test if Node.js, npm or what `make js` installs is missing, and says why. With
// TIDEWIRE_TEST_NODE=required, it fails the test instead.
func needNode(t testing.TB) {
	t.Helper()
	missing := func(what string) {
		t.Helper()
		if os.Getenv("TIDEWIRE_TEST_NODE") == "required" {
			t.Fatalf("TIDEWIRE_TEST_NODE=required, but %s", what)
		}
		t.Skipf("NOT RUN: clients/js is not tested against nodes: %s", what)
	}
	if os.Getenv("TIDEWIRE_TEST_NODE") == "off" {
		t.Skip("NOT RUN: TIDEWIRE_TEST_NODE=off")
	}
	for _, tool := range []string{"node", "npm"} {
		if _, err := exec.LookPath(tool); err != nil {
			missing(tool + " is not installed (Node.js 26 or newer)")
		}
	}
	if _, err := os.Stat(filepath.Join(clientDir, "node_modules", "ws")); err != nil {
		missing("clients/js/node_modules is not there (make js)")
	}
}

// install returns the folder of a new project that has the packed client. The project also has the
// package ws, with which scripts cut connections and hold back frames.
func install(t testing.TB) string {
	t.Helper()
	needNode(t)
	dir := t.TempDir()
	nodetest.BuildClient(t, clientDir)
	packed := strings.Fields(run(t, clientDir, "npm", "pack", "--silent", "--ignore-scripts", "--pack-destination", dir))
	write(t, filepath.Join(dir, "package.json"), `{"private":true,"type":"module"}`)
	run(t, dir, "npm", "install", "--offline", "--no-audit", "--no-fund", filepath.Join(dir, packed[len(packed)-1]))
	link(t, dir, "ws")
	return dir
}

// link gives a project a package that `make js` has installed.
func link(t testing.TB, dir, name string) {
	t.Helper()
	installed, err := filepath.Abs(filepath.Join(clientDir, "node_modules", name))
	if err == nil {
		err = os.Symlink(installed, filepath.Join(dir, "node_modules", name))
	}
	if err != nil {
		t.Fatal(err)
	}
}

func run(t testing.TB, dir, name string, args ...string) string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), name, args...)
	cmd.Dir = dir
	var stdout, stderr bytes.Buffer
	cmd.Stdout, cmd.Stderr = &stdout, &stderr
	if err := cmd.Run(); err != nil {
		t.Fatalf("%s: %v\n%s%s", cmd, err, &stdout, &stderr)
	}
	nodetest.WantNoAdviceIn(t, stderr.String())
	return stdout.String()
}

func write(t testing.TB, path, text string) {
	t.Helper()
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
}

// script is a script in a Node.js process of its own.
type script struct {
	out     io.Reader
	stdin   io.Closer
	process *os.Process
}

// start runs a script of testdata in a project. The script ends when its standard input is closed,
// at the latest at the end of the test. If the script fails, the test fails.
func start(t *testing.T, dir, name string, args ...string) *script {
	t.Helper()
	text, err := os.ReadFile(filepath.Join("testdata", name))
	if err != nil {
		t.Fatal(err)
	}
	write(t, filepath.Join(dir, name), string(text))
	cmd := exec.Command("node", append([]string{name}, args...)...)
	cmd.Dir, cmd.WaitDelay = dir, waitTime
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	stdout, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	stdin, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		stdin.Close()
		if t.Failed() {
			cmd.Process.Kill() // it may wait for what will not come
		}
		if err := cmd.Wait(); err != nil && !t.Failed() {
			t.Errorf("%s: %v", name, err)
		}
		nodetest.WantNoAdviceIn(t, stderr.String())
		if stderr.Len() > 0 {
			t.Logf("%s said:\n%s", name, &stderr)
		}
	})
	return &script{out: stdout, stdin: stdin, process: cmd.Process}
}
