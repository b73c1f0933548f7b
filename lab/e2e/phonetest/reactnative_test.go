package phonetest

import (
	"context"
	"encoding/json"
	"maps"
	"net/http"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kfake"

	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/lab/e2e/nodetest"
)

// reactNative has no driver for the other tests, because its client is that for JavaScript.
const reactNative language = "react-native"

// TestReactNative runs the release bundle of examples/react-native in Hermes against a node. The
// cases are in testdata/phones/react-native/app.test.mjs.
func TestReactNative(t *testing.T) {
	t.Parallel()
	if !slices.Contains(strings.Fields(os.Getenv("TIDEWIRE_TEST_PHONES")), string(reactNative)) {
		t.Skip("`make phones` runs this")
	}
	kafka := kafkatest.Fake(t, kfake.SeedTopics(2, "orders"))
	node := nodetest.Start(t, 1, kafka.Brokers(), "orders", "TIDEWIRE_STATE=orders", "TIDEWIRE_HOSTS=10.0.2.2,127.0.0.1",
		"TIDEWIRE_AUTH=jwt", "TIDEWIRE_AUTH_JWT_SECRET="+secret)[0]
	annasToken := token("anna", time.Hour, "orders")
	eventually(t, "the state of the orders", func() bool {
		request, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+node.Client+"/state?subject=/orders/*", nil)
		if err != nil {
			t.Fatal(err)
		}
		request.Header.Set("Authorization", "Bearer "+annasToken)
		answer, err := http.DefaultClient.Do(request)
		if err != nil {
			return false
		}
		defer answer.Body.Close()
		return answer.StatusCode == http.StatusOK
	})

	ctx, cancel := context.WithTimeout(t.Context(), 5*waitTime)
	defer cancel()
	cmd := exec.CommandContext(ctx, reactNative.script(), "driver")
	cmd.Env = append(os.Environ(), "NODE_ADDRESS="+node.Client, "TOKEN="+annasToken)
	cmd.WaitDelay = waitTime
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%v; it printed:\n%s", err, out)
	}
	t.Logf("%s", out)
}

// TestReactNativeOfTheManual compares the code that docs/phones.md quotes with the example. The
// manual may leave out the imports.
func TestReactNativeOfTheManual(t *testing.T) {
	t.Parallel()
	imports := regexp.MustCompile(`(?m)^import .*\n`)
	code := func(source string) string { return strings.TrimSpace(imports.ReplaceAllString(source, "")) }
	manual := string(readFromRoot(t, "docs/phones.md"))
	for language, file := range map[string]string{"tsx": "App.tsx", "ts": "lifecycle.ts"} {
		_, block, _ := strings.Cut(manual, "```"+language+"\n")
		block, _, _ = strings.Cut(block, "```")
		if want := code(string(readFromRoot(t, "examples/react-native/"+file))); code(block) != want {
			t.Errorf("docs/phones.md does not quote examples/react-native/%s: replace its block with\n%s", file, want)
		}
	}
}

// TestReactNativePackages checks that the tests install the versions that the example names, and
// that their lock file works with any registry.
func TestReactNativePackages(t *testing.T) {
	t.Parallel()
	packages := func(path string) map[string]string {
		var manifest struct{ Dependencies, DevDependencies map[string]string }
		if err := json.Unmarshal(readFromRoot(t, path), &manifest); err != nil {
			t.Fatal(err)
		}
		maps.Copy(manifest.Dependencies, manifest.DevDependencies)
		return manifest.Dependencies
	}
	installed := packages("testdata/phones/react-native/package.json")
	for name, version := range packages("examples/react-native/package.json") {
		if installed[name] != version {
			t.Errorf("the example has %s %s, and testdata/phones/react-native has %q", name, version, installed[name])
		}
	}
	if strings.Contains(string(readFromRoot(t, "testdata/phones/react-native/package-lock.json")), `"resolved"`) {
		t.Error("the lock file names a registry: run npm install beside its .npmrc")
	}
}

func readFromRoot(t *testing.T, path string) []byte {
	t.Helper()
	content, err := os.ReadFile(testdata + "/../" + path)
	if err != nil {
		t.Fatal(err)
	}
	return content
}
