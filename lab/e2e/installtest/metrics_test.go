package installtest

import (
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"
)

// The alarms and the dashboard only use metrics that docs/metrics.md has. Another test compares
// this page with the nodes.
func TestMetricsExist(t *testing.T) {
	page, err := os.ReadFile(root + "docs/metrics.md")
	if err != nil {
		t.Fatal(err)
	}
	for _, file := range []string{"deploy/prometheus/alerts.yml", "deploy/grafana/tidewire.json"} {
		text, err := os.ReadFile(root + file)
		if err != nil {
			t.Fatal(err)
		}
		names := regexp.MustCompile(`\btidewire_\w+`).FindAllString(string(text), -1)
		if len(names) < 10 {
			t.Errorf("%s has %d metrics", file, len(names))
		}
		for _, name := range names {
			if !strings.Contains(string(page), "\n| `"+strings.TrimSuffix(name, "_bucket")+"` |") {
				t.Errorf("%s: there is no metric %s", file, name)
			}
		}
	}
}

func TestAlarms(t *testing.T) {
	promtool := need(t, "promtool", "apt-get install prometheus")
	if out, err := exec.CommandContext(t.Context(), promtool, "test", "rules", root+"deploy/prometheus/alerts_test.yml").CombinedOutput(); err != nil {
		t.Errorf("%v\n%s", err, out)
	}
}
