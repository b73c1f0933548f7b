package installtest

import (
	"os"
	"os/exec"
	"testing"

	"github.com/twmb/franz-go/pkg/kfake"

	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/lab/e2e/nodetest"
	"github.com/tidewire/tidewire/server/config"
)

// A new release of the chart gets three groups, and one that has run before keeps its number for voters and edges.
func groupsOfReleases(t *testing.T, k *kubernetes) {
	helm := need(t, "helm", "https://helm.sh/docs/intro/install")
	run := func(args ...string) []byte {
		t.Helper()
		cmd := exec.CommandContext(t.Context(), helm, args...)
		cmd.Env = append(os.Environ(), "KUBECONFIG="+k.config)
		out, err := cmd.Output()
		if err != nil {
			t.Fatalf("helm %v: %v", args, err)
		}
		return out
	}
	values := []string{"-f", firstTry, "--set", "image=x,edges.secret=edges"}
	install := func(release, want string) {
		t.Helper()
		run(append([]string{"upgrade", "--install", release, chart}, values...)...)
		manifest := run("get", "manifest", release)
		for _, kind := range []string{"StatefulSet", "Deployment"} {
			if got := groupsIn(containerOf(t, manifest, kind)); got != want {
				t.Errorf("%s: the %s has TIDEWIRE_GROUPS=%q, want %q", release, kind, got, want)
			}
		}
	}
	install("tidewire-new", "3")
	install("tidewire-new", "3") // an upgrade

	disk := func(release, annotations string) {
		k.put(t, "POST", "/api/v1/namespaces/live/persistentvolumeclaims", `{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: data-`+release+
			`-0, annotations: {`+annotations+`}}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}`)
	}
	disk("tidewire-again", `tidewire/groups: "5"`)
	install("tidewire-again", "5")
	disk("tidewire-old", "")
	install("tidewire-old", "")
	k.put(t, "DELETE", "/api/v1/namespaces/live/persistentvolumeclaims/data-tidewire-old-0", "")
	install("tidewire-old", "") // its StatefulSet is now like those of released charts

	out, err := render(t, values...)
	if err != nil {
		t.Fatal(err)
	}
	if got := groupsIn(containerOf(t, out, "StatefulSet")); got != "" {
		t.Errorf("helm template cannot know that a cluster is new, but sets %s groups", got)
	}
}

func groupsIn(c container) string {
	for _, v := range c.Env {
		if v.Name == "TIDEWIRE_GROUPS" {
			return v.Value
		}
	}
	return ""
}

// A package or a Compose file that sets another number of groups does not stop a node that has data.
func TestDataDirectoryKeepsItsGroups(t *testing.T) {
	brokers, dir := kafkatest.Fake(t, kfake.SeedTopics(1, "prices")).Brokers(), t.TempDir()
	for _, groups := range []int{2, 3} {
		n := nodetest.Serve(t, 1, brokers, "prices", func(c *config.Config) { c.Groups, c.DataDir = groups, dir })[0]
		if got := len(n.Status().Groups); got != 2 {
			t.Errorf("with TIDEWIRE_GROUPS=%d the node has %d groups, want those of its first start", groups, got)
		}
		n.Stop()
	}
}
