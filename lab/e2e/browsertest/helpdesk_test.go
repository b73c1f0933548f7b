package browsertest

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/tidewire/tidewire/internal/child"
	"github.com/tidewire/tidewire/internal/freeport"
	"github.com/tidewire/tidewire/internal/wait"
	"github.com/tidewire/tidewire/lab/e2e/nodetest"
)

// The program of `make helpdesk` serves two agents and an admin, and Ctrl-C ends all of it.
func TestHelpdesk(t *testing.T) {
	d := &demo{browser: findBrowser(t), Demo: &nodetest.Demo{}}
	bin := t.TempDir()
	if out, err := exec.CommandContext(t.Context(), root+"examples/helpdesk/build.sh", bin).CombinedOutput(); err != nil {
		t.Fatalf("build.sh: %v\n%s", err, out)
	}
	ports, err := freeport.Take(5)
	if err != nil {
		t.Fatal(err)
	}
	d.Clients = []string{fmt.Sprintf("127.0.0.1:%d", ports[0])}
	d.Admin = d.Clients // the scenario opens no console

	temp := t.TempDir()
	log := filepath.Join(t.TempDir(), "helpdesk.log")
	// The list replaces the push services of real browsers, so the notifier can reach none of them.
	cmd := exec.Command(filepath.Join(bin, "helpdesk"), "-port", fmt.Sprint(ports[0]), "-push-services", fmt.Sprint("http://127.0.0.1:", ports[3]))
	cmd.Env = append(cmd.Environ(), "TMPDIR="+temp)
	helpdesk, err := child.Start(cmd, log)
	if err != nil {
		t.Fatal(err)
	}
	printed := func() string {
		text, _ := os.ReadFile(log) // an empty text fails the checks
		return string(text)
	}
	t.Cleanup(func() {
		helpdesk.Kill()
		if t.Failed() || testing.Verbose() {
			t.Logf("the helpdesk has printed:\n%s", printed())
		}
	})

	wait.Sparingly(startTime)(t, "the helpdesk", func() bool { return strings.Contains(printed(), "The helpdesk is up") })

	t.Run("agents", func(t *testing.T) { d.run(t, "helpdesk", map[string]any{"relays": ports[1:3]}) })

	t.Run("then the tutorial", func(t *testing.T) {
		secretFile := filepath.Join(t.TempDir(), "jwt-secret")
		if err := os.WriteFile(secretFile, []byte(jwtSecret), 0o600); err != nil {
			t.Fatal(err)
		}
		d.run(t, "helpdeskreplaced", map[string]any{"engine": "chromium", "relay": ports[2], "secretFile": secretFile})
	})

	// Firefox subscribes at a push service on loopback, and decrypts and shows what it gets from there.
	t.Run("notifications", func(t *testing.T) {
		firefox := engines("")[1].needs
		needPrograms(t, firefox)
		t.Log(d.run(t, "notifications", map[string]any{"log": log, "relay": ports[1], "pushPort": ports[3], "program": firefox[0], "port": fmt.Sprint(ports[4])}))
	})

	// A terminal sends Ctrl-C to the whole group of processes.
	if err := syscall.Kill(-cmd.Process.Pid, syscall.SIGINT); err != nil {
		t.Fatal(err)
	}
	select {
	case <-helpdesk.Exited:
	case <-time.After(startTime):
		t.Fatal("Ctrl-C does not end the helpdesk")
	}
	if helpdesk.Err != nil || !strings.HasSuffix(printed(), "Everything has stopped.\n") {
		t.Errorf("after Ctrl-C it ends with %v, and must say that all has stopped", helpdesk.Err)
	}
	if left, err := os.ReadDir(temp); err != nil || len(left) > 0 {
		t.Errorf("it leaves files behind: %v, %v", left, err)
	}
}
