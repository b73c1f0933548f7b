package browsertest

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/lab/e2e/nodetest"
)

const (
	root    = "../../../"
	scripts = root + "testdata/browser"
	// The headless shell is Chromium without its windows and menus. It starts with a fifth of the
	// processor time, so it comes first.
	headlessShell = "/usr/bin/chromium-headless-shell"
	wholeBrowser  = "/usr/bin/chromium"
	// startTime limits each connection and its first answers, scenarioTime a whole scenario. They
	// are long because other programs may use the machine too.
	startTime    = 2 * time.Minute
	scenarioTime = 6 * time.Minute
)

// findBrowser returns a browser for the test and its subtests. If the browser, Node.js or an npm
// package is missing, it skips the test, or fails it if TIDEWIRE_TEST_BROWSER is set.
func findBrowser(t *testing.T) *browser {
	t.Helper()
	noticeFiles(t)
	named := os.Getenv("TIDEWIRE_TEST_BROWSER")
	if named == "off" {
		t.Skip("NOT RUN: TIDEWIRE_TEST_BROWSER=off")
	}
	lacking := func(what string) {
		t.Helper()
		if named != "" {
			t.Fatalf("TIDEWIRE_TEST_BROWSER=%s: %s", named, what)
		}
		fmt.Fprintf(os.Stderr, "\n*** NOT RUN: the tests in a real browser: %s\n*** (Node.js 26, and apt-get install chromium-headless-shell; TIDEWIRE_TEST_BROWSER names another browser, or =required makes this a failure)\n\n", what)
		t.Skip("NOT RUN: " + what)
	}
	if testing.Short() && named == "" {
		t.Skip("NOT RUN: -short")
	}
	path := named
	if named == "" || named == "required" {
		path = headlessShell
		if _, err := os.Stat(path); err != nil {
			path = wholeBrowser
		}
	}
	if _, err := os.Stat(path); err != nil {
		lacking("there is no browser: " + err.Error())
	}
	for _, tool := range []string{"node", "npm"} {
		if _, err := exec.LookPath(tool); err != nil {
			lacking(err.Error())
		}
	}
	if why := install(t); why != "" {
		lacking(why)
	}
	b := &browser{path: path}
	t.Cleanup(b.stop)
	return b
}

// noticeFiles reads the sources of the demo and of the scenarios, so that go test runs the tests
// again when one of them changes. go test keeps a result until a file changes that the test itself
// has opened; files that other programs open do not count. To import the demo's packages would not
// help: the linker drops what the test does not call, and the same binary has the same result.
func noticeFiles(t *testing.T) {
	t.Helper()
	folders := []string{scripts, root + "go.mod", root + "go.sum", root + "clients/js/src", root + "docs/clients.md"}
	for _, dir := range []string{"bridge", "cache", "cmd", "examples/helpdesk", "kafkaio", "replication", "server", "wsedge"} {
		folders = append(folders, root+dir)
	}
	for _, dir := range folders {
		err := filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
			switch {
			case err != nil:
				return err
			case d.IsDir() && (d.Name() == "node_modules" || d.Name() == "screenshots"):
				return fs.SkipDir
			case d.IsDir() || strings.HasSuffix(path, "_test.go"):
				return nil
			}
			_, err = os.ReadFile(path)
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
	}
}

// install installs the packages of package-lock.json, unless they are installed already. why is the
// reason if it cannot.
func install(t *testing.T) (why string) {
	t.Helper()
	want, err := os.ReadFile(filepath.Join(scripts, "package-lock.json"))
	if err != nil {
		t.Fatal(err)
	}
	mark := filepath.Join(scripts, "node_modules", ".tidewire-lock")
	if have, err := os.ReadFile(mark); err == nil && bytes.Equal(have, want) {
		return ""
	}
	cmd := exec.CommandContext(t.Context(), "npm", "ci", "--ignore-scripts", "--no-audit", "--no-fund")
	cmd.Dir = scripts
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Sprintf("npm ci in testdata/browser: %v\n%.2000s", err, out)
	}
	if err := os.WriteFile(mark, want, 0o600); err != nil {
		t.Fatal(err)
	}
	return ""
}

// builtExamples builds the examples of clients/js, and returns the program that serves them.
func builtExamples(t *testing.T) string {
	t.Helper()
	dir, err := filepath.Abs(root + "clients/js")
	if err != nil {
		t.Fatal(err)
	}
	if _, err := os.Stat(filepath.Join(dir, "node_modules", "react")); err != nil {
		cmd := exec.CommandContext(t.Context(), "npm", "ci", "--ignore-scripts")
		cmd.Dir = dir
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("npm ci in clients/js: %v\n%.2000s", err, out)
		}
	}
	nodetest.BuildClient(t, dir)
	return filepath.Join(dir, "examples", "serve.js")
}

// demo is a running tidewire-demo.
type demo struct {
	browser *browser
	*nodetest.Demo
}

// startDemo builds a demo and starts it on free ports. The demo ends with the test.
func startDemo(t *testing.T) *demo {
	t.Helper()
	d := &demo{browser: findBrowser(t)}
	d.browser.urgent = true
	bin := filepath.Join(t.TempDir(), "tidewire-demo")
	if out, err := exec.CommandContext(t.Context(), "go", "build", "-o", bin, "../../../cmd/tidewire-demo").CombinedOutput(); err != nil {
		t.Fatalf("go build: %v\n%s", err, out)
	}
	d.Demo = nodetest.StartDemo(t, bin)
	return d
}

// run runs a scenario of testdata/browser, and returns its output.
func (d *demo) run(t *testing.T, scenario string, args map[string]any) string {
	t.Helper()
	d.ExplainFailure(t)
	all := map[string]any{"scenario": scenario, "browser": d.browser.path, "page": "http://" + d.Clients[0] + "/", "admin": "http://" + d.Admin[0] + "/"}
	for k, v := range args {
		all[k] = v
	}
	b, err := json.Marshal(all)
	if err != nil {
		t.Fatal(err)
	}
	out, passed := d.browser.run(t, b)
	if !passed {
		t.Fatalf("%s:\n%s", scenario, out)
	}
	return out
}
