package deploytest

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// reference matches a test's name as pages write it.
var reference = regexp.MustCompile("`\\./([a-z0-9/]+) ((?:Test|Fuzz|Benchmark)[A-Za-z0-9_]+)`")

const (
	listOfTests   = "lab/e2e/tests.md"
	listOfThreats = "lab/e2e/threats.md"
)

// All tests that the lists name exist, and each section of tests.md names some. Its first section
// names at least one for each guarantee of docs/guarantees.md.
func TestGuaranteesNameRealTests(t *testing.T) {
	namesRealTests(t, listOfThreats, text(t, root+listOfThreats))
	sections := strings.Split(text(t, root+listOfTests), "\n## ")[1:]
	for _, section := range sections {
		title, _, _ := strings.Cut(section, "\n")
		namesRealTests(t, listOfTests+": "+title, section)
	}
	said, err := os.ReadFile(root + "docs/guarantees.md")
	if err != nil {
		t.Fatal(err)
	}
	shown := map[string]bool{}
	for _, m := range regexp.MustCompile("(?m)^\\| ([^|]+) \\| .*`\\./").FindAllStringSubmatch(sections[0], -1) {
		shown[m[1]] = true
	}
	for _, m := range regexp.MustCompile(`(?m)^(?:## (I\d+)|- \*\*([^*]+)):`).FindAllStringSubmatch(string(said), -1) {
		name := m[1] + m[2]
		if !shown[name] {
			t.Errorf("%s names no test of %q", listOfTests, name)
		}
		delete(shown, name)
	}
	for name := range shown {
		t.Errorf("%s has tests of %q, which docs/guarantees.md does not guarantee", listOfTests, name)
	}
}

func namesRealTests(t *testing.T, file, page string) {
	t.Helper()
	references := reference.FindAllStringSubmatch(page, -1)
	if len(references) == 0 {
		t.Errorf("%s names no test", file)
	}
	for _, m := range references {
		if !testExists(t, m[1], m[2]) {
			t.Errorf("%s names `./%s %s`, which does not exist", file, m[1], m[2])
		}
	}
	// The loop above only finds names in this form.
	for _, word := range regexp.MustCompile(`\b(?:Test|Fuzz|Benchmark)[A-Z]\w+`).FindAllString(reference.ReplaceAllString(page, ""), -1) {
		t.Errorf("%s: %s is not written as `./folder %s`", file, word, word)
	}
}

var testSources = map[string]string{} // folder -> its tests' text

// testExists reports whether a folder has a test of this name. folder is relative to the
// repository.
func testExists(t *testing.T, folder, name string) bool {
	t.Helper()
	folder = strings.TrimPrefix(folder, "./")
	text, ok := testSources[folder]
	if !ok {
		files, err := filepath.Glob(filepath.Join(root, folder, "*_test.go"))
		if err != nil {
			t.Fatal(err)
		}
		for _, f := range files {
			src, err := os.ReadFile(f)
			if err != nil {
				t.Fatal(err)
			}
			text += string(src)
		}
		testSources[folder] = text
	}
	return strings.Contains(text, "\nfunc "+name+"(")
}
