package browsertest

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kfake"

	"github.com/tidewire/tidewire/cmd/internal/config"
	"github.com/tidewire/tidewire/cmd/internal/e2e/nodetest"
	"github.com/tidewire/tidewire/internal/freeport"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/wsedge/jwtauth"
)

// The app of examples/my-orders-react, with the packed client, works in all three engines, also
// without a network. So do event streams that are cut, and the store under faults.
func TestInEveryEngine(t *testing.T) {
	d := &demo{browser: findBrowser(t), Demo: &nodetest.Demo{Clients: []string{""}, Admin: []string{""}}}
	app := installApp(t)
	const secret = "a secret that this test alone has, and nobody else"
	secretFile := filepath.Join(t.TempDir(), "jwt-secret")
	if err := os.WriteFile(secretFile, []byte(secret), 0o600); err != nil {
		t.Fatal(err)
	}
	brokers := kafkatest.Fake(t).Brokers()
	if err := kafkatest.Admin(brokers).CreateTopic(t.Context(), "orders", 2, 1, map[string]string{"cleanup.policy": "compact"}); err != nil {
		t.Fatal(err)
	}
	producer := kafkatest.NewProducer(t, brokers)
	for _, user := range []string{"chromium", "firefox", "webkit"} {
		for i := 10; i <= 21; i++ {
			item := fmt.Sprint("book ", i)
			if i == 12 {
				item = "lamp, red"
			}
			producer.Produce(&kafkatest.Record{Topic: "orders", Key: fmt.Appendf(nil, "%s/%d", user, i), Value: fmt.Appendf(nil, `{"item":%q,"state":"new"}`, item)})
		}
	}
	guarded := nodetest.Serve(t, 1, brokers, "orders", func(c *config.Config) {
		c.PublishTopics = nodetest.Selectors(t, "orders")
		c.Auth = &jwtauth.Config{Secret: func() []byte { return []byte(secret) }, Claim: "tidewire", MaxLifetime: 24 * time.Hour}
	})[0]
	open := nodetest.Serve(t, 1, kafkatest.Fake(t, kfake.SeedTopics(1, "chat")).Brokers(), "chat", func(c *config.Config) {
		c.PublishTopics = nodetest.Selectors(t, "chat")
	})[0]

	notes := startNotes(t, secret)

	for _, e := range engines(d.browser.path) {
		t.Run(e.name, func(t *testing.T) {
			needPrograms(t, e.needs)
			ports, err := freeport.Take(8)
			if err != nil {
				t.Fatal(err)
			}
			server := exec.Command("node", "server.mjs")
			server.Dir = app
			server.Env = append(server.Environ(), fmt.Sprint("PORT=", ports[0]), fmt.Sprint("NODES=127.0.0.1:", ports[1]), "TIDEWIRE_AUTH_JWT_SECRET_FILE="+secretFile)
			nodetest.Program(t, "the app's server", server)
			device := notes.newDevice(t, e.name, app)
			d.run(t, "everywhere", map[string]any{
				"engine": e.name, "program": e.needs[0], "port": fmt.Sprint(ports[2]),
				"app": fmt.Sprint("127.0.0.1:", ports[0]), "node": guarded.Addr(), "open": open.Addr(), "device": device,
				"ports": map[string]any{"node": ports[1], "page": ports[3], "docs": ports[4], "cuts": ports[5:]},
			})
			notes.judge(t, device)
			var cancelled []string
			for _, r := range kafkatest.ReadCommitted(t, brokers, "orders") {
				if number, own := strings.CutPrefix(string(r.Key), e.name+"/"); own && strings.Contains(string(r.Value), "cancelled") {
					cancelled = append(cancelled, number)
				}
			}
			if slices.Sort(cancelled); !slices.Equal(cancelled, []string{"20", "21"}) {
				t.Errorf("Kafka has cancellations of %q, want one each of 20 and 21", cancelled)
			}
		})
	}
}

type engine struct {
	name  string
	needs []string // the first is the program to start
}

func engines(chromium string) []engine {
	firefox := "firefox-esr" // Debian's name
	_, err := exec.LookPath(firefox)
	if err != nil {
		firefox = "firefox"
	}
	return []engine{{"chromium", []string{chromium}}, {"firefox", []string{firefox}}, {"webkit", []string{"WebKitWebDriver", "Xvfb"}}}
}

// needPrograms skips the test if a program is missing, or fails it with
// TIDEWIRE_TEST_ENGINES=required.
func needPrograms(t *testing.T, programs []string) {
	t.Helper()
	for _, program := range programs {
		if _, err := exec.LookPath(program); err != nil {
			if os.Getenv("TIDEWIRE_TEST_ENGINES") == "required" {
				t.Fatal(err)
			}
			t.Skipf("NOT RUN: %v (apt-get install firefox-esr webkit2gtk-driver xvfb)", err)
		}
	}
}

// installApp returns a copy of the example with the packed client, after it has checked its types.
// The other packages are those that the client is tested with.
func installApp(t *testing.T) (dir string) {
	t.Helper()
	client := filepath.Dir(filepath.Dir(builtExamples(t)))
	dir = t.TempDir()
	run := func(dir, name string, args ...string) string {
		t.Helper()
		cmd := exec.CommandContext(t.Context(), name, args...)
		cmd.Dir = dir
		out, err := cmd.CombinedOutput()
		if err != nil {
			t.Fatalf("%s: %v\n%s", cmd, err, out)
		}
		return string(out)
	}
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	for _, name := range []string{"app.tsx", "index.html", "server.mjs", "tsconfig.json", "worker.js"} {
		text, err := os.ReadFile(root + "examples/my-orders-react/" + name)
		must(err)
		must(os.WriteFile(filepath.Join(dir, name), text, 0o600))
	}
	must(os.WriteFile(filepath.Join(dir, "package.json"), []byte(`{"private":true}`), 0o600))
	packed := strings.Fields(run(client, "npm", "pack", "--silent", "--ignore-scripts", "--pack-destination", dir))
	run(dir, "npm", "install", "--offline", "--no-audit", "--no-fund", "./"+packed[len(packed)-1])
	for _, name := range []string{"react", "react-dom", "@types", "esbuild"} {
		must(os.Symlink(filepath.Join(client, "node_modules", name), filepath.Join(dir, "node_modules", name)))
	}
	run(dir, "node", filepath.Join(client, "node_modules/typescript/bin/tsc"))
	return dir
}
