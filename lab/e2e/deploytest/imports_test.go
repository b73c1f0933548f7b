package deploytest

import (
	"maps"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// importRules says which packages must not reach which others, directly or through any third. Tests may
// import anything. Patterns are those of `go list`, and ours leave out the module's name.
var importRules = []struct {
	why      string
	packages string
	never    string
}{
	{
		why:      "the adapters meet only in bridge",
		packages: "kafkaio/...",
		never:    "wsedge/... replication/...",
	},
	{
		why:      "the adapters meet only in bridge",
		packages: "wsedge/...",
		never:    "kafkaio/... replication/...",
	},
	{
		why:      "the adapters meet only in bridge",
		packages: "replication/...",
		never:    "kafkaio/... wsedge/...",
	},
	{
		why:      "the domain knows no adapter, and none of their libraries",
		packages: "bridge/...",
		never:    "kafkaio/... wsedge/... replication/... github.com/segmentio/kafka-go github.com/hashicorp/raft github.com/coder/websocket",
	},
	{
		why:      "what all parts share depends on none of them",
		packages: "cache internal/...",
		never:    "bridge/... kafkaio/... wsedge/... replication/...",
	},
	{
		why:      "only programs and the lab put a node together",
		packages: "bridge/... cache kafkaio/... wsedge/... replication/... internal/... clients/... examples/...",
		never:    "server/... lab/...",
	},
	{
		why:      "the lab tests and measures the server from outside",
		packages: "server/... cmd/tidewire-demo",
		never:    "lab/...",
	},
	{
		why:      "the replica can be read and changed without the state",
		packages: "bridge/internal/replica",
		never:    "bridge/internal/state/... go.etcd.io/bbolt",
	},
	{
		why:      "an app that uses the client links nothing of the server",
		packages: "clients/go",
		never:    "bridge/... cache kafkaio/... wsedge/... replication/...",
	},
	{
		why:      "tidectl talks to nodes, and is none",
		packages: "cmd/tidectl",
		never:    "server/config github.com/hashicorp/raft google.golang.org/grpc",
	},
	{
		why:      "tidectl runs no tests",
		packages: "cmd/tidectl",
		never:    "testing",
	},
	{
		why:      "push notifications are an example, and no part of what we ship",
		packages: "cmd/tidewire cmd/tidectl cmd/tidewire-demo clients/go",
		never:    "examples/... github.com/SherClockHolmes/webpush-go",
	},
	{
		why:      "the server ships nothing that tests or measures it",
		packages: "cmd/tidewire",
		never: "lab/... " +
			"internal/testutil/... internal/...test bridge/...test clients/...test kafkaio/...test replication/...test wsedge/...test",
	},
}

func TestRulesOfImports(t *testing.T) {
	imports := importGraph(t)
	for _, rule := range importRules {
		forbidden := packagesMatching(t, imports, rule.never)
		for _, from := range packagesMatching(t, imports, rule.packages) {
			if chain := shortestChain(imports, from, forbidden); chain != nil {
				t.Errorf("%s, but: %s", rule.why, strings.Join(chain, " imports "))
			}
		}
	}
}

// importGraph returns the imports of our packages and of all that they reach. Of the standard library it has only testing.
func importGraph(t *testing.T) map[string][]string {
	t.Helper()
	const format = `{{if or (not .Standard) (eq .ImportPath "testing")}}{{.ImportPath}} {{join .Imports " "}}{{end}}`
	cmd := exec.CommandContext(t.Context(), "go", "list", "-deps", "-f", format, "./...")
	cmd.Dir, cmd.Stderr = root, os.Stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatal(err)
	}
	imports := make(map[string][]string)
	for line := range strings.Lines(strings.ReplaceAll(string(out), "github.com/tidewire/tidewire/", "")) {
		names := strings.Fields(line)
		imports[names[0]] = names[1:]
	}
	return imports
}

// packagesMatching fails for a pattern without a package, so that no rule ends unnoticed with a rename.
func packagesMatching(t *testing.T, imports map[string][]string, patterns string) (found []string) {
	t.Helper()
	wildcards := strings.NewReplacer(`/\.\.\.$`, `(/.*)?$`, `\.\.\.`, `.*`)
	for pattern := range strings.FieldsSeq(patterns) {
		matcher := regexp.MustCompile(wildcards.Replace("^" + regexp.QuoteMeta(pattern) + "$"))
		names := slices.DeleteFunc(slices.Sorted(maps.Keys(imports)), func(name string) bool { return !matcher.MatchString(name) })
		if len(names) == 0 {
			t.Errorf("a rule names %s, and there is no such package", pattern)
		}
		found = append(found, names...)
	}
	return found
}

// shortestChain returns the imports by which a package reaches one of some others, or nil.
func shortestChain(imports map[string][]string, from string, to []string) []string {
	chains := map[string][]string{from: {from}}
	for queue := []string{from}; len(queue) > 0; queue = queue[1:] {
		name := queue[0]
		if slices.Contains(to, name) {
			return chains[name]
		}
		for _, next := range imports[name] {
			if chains[next] == nil {
				chains[next] = append(slices.Clone(chains[name]), next)
				queue = append(queue, next)
			}
		}
	}
	return nil
}
