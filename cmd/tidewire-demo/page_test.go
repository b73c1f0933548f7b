package main

import (
	"io/fs"
	"os"
	"regexp"
	"strings"
	"testing"
)

// The page shows records, which anybody who may write to the topic has chosen. So its scripts
// insert them as text, never as markup. The page also works without the Internet: it loads nothing
// from other hosts, and only has links to them.
func TestPageTakesNoMarkupAndNothingFromOutside(t *testing.T) {
	markup := regexp.MustCompile(`innerHTML|outerHTML|insertAdjacentHTML|document\.write|\beval\b|new Function|srcdoc`)
	outside := regexp.MustCompile(`(?:https?:)?//[a-z0-9.-]+\.[a-z]{2,}`)
	link := regexp.MustCompile(`<a href="[^"]*"`)
	err := fs.WalkDir(page, ".", func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		b, err := fs.ReadFile(page, path)
		if err != nil {
			return err
		}
		text := strings.ReplaceAll(string(b), "http://www.w3.org/2000/svg", "") // a name, not an address
		text = link.ReplaceAllString(text, "<a")
		if m := markup.FindString(text); m != "" {
			t.Errorf("%s uses %s", path, m)
		}
		if m := outside.FindString(text); m != "" {
			t.Errorf("%s refers to %s", path, m)
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}

// The demo and the console are served by different programs, so each has its own copy of the colours and the logo.
func TestPageLooksLikeTheConsole(t *testing.T) {
	shared := regexp.MustCompile(`(?s):root \{.*?\n  \}\n\}|<svg.*`)
	for _, name := range []string{"page/style.css", "page/icon.svg"} {
		own, err := fs.ReadFile(page, name)
		if err != nil {
			t.Fatal(err)
		}
		console, err := os.ReadFile("../../server/console/" + name)
		if err != nil {
			t.Fatal(err)
		}
		got, want := string(shared.Find(own)), string(shared.Find(console))
		if got != want || want == "" {
			t.Errorf("%s has\n%s\nand the console's\n%s", name, got, want)
		}
	}
}
