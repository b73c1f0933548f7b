//go:build unix

package jstest

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/cmd/internal/e2e/terminal"
	"github.com/tidewire/tidewire/internal/freeport"
)

const root = "../../../../"

// The README's commands for newcomers work as they stand: clone, start, open the page, install the
// client from git into an empty directory, subscribe, see data. Only the ports differ, so that a
// demo may run at the same time; there are fewer prices, which nobody reads here; and the clone
// and the client come from this working tree.
func TestReadmeNewcomer(t *testing.T) {
	needNode(t)
	blocks := newcomerBlocks(t)
	ports, err := freeport.Take(10)
	if err != nil {
		t.Fatal(err)
	}
	list := func(ports []int) string { return strings.Trim(strings.ReplaceAll(fmt.Sprint(ports), " ", ","), "[]") }
	const github = "https://github.com/tidewire/tidewire"
	repository := terminal.Copy(t, root)
	env := terminal.Env("npm_config_prefer_offline=true",
		"GIT_CONFIG_COUNT=1", "GIT_CONFIG_KEY_0=url."+repository+".insteadOf", "GIT_CONFIG_VALUE_0="+github,
		fmt.Sprintf("DEMOFLAGS=-rate 2 -client-ports %s -admin-ports %s -cluster-ports %s -kafka-port %d", list(ports[:3]), list(ports[3:6]), list(ports[6:9]), ports[9]))

	// In the first terminal, a cluster runs and serves a page.
	first := terminal.Start(t, t.TempDir(), env, blocks[0])
	first.Until(t, "Tidewire is up", 1)
	resp, err := http.Get(fmt.Sprintf("http://127.0.0.1:%d/", ports[0]))
	if err != nil {
		t.Fatal(err)
	}
	body, err := io.ReadAll(resp.Body)
	resp.Body.Close()
	if err != nil || resp.StatusCode != 200 || !strings.Contains(string(body), "<title>Tidewire") {
		t.Errorf("the page: %d %v %.200s", resp.StatusCode, err, body)
	}

	// In the second terminal, a program subscribes.
	// npm downloads from GitHub without git, whatever form the URL has, so insteadOf would not keep it here.
	if blocks[1] != "echo allow-git=root >> .npmrc\nnpm install git+"+github+"\n" {
		t.Fatalf("the README does not allow git and install the client from git+%s:\n%s", github, blocks[1])
	}
	script := strings.Replace(blocks[1], github, "file://"+repository, 1) + blocks[2]
	for i, port := range []string{"127.0.0.1:8080", "127.0.0.1:8180", "127.0.0.1:8280"} {
		if strings.Count(script, port) != 1 {
			t.Fatalf("the README's program does not connect to %s", port)
		}
		script = strings.Replace(script, port, fmt.Sprintf("127.0.0.1:%d", ports[i]), 1)
	}
	second := terminal.Start(t, t.TempDir(), env, script)
	second.Until(t, `^/orders/[a-z]+/\d+ (new|paid|packed|sent|is gone)$`, 20) // more lines than there are orders, so some are changes
	second.Interrupt(t)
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
