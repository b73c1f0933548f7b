package deploytest

import (
	"bytes"
	"context"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/internal/freeport"
	"github.com/tidewire/tidewire/lab/e2e/nodetest"
)

// Commands in the docs are blocks that begin with ```sh. Blocks that begin with ```go may name a
// test too. The line above a block says which test runs it:
//
//	<!-- run -->                                 TestCommands, with the cluster of `make run`
//	<!-- run until Ctrl-C -->                    the same; the command runs until it prints a line
//	<!-- run with tokens -->                     the same, with the node of docs/production.md
//	<!-- run: ./lab/e2e/x TestX -->   that test, which reads them from the page
//	<!-- not run: needs Kubernetes -->           none, for this reason
//
// The blocks have no comments: at its prompt, zsh, the shell of macOS, passes # as an argument.
// For blocks of settings and their results, see examples_test.go.

type commandBlock struct {
	page, mark, text string
	language         string
	line             int
}

func (b commandBlock) String() string { return fmt.Sprintf("%s:%d", b.page, b.line) }

// commandBlocks returns the blocks of commands of all pages. It fails the test if a block has no
// language.
func commandBlocks(t *testing.T) (blocks []commandBlock) {
	t.Helper()
	fence := regexp.MustCompile("^ *```(.*)$")
	mark := regexp.MustCompile(`^ *<!-- ((?:not )?run\b.*) -->$`)
	for _, file := range pages(t) {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		page, above := strings.TrimPrefix(filepath.ToSlash(file), root), ""
		var open *commandBlock
		for i, line := range strings.Split(string(text), "\n") {
			m := fence.FindStringSubmatch(line)
			switch {
			case m != nil && open == nil:
				open = &commandBlock{page: page, line: i + 1}
				if found := mark.FindStringSubmatch(above); found != nil {
					open.mark = found[1]
				}
				if m[1] == "" {
					t.Errorf("%s: this block has no language: begin it with ```sh if it has commands, with ```text if not", open)
				}
				if slices.Contains([]string{"bash", "zsh", "shell", "console"}, m[1]) {
					t.Errorf("%s: begin this block with ```sh, so that its commands are checked", open)
				}
				if open.language = m[1]; m[1] == "sh" || m[1] == "go" && open.mark != "" {
					blocks = append(blocks, *open)
					open = &blocks[len(blocks)-1]
				}
			case m != nil:
				open = nil
			case open != nil:
				open.text += line + "\n"
			}
			above = line
		}
	}
	return blocks
}

// Each block of commands is run by a test that it names, or says why it is not.
func TestCommandsAreMarked(t *testing.T) {
	comment := regexp.MustCompile(`(?m)(^|\s)#.*`)
	for _, b := range commandBlocks(t) {
		if found := comment.FindString(b.text); b.language == "sh" && found != "" {
			t.Errorf("%s: move %q to the text above the block: at its prompt, zsh would pass it as arguments", b, found)
		}
		kind, rest, _ := strings.Cut(b.mark, ": ")
		folder, name, _ := strings.Cut(rest, " ")
		switch {
		case b.mark == "run", b.mark == "run until Ctrl-C", b.mark == "run with tokens", kind == "not run" && rest != "":
		case kind == "run" && testExists(t, folder, name):
			// A test with its own copy of the commands would still pass when the page is wrong.
			if !strings.Contains(testSources[strings.TrimPrefix(folder, "./")], b.page+`"`) {
				t.Errorf("%s: no test of %s reads this page: take the commands from it, or mark them as not run", b, folder)
			}
		default:
			t.Errorf("%s: the line above has to say which test runs these commands, as commands_test.go explains; it says %q", b, b.mark)
		}
	}
}

// TestCommands runs the blocks marked `run` as they stand, except for the ports, in a folder that
// has bin/, as after `make build`.
func TestCommands(t *testing.T) {
	var blocks []commandBlock
	for _, b := range commandBlocks(t) {
		if b.mark == "run" || b.mark == "run until Ctrl-C" || b.mark == "run with tokens" {
			blocks = append(blocks, b)
		}
	}
	if len(blocks) == 0 {
		t.Fatal("no page has a block to run")
	}
	dir, ports := startDemo(t)
	t.Run("flags of tidectl", func(t *testing.T) { checkTidectlFlags(t, filepath.Join(dir, "bin", "tidectl")) })
	tokens := startProduction(t, dir, ports.Replace("127.0.0.1:9092"))
	for _, b := range blocks {
		t.Run(b.String(), func(t *testing.T) {
			ports := ports
			if b.mark == "run with tokens" {
				ports = tokens
			}
			script := ports.Replace(b.text)
			if b.mark == "run until Ctrl-C" { // one line is enough: the command ends when it writes the next
				script = strings.TrimSpace(script) + " | grep -m 1 ."
			}
			ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
			defer cancel()
			cmd := exec.CommandContext(ctx, "sh", "-e", "-c", script)
			cmd.Dir, cmd.WaitDelay = dir, time.Minute
			cmd.Env = append(os.Environ(), "PATH="+filepath.Join(dir, "bin")+":"+os.Getenv("PATH"),
				"TIDECTL_NODES="+ports.Replace("127.0.0.1:8080"), "TIDECTL_ADMIN="+ports.Replace("127.0.0.1:8081"),
				"TIDEWIRE_KAFKA_BROKERS="+ports.Replace("127.0.0.1:9092"), "TIDEWIRE_KAFKA_TOPICS=prices,chat", "TIDEWIRE_LISTEN="+ports.Replace("127.0.0.1:8080"))
			out, err := cmd.CombinedOutput()
			if err != nil {
				t.Errorf("%v\n%s\n%s", err, script, out)
			}
		})
	}
}

// startDemo builds the programs into dir/bin, and starts the demo of `make run` on free ports.
// ports replaces the addresses of the docs by those of the demo.
func startDemo(t *testing.T) (dir string, ports *strings.Replacer) {
	t.Helper()
	dir = t.TempDir()
	build := exec.CommandContext(t.Context(), "go", "build", "-o", filepath.Join(dir, "bin")+"/", "./cmd/tidewire", "./cmd/tidectl", "./cmd/tidewire-demo")
	build.Dir = root
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	d := nodetest.StartDemo(t, filepath.Join(dir, "bin", "tidewire-demo"))
	d.ExplainFailure(t)
	pairs := []string{"127.0.0.1:9092", d.Kafka}
	for i := range 3 {
		pairs = append(pairs, fmt.Sprintf("127.0.0.1:8%d80", i), d.Clients[i], fmt.Sprintf("127.0.0.1:8%d81", i), d.Admin[i], fmt.Sprintf("127.0.0.1:7%d70", i), d.Cluster[i])
	}
	return dir, strings.NewReplacer(pairs...)
}

// startProduction starts the node of docs/production.md with the settings for tokens of
// docs/authentication.md. The node reads the demo's topics.
func startProduction(t *testing.T, dir, kafka string) (ports *strings.Replacer) {
	t.Helper()
	free, err := freeport.Take(3)
	if err != nil {
		t.Fatal(err)
	}
	addr := func(i int) string { return fmt.Sprintf("127.0.0.1:%d", free[i]) }
	start, settings := "", ""
	for _, b := range commandBlocks(t) {
		switch {
		case b.page != "docs/production.md" && b.page != "docs/authentication.md":
		case strings.HasPrefix(b.text, "make build\n") && strings.HasSuffix(b.text, "\nbin/tidewire\n"):
			// exec, so that the node gets the signal that ends it.
			start = strings.TrimPrefix(strings.TrimSuffix(b.text, "bin/tidewire\n"), "make build\n") + "exec bin/tidewire\n"
		case strings.Contains(b.text, "export TIDEWIRE_AUTH=jwt "):
			settings = b.text
		}
	}
	if start == "" || settings == "" {
		t.Fatal("docs/production.md does not start a node, or docs/authentication.md sets nothing for tokens")
	}
	script := strings.NewReplacer("kafka1:9092,kafka2:9092", kafka, "127.0.0.1:8080", addr(0)).Replace(settings + start)
	node := exec.Command("sh", "-e", "-c", script)
	node.Dir = dir
	node.Env = append(plainEnv(), "TIDEWIRE_ADMIN_LISTEN="+addr(1), "TIDEWIRE_CLUSTER_LISTEN="+addr(2), "TIDEWIRE_CACHE_BYTES=16MiB")
	var log bytes.Buffer
	node.Stdout, node.Stderr = &log, &log
	if err := node.Start(); err != nil {
		t.Fatal(err)
	}
	ended := make(chan error, 1)
	go func() { ended <- node.Wait() }()
	t.Cleanup(func() {
		_ = node.Process.Signal(os.Interrupt) // fails only if it has ended
		if err := <-ended; err != nil {
			t.Errorf("the node: %v\n%s", err, log.String())
		}
	})
	for late := time.After(composeTimeout); ; {
		if res, err := http.Get("http://" + addr(1) + "/readyz"); err == nil {
			_ = res.Body.Close()
			if res.StatusCode == http.StatusOK {
				return strings.NewReplacer("127.0.0.1:8080", addr(0), "127.0.0.1:8081", addr(1), "127.0.0.1:9092", kafka)
			}
		}
		select {
		case err := <-ended:
			ended <- err
			t.Fatal("the node has ended")
		case <-late:
			t.Fatal("the node does not become ready")
		case <-time.After(50 * time.Millisecond):
		}
	}
}

// plainEnv is the environment without what is set for tests.
func plainEnv() []string {
	return slices.DeleteFunc(os.Environ(), func(v string) bool { return strings.HasPrefix(v, "TIDEWIRE_") })
}
