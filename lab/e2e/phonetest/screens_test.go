package phonetest

import (
	"os"
	"regexp"
	"strings"
	"testing"
)

// TestScreensOfTheManualAreCompiled compares the screens of docs/phones.md with the files that
// `make phones` compiles. The manual may leave out the imports.
func TestScreensOfTheManualAreCompiled(t *testing.T) {
	t.Parallel()
	read := func(path string) string {
		content, err := os.ReadFile(testdata + "/" + path)
		if err != nil {
			t.Fatal(err)
		}
		return string(content)
	}
	imports := regexp.MustCompile(`(?m)^import .*\n`)
	code := func(source string) string { return strings.TrimSpace(imports.ReplaceAllString(source, "")) }
	manual := read("../docs/phones.md")
	for _, file := range []string{"dart/screen.dart", "swift/Screen.swift"} {
		language, _, _ := strings.Cut(file, "/")
		_, block, _ := strings.Cut(manual, "```"+language+"\n")
		block, _, _ = strings.Cut(block, "```")
		if want := code(read("phones/" + file)); code(block) != want {
			t.Errorf("the screen in docs/phones.md is not testdata/phones/%s: replace it with\n%s", file, want)
		}
	}
}
