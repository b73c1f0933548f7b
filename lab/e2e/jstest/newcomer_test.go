//go:build unix

package jstest

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/internal/freeport"
	"github.com/tidewire/tidewire/lab/e2e/terminal"
)

const root = "../../../"

// The README's commands for newcomers work as they stand, in a copy of the repository without .git:
// start, open the page, install the client into a new project, subscribe, see data. So do the
// commands that install the clients for JavaScript and Go beside that copy. Only the ports differ, so
// that a demo may run at the same time; and there are fewer prices, which nobody reads here.
func TestReadmeNewcomer(t *testing.T) {
	needNode(t)
	blocks := newcomerBlocks(t)
	ports, err := freeport.Take(10)
	if err != nil {
		t.Fatal(err)
	}
	list := func(ports []int) string { return strings.Trim(strings.ReplaceAll(fmt.Sprint(ports), " ", ","), "[]") }
	address := func(i int) string { return fmt.Sprintf("127.0.0.1:%d", ports[i]) }
	ourPorts := strings.NewReplacer("127.0.0.1:8080", address(0), "127.0.0.1:8180", address(1), "127.0.0.1:8280", address(2))
	repository := terminal.Files(t, root)
	env := terminal.Env("npm_config_prefer_offline=true",
		fmt.Sprintf("DEMOFLAGS=-rate 2 -client-ports %s -admin-ports %s -cluster-ports %s -kafka-port %d", list(ports[:3]), list(ports[3:6]), list(ports[6:9]), ports[9]))

	// In the first terminal, a cluster runs and serves a page.
	first := terminal.Start(t, repository, env, blocks[0])
	first.Until(t, "Tidewire is up", 1)
	resp, err := http.Get("http://" + address(0))
	if err != nil {
		t.Fatal(err)
	}
	body, err := io.ReadAll(resp.Body)
	resp.Body.Close()
	if err != nil || resp.StatusCode != 200 || !strings.Contains(string(body), "<title>Tidewire") {
		t.Errorf("the page: %d %v %.200s", resp.StatusCode, err, body)
	}

	// In the second terminal, a program subscribes.
	second := terminal.Start(t, repository, env, blocks[1]+ourPorts.Replace(blocks[2]))
	second.Until(t, `^/orders/[a-z]+/\d+ (new|paid|packed|sent|is gone)$`, 20) // more lines than there are orders, so some are changes
	second.Interrupt(t)

	newProject := func(t *testing.T, name string) string {
		dir := filepath.Join(repository, "..", name)
		if err := os.Mkdir(dir, 0o700); err != nil {
			t.Fatal(err)
		}
		return dir
	}
	t.Run("JavaScript", func(t *testing.T) {
		dir := newProject(t, "js")
		write(t, filepath.Join(dir, "package.json"), `{"private":true}`)
		write(t, filepath.Join(dir, "list.mjs"), listScript)
		install := terminal.Blocks(t, root+"clients/js/README.md", "## Install")[0]
		app := terminal.Start(t, dir, env, install+"node list.mjs "+address(0))
		app.Until(t, `^list: /orders/[a-z]+/\d+=[a-z]+ /orders/`, 1)
	})
	t.Run("Go", func(t *testing.T) {
		dir := newProject(t, "go")
		printed := terminal.Blocks(t, root+"docs/clients.md", "## Go")
		if len(printed) != 2 {
			t.Fatalf("the page has %d blocks for Go; want a program and its commands", len(printed))
		}
		write(t, filepath.Join(dir, "main.go"), ourPorts.Replace(printed[0]))
		// Go asks no server for these modules, so it fails if the commands do not take ours from the copy.
		app := terminal.Start(t, dir, append(slices.Clone(env), "GONOPROXY=github.com/tidewire", "GOVCS=*:off"), printed[1])
		app.Until(t, `^/orders/[a-z]+/\d+ \{.*"total":`, 3)
	})

	first.Interrupt(t)
	if !strings.Contains(first.Said(), "Everything has stopped.") {
		t.Errorf("Ctrl-C did not end make run in order:\n%s", first.Said())
	}
}

// newcomerBlocks returns the commands in the README's part for newcomers that are marked for this test.
func newcomerBlocks(t *testing.T) (blocks []string) {
	t.Helper()
	b, err := os.ReadFile(root + "README.md")
	if err != nil {
		t.Fatal(err)
	}
	_, rest, ok := strings.Cut(string(b), "<!-- newcomer -->\n")
	part, _, ok2 := strings.Cut(rest, "<!-- /newcomer -->\n")
	if !ok || !ok2 {
		t.Fatal("the README has no <!-- newcomer --> … <!-- /newcomer -->")
	}
	for _, m := range regexp.MustCompile("(?ms)^<!-- run: \\S+ TestReadmeNewcomer -->\n```sh\n(.*?)^```$").FindAllStringSubmatch(part, -1) {
		blocks = append(blocks, m[1])
	}
	program := regexp.MustCompile(`(?s)<<'END'\n(.*?)END\n`).FindStringSubmatch(part)
	if len(blocks) != 3 || program == nil || strings.Count(program[1], "\n") > 10 || !strings.Contains(part, "open http://127.0.0.1:8080/") {
		t.Fatalf("%d blocks and a program %q: not a path of three, with a page to open and a program of ten lines at most", len(blocks), program)
	}
	return blocks
}
