package attack

import (
	"os"
	"regexp"
	"strings"
	"testing"
)

// The threat model names every attack that exists, and no others.
func TestThreatModelNamesAttacks(t *testing.T) {
	const page = "lab/e2e/threats.md"
	b, err := os.ReadFile("../../../" + page)
	if err != nil {
		t.Fatal(err)
	}
	named := map[string]bool{}
	for _, m := range regexp.MustCompile("`make abuse`: ([a-z, -]+)").FindAllStringSubmatch(string(b), -1) {
		for name := range strings.SplitSeq(m[1], ", ") {
			named[strings.TrimSpace(name)] = true
		}
	}
	for _, a := range All() {
		if !named[a.Name] {
			t.Errorf("%s does not say what stands against %q", page, a.Name)
		}
		delete(named, a.Name)
	}
	if len(named) > 0 {
		t.Errorf("%s names attacks that do not exist: %v", page, named)
	}
}

// Each attack has all its fields, so that it can run and be judged.
func TestAttacksAreComplete(t *testing.T) {
	for _, a := range All() {
		if a.Figure == "" || len(a.Meets) == 0 || a.Processes < 1 || a.run == nil {
			t.Errorf("%+v", a)
		}
	}
}
