package deploytest

import (
	"os/exec"
	"regexp"
	"strings"
	"testing"
)

// namesOfOthers are the ways to send a user to a place that Tidewire does not own. Each has an
// example that it must match.
var namesOfOthers = []struct{ what, pattern, example string }{
	{"a public address", `(://|git@)[\w.-]+\.(com|org|net|io|dev|app|sh|ai|co)[/:][^\s"'<>)]*tidewire`, "https://github.com/tidewire/tidewire#documentation"},
	{"a domain", `(://|@|www\.|docs\.)tidewire\.(com|org|net|io|dev|app|ai|co|github\.io)\b|\btidewire\.(com|org|io|dev)/`, "security@tidewire.dev"},
	{"a mail address", `\btidewire@[\w.-]+\.[a-z]{2,}`, "tidewire@users.noreply.github.com"},
	{"a download of the module", `\b(go (get|install|run)|clone)( -\S+)* (github\.com/)?tidewire/|github:tidewire`, "go get github.com/tidewire/tidewire/clients/go"},
	{"a package of a registry", `\b((npm|pnpm|yarn|bun|deno|pip3?|pub|brew|apt|apt-get|dnf) (i|install|add)|npx)( -\S+)* @?(tidewire|tidectl)([^\w-]|$)|npm:tidewire`, "npm install --save tidewire"},
	{"a dependency on a registry", `(^\s*tidewire|"tidewire"): *"?([\^~]|\d+\.\d|latest|any)`, `"tidewire": "^0.7.0"`},
	{"an image of a registry", `(\.io/|\bimage[:=] ?"?|\b(docker|podman) pull |^FROM )tidewire`, "image: tidewire/tidewire:latest"},
}

// Tidewire is published nowhere, so anybody may register its name at GitHub, npm or an image
// registry, and get their code run by whoever follows our instructions. Go's import paths stay:
// they are only names as long as nothing tells Go to download them.
func TestNothingPointsAtNamesOfOthers(t *testing.T) {
	cmd := exec.CommandContext(t.Context(), "git", "grep", "-niIE", "--untracked", "tidewire|tidectl", "--", ".", ":!*/unpublished_test.go")
	cmd.Dir = root
	out, err := cmd.Output()
	if err != nil {
		t.Fatal(err)
	}
	// Nobody can register these domains, so a placeholder may use them.
	reserved := regexp.MustCompile(`\bexample\.(com|org|net)\b`)
	lines := strings.Split(strings.TrimSpace(reserved.ReplaceAllString(string(out), "example")), "\n")
	for _, name := range namesOfOthers {
		t.Run(name.what, func(t *testing.T) {
			t.Parallel()
			pattern := regexp.MustCompile(name.pattern)
			if !pattern.MatchString(name.example) {
				t.Errorf("%s does not match %q", name.pattern, name.example)
			}
			for _, line := range lines {
				file, rest, _ := strings.Cut(line, ":")
				number, text, _ := strings.Cut(rest, ":")
				found := pattern.FindString(text)
				if found != "" {
					t.Errorf("%s:%s: %q is not ours: name a path, a package built here, or the user's own URL", file, number, found)
				}
			}
		})
	}
}
