package deploytest

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// No test runs the commands within sentences, nor those marked as not run. These checks see to it
// that what they name exists.

// A snippet is code within a sentence of the manual, or a line of a block of commands.
type snippet struct{ page, text string }

func snippets(t *testing.T) (all []snippet) {
	t.Helper()
	inManual := func(page string) bool {
		return page == "README.md" || page == "TESTING.md" || page == "clients/README.md" || strings.HasPrefix(page, "docs/")
	}
	span := regexp.MustCompile("`([^`]+)`")
	for _, file := range pages(t) {
		if page := strings.TrimPrefix(filepath.ToSlash(file), root); inManual(page) {
			for _, m := range span.FindAllStringSubmatch(text(t, file), -1) {
				all = append(all, snippet{page, m[1]})
			}
		}
	}
	for _, b := range commandBlocks(t) {
		if inManual(b.page) {
			for line := range strings.Lines(b.text) {
				all = append(all, snippet{b.page, strings.TrimSpace(line)})
			}
		}
	}
	return all
}

// eachMatch calls check with each match of pattern in the manual's snippets. There must be one.
func eachMatch(t *testing.T, pattern string, check func(page string, match []string)) {
	t.Helper()
	re, found := regexp.MustCompile(pattern), false
	for _, s := range snippets(t) {
		for _, m := range re.FindAllStringSubmatch(s.text, -1) {
			found = true
			check(s.page, m)
		}
	}
	if !found {
		t.Errorf("nothing in the manual matches %s", pattern)
	}
}

// The targets of make and the variables that the manual names exist.
func TestManualNamesWhatExists(t *testing.T) {
	read := func(file string) string {
		b, err := os.ReadFile(root + file)
		if err != nil {
			t.Fatal(err)
		}
		return string(b)
	}
	makefile := read("Makefile")
	eachMatch(t, `\bmake ([a-z][a-z0-9-]*)`, func(page string, m []string) {
		if !strings.Contains(makefile, "\n"+m[1]+":") {
			t.Errorf("%s names %q, which the Makefile lacks", page, m[0])
		}
	})

	const variable = `\bTIDE(?:WIRE|CTL)_[A-Z0-9_]*[A-Z0-9]\b`
	known := regexp.MustCompile(variable).FindAllString(strings.Join(productStrings(t), " ")+read("docker-compose.yml"), -1)
	eachMatch(t, variable, func(page string, m []string) {
		name := m[0]
		if !slices.Contains(known, name) && !slices.Contains(known, strings.TrimSuffix(name, "_FILE")) && !strings.HasPrefix(name, "TIDEWIRE_TEST_") {
			t.Errorf("%s names %s, which no program reads", page, name)
		}
	})
}

// checkTidectlFlags fails if the manual shows tidectl with a command or a flag that it lacks.
func checkTidectlFlags(t *testing.T, tidectl string) {
	flag := regexp.MustCompile(` --?([a-z][a-z-]*)`)
	eachMatch(t, `\btidectl ([a-z]+)([^|;&)]*)`, func(page string, m []string) {
		help, err := exec.CommandContext(t.Context(), tidectl, m[1], "-h").CombinedOutput()
		if err != nil {
			t.Errorf("%s names %q: %v\n%s", page, m[0], err, help)
			return
		}
		for _, f := range flag.FindAllStringSubmatch(m[2], -1) {
			if !regexp.MustCompile(`(?m)^  -` + f[1] + `\s`).Match(help) {
				t.Errorf("%s names %q, but that command has no flag -%s", page, m[0], f[1])
			}
		}
	})
}
