package browsertest

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kfake"

	"github.com/tidewire/tidewire/internal/freeport"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/lab/e2e/nodetest"
	"github.com/tidewire/tidewire/server/config"
)

// The app of examples/my-orders-react, with the packed client, works in all three engines, also
// without a network. So do event streams that are cut, and the store under faults.
func TestInEveryEngine(t *testing.T) {
	d := startDemo(t) // The demo is the shop, which answers the cancellations.
	d.browser.urgent = false
	app := installApp(t)
	const secret = "a secret that this test alone has, and nobody else"
	brokers := []string{d.Kafka}
	producer := kafkatest.NewProducer(t, brokers)
	for _, user := range []string{"chromium", "firefox", "webkit"} {
		for i := 10; i <= 21; i++ {
			item := fmt.Sprint("book ", i)
			if i == 12 {
				item = "lamp, red"
			}
			producer.Produce(&kafkatest.Record{Topic: "orders", Key: fmt.Appendf(nil, "%s/%d", user, i), Value: fmt.Appendf(nil, `{"item":%q,"state":"new"}`, item)})
		}
		producer.Produce(
			&kafkatest.Record{Topic: "orders", Key: []byte(user + "/3"), Value: []byte(`{"item":"Tent","state":"new"}`)},
			&kafkatest.Record{Topic: "orders", Key: []byte(user + "/2"), Value: []byte(`{"item":{"toString":1}}`)})
	}
	guarded := startNodeOfReadme(t, d.Kafka, app)
	// The scenario calls this to have the shop send an order while the app is offline.
	shipping := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		producer.Produce(&kafkatest.Record{Topic: "orders", Key: []byte(r.FormValue("key")), Value: []byte(shipped)})
	}))
	defer shipping.Close()
	open := nodetest.Serve(t, 1, kafkatest.Fake(t, kfake.SeedTopics(1, "chat")).Brokers(), "chat", func(c *config.Config) {
		c.PublishTopics = nodetest.Selectors(t, "chat")
	})[0]

	notes := startNotes(t, secret)

	for _, e := range engines(d.browser.path) {
		t.Run(e.name, func(t *testing.T) {
			needPrograms(t, e.needs)
			ports, err := freeport.Take(9)
			if err != nil {
				t.Fatal(err)
			}
			server := exec.Command("node", "server.mjs")
			server.Dir = app
			server.Env = append(server.Environ(), fmt.Sprint("PORT=", ports[0]), fmt.Sprint("NODES=127.0.0.1:", ports[1]), "TIDEWIRE_AUTH_JWT_SECRET_FILE=jwt-secret") // The tutorial exports this.
			nodetest.Program(t, "the app's server", server)
			device := notes.newDevice(t, e.name, app)
			d.run(t, "everywhere", map[string]any{
				"engine": e.name, "program": e.needs[0], "port": fmt.Sprint(ports[2]),
				"app": fmt.Sprint("127.0.0.1:", ports[0]), "node": guarded, "shipping": shipping.URL, "open": open.Addr(), "device": device,
				"ports": map[string]any{"node": ports[1], "page": ports[3], "docs": ports[4], "otherApps": ports[5], "cuts": ports[6:]},
			})
			notes.judge(t, device)
			judgeOrders(t, brokers, e.name)
		})
	}
}

const shipped = `{"item":"book 18","state":"sent","tracking":"TW18"}`

// judgeOrders checks that each request was sent once, and that the cancellation of order 18 has left its row alone.
func judgeOrders(t *testing.T, brokers []string, user string) {
	t.Helper()
	numbers := func(topic, text string) (found []string) {
		for _, r := range kafkatest.ReadCommitted(t, brokers, topic) {
			if number, own := strings.CutPrefix(string(r.Key), user+"/"); own && strings.Contains(string(r.Value), text) {
				found = append(found, number)
			}
		}
		slices.Sort(found)
		return found
	}
	if got := numbers("orders", "cancelled"); !slices.Equal(got, []string{"17", "20", "21"}) {
		t.Errorf("Kafka has cancellations of %q, want one each of 17, 20 and 21", got)
	}
	if got := numbers("order-requests", "cancel"); !slices.Equal(got, []string{"17", "18", "20", "21"}) {
		t.Errorf("Kafka has requests for %q, want one each for 17, 18, 20 and 21", got)
	}
	if got := numbers("orders", shipped); !slices.Equal(got, []string{"18"}) {
		t.Errorf("Kafka has the row with the tracking number for %q, want it for 18", got)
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
	for _, name := range []string{"app.tsx", "cancellations.tsx", "client.tsx", "login.tsx", "order.tsx", "index.html", "server.mjs", "tsconfig.json", "worker.js"} {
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
