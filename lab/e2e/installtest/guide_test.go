package installtest

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/lab/e2e/terminal"
)

const kubernetesGuide = root + "docs/kubernetes.md"

// The guide's command installs the chart and prints what the guide says, and each block of values has its effect.
func TestKubernetesGuide(t *testing.T) {
	need(t, "helm", "https://helm.sh/docs/intro/install")
	t.Run("install", func(t *testing.T) {
		command := guideBlock(t, kubernetesGuide, "## Install with Helm", "helm install ")
		cmd := exec.CommandContext(t.Context(), "sh", "-c", strings.TrimSpace(command)+" --dry-run=client")
		cmd.Dir, cmd.Env = root, append(os.Environ(), "KUBECONFIG="+filepath.Join(t.TempDir(), "none"))
		out, err := cmd.CombinedOutput()
		want := guideBlock(t, kubernetesGuide, "## Install with Helm", "The nodes ")
		if err != nil || !strings.Contains(string(out), want) {
			t.Errorf("want %q in the output: %v\n%s", want, err, out)
		}
	})
	for _, c := range []struct{ heading, text, kind string }{
		{"## Scale", "edges:", "HorizontalPodAutoscaler"},
		{"## Expose the nodes", "gateway: live\n  hostnames:", "HTTPRoute"},
		{"## Expose the nodes", "gke: true", "GCPBackendPolicy"},
		{"## Flux and Argo CD", "guardReplicas:", "ValidatingAdmissionPolicy"},
	} {
		t.Run(c.kind, func(t *testing.T) {
			out := renderValues(t, guideBlock(t, kubernetesGuide, c.heading, c.text))
			if !strings.Contains(out, "\nkind: "+c.kind+"\n") {
				t.Errorf("there is no %s in\n%s", c.kind, out)
			}
		})
	}
}

// The values of the example for sizing reach the voters, the edges and the autoscaler.
func TestSizingValues(t *testing.T) {
	out := renderValues(t, guideBlock(t, root+"docs/sizing.md", "## Example: 200,000 phones", "edges:"))
	for _, want := range []string{`cpu: "6"`, `cpu: "4"`, "storage: 60Gi", "minReplicas: 5", `value: "7GiB"`} {
		if !strings.Contains(out, want) {
			t.Errorf("there is no %q in\n%s", want, out)
		}
	}
}

// renderValues returns what `helm install` would create with these values in addition to those of first-try.yaml.
func renderValues(t *testing.T, values string) string {
	t.Helper()
	file := filepath.Join(t.TempDir(), "values.yaml")
	if err := os.WriteFile(file, []byte(values), 0o600); err != nil {
		t.Fatal(err)
	}
	out, err := render(t, "-f", firstTry, "-f", file, "--set", "image=x")
	if err != nil {
		t.Fatal(err)
	}
	return string(out)
}

// guideBlock returns the first block of code under this heading that has the text.
func guideBlock(t *testing.T, page, heading, text string) string {
	t.Helper()
	blocks := terminal.Blocks(t, page, heading)
	i := slices.IndexFunc(blocks, func(block string) bool { return strings.Contains(block, text) })
	if i < 0 {
		t.Fatalf("%s has no block with %q under %q", page, text, heading)
	}
	return blocks[i]
}
