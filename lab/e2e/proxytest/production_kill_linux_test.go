package proxytest

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/internal/child"
	"github.com/tidewire/tidewire/lab/e2e/nodetest"
	"github.com/tidewire/tidewire/lab/e2e/terminal"
)

// The last steps of docs/production.md work behind each proxy: a subscriber with a token gets a record that is
// published while its node is dead. The test replaces addresses and paths, and takes the place of systemd. It needs
// Linux, where SSL_CERT_FILE makes tidectl trust the proxy's certificate.
func TestProductionSurvivesAKilledNode(t *testing.T) {
	p := findProxies(t)
	steps := terminal.Blocks(t, "../../../docs/production.md", "## Connect a client, and kill a node")
	if len(steps) != 4 {
		t.Fatalf("the section has %d blocks, want the subscriber, the kill, the publish and the output", len(steps))
	}
	subscribe, kill, publish, want := steps[0], steps[1], steps[2], steps[3]

	bin := t.TempDir()
	build := exec.CommandContext(t.Context(), "go", "build", "-o", bin+"/", "./cmd/tidewire", "./cmd/tidectl")
	build.Dir = "../../.."
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	// No DNS has live.example.com, so the proxies go by their address.
	etc, settings := productionSettings(t, func() string { return freeAddr(t) }, "TIDEWIRE_HOSTS=127.0.0.1")
	nodes := make([]*child.Process, len(settings))
	start := func(i int) {
		cmd := exec.Command(filepath.Join(bin, "tidewire"))
		cmd.Env = terminal.Env(settings[i]...)
		nodes[i] = nodetest.Program(t, valueOf(settings[i], "TIDEWIRE_NODE_ID"), cmd)
	}
	var clients, admins []string
	for i, env := range settings {
		start(i)
		clients = append(clients, valueOf(env, "TIDEWIRE_LISTEN"))
		admins = append(admins, valueOf(env, "TIDEWIRE_ADMIN_LISTEN"))
	}
	cert, key, both, _ := certificate(t)
	env := terminal.Env("PATH="+bin+":"+os.Getenv("PATH"), "SSL_CERT_FILE="+cert)
	run := func(commands string) string { return terminal.Start(t, etc, env, commands).Output(t) }
	status := fill(t, productionBlock(t, "sh", "export TIDECTL_ADMIN="), "10.0.0.1:8081", admins[0])
	run(status)

	nginx, haproxy := p.startForHTTP(t, clients, admins, cert, key, both)
	subscribed := regexp.MustCompile(`(?m)^n(\d) +\S+ +\d+ +1 `) // The fourth column counts the subscriptions.
	for _, proxy := range []struct{ name, addr string }{{"nginx", nginx}, {"HAProxy", haproxy}} {
		t.Log("behind", proxy.name)
		commands := fill(t, subscribe, "live.example.com", proxy.addr)
		subscriber := terminal.Start(t, etc, env, exportsOf(status)+commands+"wait $!")
		var row []string
		eventually(t, "a node to have the subscription", func() bool {
			if said := subscriber.Said(); said != "" {
				t.Fatalf("the subscriber should wait in silence, but says: %s", said)
			}
			row = subscribed.FindStringSubmatch(run(status))
			return row != nil
		})
		victim := int(row[1][0] - '1')
		run(fill(t, kill, "sudo systemctl kill", "kill", "sudo systemctl stop tidewire", "true",
			"tidewire", strconv.Itoa(nodes[victim].Cmd.Process.Pid)))
		<-nodes[victim].Exited

		run(exportsOf(status+commands) + publish)
		if got := subscriber.Output(t); got != want {
			t.Fatalf("the subscriber printed %q, want %q", got, want)
		}
		if said := subscriber.Said(); !strings.Contains(said, "no records missed") {
			t.Fatalf("the subscriber has not resumed: %s", said)
		}
		start(victim)
		eventually(t, "all nodes to be ready and without subscriptions", func() bool {
			return !subscribed.MatchString(run(status))
		})
	}
}

// exportsOf returns the commands that set variables, which a reader's terminal keeps for the later steps.
func exportsOf(commands string) string {
	return strings.Join(regexp.MustCompile(`(?m)^export .*\n`).FindAllString(commands, -1), "")
}

func valueOf(env []string, name string) string {
	for _, variable := range env {
		if value, ok := strings.CutPrefix(variable, name+"="); ok {
			return value
		}
	}
	return ""
}
