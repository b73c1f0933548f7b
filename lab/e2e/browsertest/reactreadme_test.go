package browsertest

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/internal/freeport"
	"github.com/tidewire/tidewire/lab/e2e/terminal"
)

const reactReadme = root + "examples/my-orders-react/README.md"

var loopbackAddress = regexp.MustCompile(`127\.0\.0\.1:\d+`)

// The React app can run beside the programs of the tutorial, with which it shares only Kafka.
func TestReactAppHasPortsOfItsOwn(t *testing.T) {
	tutorial := textOf(t, root+"docs/tutorial.md")
	for _, address := range loopbackAddress.FindAllString(textOf(t, reactReadme), -1) {
		if address != "127.0.0.1:9092" && strings.Contains(tutorial, address) {
			t.Errorf("the tutorial uses %s too", address)
		}
	}
}

// startNodeOfReadme starts the node of the React app's README in a shell that has the tutorial's variables, and returns
// its address. Only the ports differ. The node's secret goes into the directory app.
func startNodeOfReadme(t *testing.T, kafka, app string) (address string) {
	t.Helper()
	dir := t.TempDir()
	if out, err := exec.CommandContext(t.Context(), "go", "build", "-o", dir+"/bin/", root+"cmd/tidewire").CombinedOutput(); err != nil {
		t.Fatalf("go build: %v\n%s", err, out)
	}
	if err := os.Mkdir(filepath.Join(dir, "examples"), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.Symlink(app, filepath.Join(dir, "examples", "my-orders-react")); err != nil {
		t.Fatal(err)
	}
	exports := regexp.MustCompile(`(?m)^export .*\n`).FindAllString(textOf(t, root+"docs/tutorial.md"), -1)
	if len(exports) == 0 {
		t.Fatal("the tutorial exports no variables")
	}
	commands := strings.Join(exports, "") + terminal.Blocks(t, reactReadme, "## Run it")[1]
	addresses := map[string]string{"127.0.0.1:9092": kafka}
	commands = loopbackAddress.ReplaceAllStringFunc(commands, func(shown string) string {
		if addresses[shown] == "" {
			ports, err := freeport.Take(1)
			if err != nil {
				t.Fatal(err)
			}
			addresses[shown] = fmt.Sprint("127.0.0.1:", ports[0])
		}
		return addresses[shown]
	})
	terminal.Start(t, dir, terminal.Env("TMPDIR="+t.TempDir()), "exec 2>&1\n"+commands).Until(t, "INF.*ready.*after_ms", 1)

	// The backend's default must be the README's node.
	address = addresses[loopbackAddress.FindString(textOf(t, filepath.Join(app, "server.mjs")))]
	if address == "" {
		t.Fatal("server.mjs names a node that the README does not start")
	}
	return address
}

func textOf(t *testing.T, file string) string {
	t.Helper()
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}
