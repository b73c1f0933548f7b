package deploytest

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/internal/testutil/certtest"
	"github.com/tidewire/tidewire/server/config"
	"github.com/tidewire/tidewire/wsedge/jwtauth"
	"github.com/tidewire/tidewire/wsedge/subject"
)

// tokenPrograms are those of examples/tokens, to which docs/authentication.md links.
var tokenPrograms = []tokenProgram{{"token.mjs", []string{"node"}}, {"sign_token.py", []string{"python3"}}, {"token.go", []string{"go", "run"}}}

type tokenProgram struct {
	file string
	run  []string // the command, without the file
}

// The examples make tokens that a node accepts, with the permissions that they name.
func TestTokenExamples(t *testing.T) {
	const key = "0123456789abcdef0123456789abcdef"
	verifier, err := jwtauth.New(jwtauth.Config{Secret: func() []byte { return []byte(key) }, Claim: "tidewire", MaxLifetime: 720 * time.Hour})
	if err != nil {
		t.Fatal(err)
	}
	for _, p := range tokenPrograms {
		t.Run(p.file, func(t *testing.T) {
			if _, err := exec.LookPath(p.run[0]); err != nil {
				t.Skipf("NOT RUN: %v", err)
			}
			file := "examples/tokens/" + p.file
			if module, ok := strings.CutSuffix(p.file, ".py"); ok {
				// A file with the name of one of Python's modules breaks other programs in its directory.
				if exec.CommandContext(t.Context(), p.run[0], "-I", "-c", "import "+module).Run() == nil {
					t.Errorf("%s hides a module of Python", p.file)
				}
			}
			cmd := exec.CommandContext(t.Context(), p.run[0], append(slices.Clone(p.run[1:]), file)...)
			cmd.Dir, cmd.Stderr = root, os.Stderr
			cmd.Env = append(os.Environ(), "TIDEWIRE_AUTH_JWT_SECRET="+key)
			out, err := cmd.Output()
			if err != nil {
				t.Fatal(err)
			}
			id, err := verifier.Authenticate(t.Context(), strings.TrimSpace(string(out)))
			if err != nil {
				t.Fatalf("%s: %v", out, err)
			}
			if id.Subject != "alice" || !may(id.Rights.MaySubscribe, "/prices/EURUSD") || !may(id.Rights.MaySubscribe, "/orders/alice/7") ||
				may(id.Rights.MaySubscribe, "/orders/bob/7") || !may(id.Rights.MayPublish, "/chat") ||
				!may(id.Rights.MayPublish, "/chat/general") || may(id.Rights.MayPublish, "/prices/EURUSD") {
				t.Errorf("%+v", id)
			}
		})
	}
}

// The whole configuration of docs/production.md passes `tidewire check --strict`.
func TestProductionSettings(t *testing.T) {
	b, err := os.ReadFile(root + "docs/production.md")
	if err != nil {
		t.Fatal(err)
	}
	_, file, ok := strings.Cut(string(b), "```ini\n# /etc/tidewire/tidewire.env\n")
	file, _, ok2 := strings.Cut(file, "```")
	if !ok || !ok2 {
		t.Fatal("the page has no tidewire.env")
	}
	for _, kv := range os.Environ() {
		if name, _, _ := strings.Cut(kv, "="); strings.HasPrefix(name, "TIDEWIRE_") {
			t.Setenv(name, "") // t.Setenv restores it at the end of the test
			_ = os.Unsetenv(name)
		}
	}
	dir := t.TempDir()
	cert, key := certtest.NewCA(t).Write(t, dir, 1)
	file = strings.NewReplacer("/etc/tidewire/admin.crt", cert, "/etc/tidewire/admin.key", key).Replace(file)
	for line := range strings.Lines(file) {
		name, value, ok := strings.Cut(strings.TrimSpace(line), "=")
		if !ok || strings.HasPrefix(line, "#") {
			continue
		}
		if strings.HasSuffix(name, "_FILE") {
			value = filepath.Join(dir, filepath.Base(value))
			if err := os.WriteFile(value, []byte(name+"-0123456789abcdef0123456789abcdef"), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		t.Setenv(name, value)
	}
	var report strings.Builder
	faults, err := config.Check(&report)
	if faults || err != nil {
		t.Errorf("%v\n%s", err, &report)
	}
}

// The page's nodes expose every topic for which the examples of tokens have a permission.
func TestProductionExposesWhatTokensName(t *testing.T) {
	b, err := os.ReadFile(root + "docs/production.md")
	if err != nil {
		t.Fatal(err)
	}
	lists := regexp.MustCompile(`(?m)^(?:export )?TIDEWIRE_KAFKA_TOPICS=(\S+)$`).FindAllStringSubmatch(string(b), -1)
	program, err := os.ReadFile(root + "examples/tokens/sign_token.py")
	if err != nil {
		t.Fatal(err)
	}
	topics := regexp.MustCompile(`"/([a-z-]+)`).FindAllStringSubmatch(string(program), -1)
	if len(lists) == 0 || len(topics) == 0 {
		t.Fatalf("the page exposes %q and signs %q", lists, topics)
	}
	for _, list := range lists {
		for _, topic := range topics {
			if !slices.Contains(strings.Split(list[1], ","), topic[1]) {
				t.Errorf("%s lacks %s", list[0], topic[1])
			}
		}
	}
}

func may(allowed func(subject.Subject) bool, text string) bool {
	s, err := subject.Parse(text)
	return err == nil && allowed(s)
}
