//go:build unix

package phonetest

import (
	"fmt"
	"io"
	"net/http"
	"net/http/cookiejar"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/internal/freeport"
	"github.com/tidewire/tidewire/lab/e2e/nodetest"
	"github.com/tidewire/tidewire/lab/e2e/terminal"
)

// A step is a block of commands of the tutorial, and the output that the page shows after it. In
// that, … stands for any text within a line.
type step struct{ commands, output string }

// waitsFor has the commands that keep running, and the line for which the reader waits.
var waitsFor = map[string]string{"make run": "Tidewire is up", "bin/tidewire": "INF.*ready.*after_ms", "server.mjs": "^http://"}

// The commands of the tutorial work as they stand in a copy of this tree, and print what it shows.
// Only the ports differ. TestMyOrders of browsertest opens its page in a browser. It runs alone, because
// its builds would slow the other tests.
func TestTutorial(t *testing.T) {
	if !slices.Contains(languages(t), "dart") {
		t.Skip("the tutorial's phone needs Dart")
	}
	free, err := freeport.Take(14)
	if err != nil {
		t.Fatal(err)
	}
	var pairs []string
	for i, port := range []int{9092, 8380, 8381, 7370, 3000} {
		pairs = append(pairs, fmt.Sprint("127.0.0.1:", port), fmt.Sprint("127.0.0.1:", free[9+i]))
	}
	ports := strings.NewReplacer(pairs...)
	list := func(i int) string { return fmt.Sprintf("%d,%d,%d", free[i], free[i+1], free[i+2]) }
	dir := terminal.Copy(t, testdata+"/..")
	env := terminal.Env("PATH="+dartDirectory(t)+":"+os.Getenv("PATH"), "TMPDIR="+t.TempDir(),
		fmt.Sprintf("DEMOFLAGS=-rate 1 -client-ports %s -admin-ports %s -cluster-ports %s -kafka-port %d", list(0), list(3), list(6), free[9]),
		fmt.Sprint("PORT=", free[13]), ports.Replace("NODES=127.0.0.1:8380"))

	var running []*terminal.Shell
	var ask string // the commands that ask the node for Anna's orders
	steps := tutorialSteps(t)
	for _, s := range steps {
		commands, env := ports.Replace(s.commands), env
		if strings.Contains(commands, "bin/table") {
			env = append(slices.Clone(env), ports.Replace("TIDEWIRE_KAFKA_BROKERS=127.0.0.1:9092"))
		}
		if line := keepsRunning(commands); line != "" {
			shell := terminal.Start(t, dir, env, "exec 2>&1\n"+commands)
			shell.Until(t, line, 1)
			running = append(running, shell)
			continue
		}
		shell := terminal.Start(t, dir, env, commands)
		got := shell.Output(t)
		nodetest.WantNoAdviceIn(t, shell.Said())
		want := strings.ReplaceAll(regexp.QuoteMeta(strings.TrimSpace(s.output)), "…", ".*")
		if !regexp.MustCompile("^" + want + "$").MatchString(strings.TrimSpace(got)) {
			t.Fatalf("%sprinted\n%s\nand the page shows\n%s", commands, got, s.output)
		}
		switch {
		case strings.Contains(commands, "/state?"):
			ask = commands
		case strings.Contains(commands, "put 3 anna"): // the reader watches the page until it has changed
			eventually(t, "the last change", func() bool {
				return strings.Contains(terminal.Start(t, dir, env, ask).Output(t), "/my-orders/anna/3")
			})
		}
	}
	if len(running) != len(waitsFor) || ask == "" || !strings.Contains(steps[len(steps)-1].output, "stored: ") {
		t.Fatalf("the tutorial is not the story that this test follows: %q", steps)
	}
	if page := logIn(t, ports.Replace("http://127.0.0.1:3000/"), "anna"); !strings.Contains(page, "client.list(`/my-orders/${user}/*`)") {
		t.Errorf("the page after the login does not ask for the tutorial's list:\n%s", page)
	}
	for _, shell := range slices.Backward(running) {
		shell.Interrupt(t)
	}
}

func tutorialSteps(t *testing.T) (steps []step) {
	t.Helper()
	page, err := os.ReadFile(testdata + "/../docs/tutorial.md")
	if err != nil {
		t.Fatal(err)
	}
	for _, m := range regexp.MustCompile("(?ms)^```sh\n(.*?)^```\n(?:\n```text\n(.*?)^```\n)?").FindAllStringSubmatch(string(page), -1) {
		steps = append(steps, step{m[1], m[2]})
	}
	return steps
}

// keepsRunning returns the line to wait for, or "" if the commands end by themselves.
func keepsRunning(commands string) string {
	for end, line := range waitsFor {
		if strings.HasSuffix(commands, end+"\n") {
			return line
		}
	}
	return ""
}

// dartDirectory returns a directory with a program dart: that of `make phones`, which sends no
// statistics and keeps no files at home.
func dartDirectory(t *testing.T) string {
	t.Helper()
	tools, err := exec.CommandContext(t.Context(), language("dart").script(), "where").Output()
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	script := fmt.Sprintf("#!/bin/sh\nCI=true PUB_CACHE='%s/pub' exec '%s/bin/dart' --suppress-analytics \"$@\"\n", dir, strings.TrimSpace(string(tools)))
	// A shell writes it: a file that this process has had open may still be so in another test's child, and cannot be run then.
	write := exec.CommandContext(t.Context(), "sh", "-c", `cat > "$0" && chmod +x "$0"`, filepath.Join(dir, "dart"))
	write.Stdin = strings.NewReader(script)
	if out, err := write.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	return dir
}

// logIn fills in the backend's form, and returns the page that follows.
func logIn(t *testing.T, backend, user string) string {
	t.Helper()
	jar, err := cookiejar.New(nil)
	if err != nil {
		t.Fatal(err)
	}
	client := &http.Client{Jar: jar, Timeout: waitTime}
	defer client.CloseIdleConnections()
	answer, err := client.PostForm(backend+"login", url.Values{"user": {user}})
	if err != nil {
		t.Fatal(err)
	}
	defer answer.Body.Close()
	page, err := io.ReadAll(answer.Body)
	if err != nil {
		t.Fatal(err)
	}
	return string(page)
}
