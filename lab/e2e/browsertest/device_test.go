package browsertest

import (
	"cmp"
	"encoding/json"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/lab/e2e/nodetest"
	"github.com/tidewire/tidewire/server/config"
	"github.com/tidewire/tidewire/wsedge/jwtauth"
)

// notes is the cluster to which the tabs of testdata/browser/device.mjs publish.
type notes struct {
	brokers      []string
	node, secret string
}

// device has the arguments of one run of device.mjs.
type device struct {
	Name   string `json:"name"` // its keys begin with this
	Seed   string `json:"seed"`
	Node   string `json:"node"`
	Secret string `json:"secret"`
	Client string `json:"client"` // the file of the packed client
	Report string `json:"report"` // the file in which it says what the app was told
}

func startNotes(t *testing.T, secret string) notes {
	t.Helper()
	brokers := kafkatest.Fake(t).Brokers()
	if err := kafkatest.Admin(brokers).CreateTopic(t.Context(), "notes", 1, 1, map[string]string{"cleanup.policy": "compact"}); err != nil {
		t.Fatal(err)
	}
	node := nodetest.Serve(t, 1, brokers, "notes", func(c *config.Config) {
		c.PublishTopics = nodetest.Selectors(t, "notes")
		c.Auth = &jwtauth.Config{Secret: func() []byte { return []byte(secret) }, Claim: "tidewire", MaxLifetime: 24 * time.Hour}
	})[0]
	return notes{brokers: brokers, node: node.Addr(), secret: secret}
}

// newDevice plays seed 1, or that of TIDEWIRE_TEST_TABS_SEED. The name is mixed in, so each engine has a run of its own.
func (n notes) newDevice(t *testing.T, name, app string) device {
	t.Helper()
	return device{
		Name: name, Seed: cmp.Or(os.Getenv("TIDEWIRE_TEST_TABS_SEED"), "1"), Node: n.node, Secret: n.secret,
		Client: filepath.Join(app, "node_modules/tidewire/dist/index.js"), Report: filepath.Join(t.TempDir(), "report.json"),
	}
}

// judge holds Kafka's records against what the app was told. The value of a publish is its number.
func (n notes) judge(t *testing.T, d device) {
	t.Helper()
	text, err := os.ReadFile(d.Report)
	if err != nil {
		t.Fatal(err)
	}
	var report struct {
		Steps []string
		Ms    int
		Notes []struct {
			Least, Most int  // how many copies Kafka may have
			IsOrdered   bool // it was stored before the next one was made
		}
	}
	if err := json.Unmarshal(text, &report); err != nil {
		t.Fatal(err)
	}
	copies := map[int]int{}
	latest := map[string]int{} // by key
	for _, r := range kafkatest.ReadCommitted(t, n.brokers, "notes") {
		key, own := strings.CutPrefix(string(r.Key), d.Name+"/")
		if !own {
			continue
		}
		number, err := strconv.Atoi(string(r.Value))
		if err != nil || number >= len(report.Notes) {
			t.Fatalf("nobody has published %q", r.Value)
		}
		copies[number]++
		if author := authorOf(r); author != "anna" {
			t.Errorf("Anna's note %d was written by %q", number, author)
		}
		if report.Notes[number].IsOrdered && number < latest[key] {
			t.Errorf("note %d was written after note %d", number, latest[key])
		}
		latest[key] = max(latest[key], number)
	}
	for number, note := range report.Notes {
		if copies[number] < note.Least || copies[number] > note.Most {
			t.Errorf("Kafka has note %d %d times, want %d to %d", number, copies[number], note.Least, note.Most)
		}
	}
	if len(copies) == 0 {
		t.Error("no note was written")
	}
	t.Logf("seed %s: %d of %d notes written in %d ms: %s", d.Seed, len(copies), len(report.Notes), report.Ms, strings.Join(report.Steps, ", "))
}

func authorOf(r kafkatest.Record) string {
	for _, h := range r.Headers {
		if h.Key == "tidewire-user" {
			return string(h.Value)
		}
	}
	return ""
}
