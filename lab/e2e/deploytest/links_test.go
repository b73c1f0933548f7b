package deploytest

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"unicode"
)

var (
	link    = regexp.MustCompile(`\]\(([^()\s]+)\)`)
	heading = regexp.MustCompile(`(?m)^#+ +(.+)$`)
	htmlID  = regexp.MustCompile(`<a id="([^"]+)"></a>`)
	fence   = regexp.MustCompile("(?ms)^ *```.*?^ *```$")
)

// pages returns the paths of the manual, and of the pages that lie beside code.
func pages(t *testing.T) (paths []string) {
	t.Helper()
	for _, pattern := range []string{"*.md", "docs/*.md", "docs/*/*.md", "clients/*.md", "clients/*/*.md", "examples/*/*.md", "lab/e2e/*.md", "lab/e2e/*/*.md"} {
		found, err := filepath.Glob(root + pattern)
		if err != nil {
			t.Fatal(err)
		}
		paths = append(paths, found...)
	}
	if len(paths) < 10 {
		t.Fatalf("found %d pages only: %v", len(paths), paths)
	}
	return paths
}

// Every link between pages of the repository leads to a file that exists and, after a #, to a
// heading of it.
func TestLinksLeadSomewhere(t *testing.T) {
	for _, page := range pages(t) {
		for _, m := range link.FindAllStringSubmatch(text(t, page), -1) {
			if strings.Contains(m[1], "://") || strings.HasPrefix(m[1], "mailto:") {
				continue
			}
			file, anchor, _ := strings.Cut(m[1], "#")
			target := page
			if file != "" {
				target = filepath.Join(filepath.Dir(page), file)
			}
			if _, err := os.Stat(target); err != nil {
				t.Errorf("%s links to %s: %v", page, m[1], err)
				continue
			}
			if anchor != "" && !anchors(text(t, target))[anchor] {
				t.Errorf("%s links to %s, which has no such heading", page, m[1])
			}
		}
	}
}

// citation matches a page that source code names, with a heading in one of three forms: docs/rules.md#bans,
// `docs/rules.md, "Bans"`, or `see Bans in docs/rules.md`.
var citation = regexp.MustCompile(`(?:see ([A-Z][\w ]*) in |"([^"\n]+)" (?:in|of) )?` +
	`\b((?:docs|clients)/[\w/-]+\.md)(?:#([\w-]+)|, "([A-Z][^"\n]*)"\))?`)

// Every page that an error message, a comment, a deployment file or the console names exists, and has the heading
// that is named with it.
func TestCitedPagesExist(t *testing.T) {
	grep := exec.CommandContext(t.Context(), "git", "grep", "-IlE", `(docs|clients)/[A-Za-z/-]+\.md`, "--", ":!*.md")
	grep.Dir = root
	files, err := grep.Output()
	if _, noClone := os.Stat(root + ".git"); noClone != nil {
		t.Skip("NOT RUN: the source is not in a clone")
	}
	if err != nil {
		t.Fatal(err)
	}
	for file := range strings.Lines(string(files)) {
		file = strings.TrimSpace(file)
		for _, m := range citation.FindAllStringSubmatch(exactText(t, root+file), -1) {
			page, title := m[3], m[1]+m[2]+m[4]+m[5]
			if _, err := os.Stat(root + page); err != nil {
				t.Errorf("%s names %s: %v", file, page, err)
				continue
			}
			for anchor := range anchors("# " + title) {
				if !anchors(text(t, root+page))[anchor] {
					t.Errorf("%s names %q in %s, which has no such heading", file, title, page)
				}
			}
		}
	}
}

// text returns a page without its blocks of code, in which neither # nor []() mean anything.
func text(t *testing.T, page string) string {
	t.Helper()
	b, err := os.ReadFile(page)
	if err != nil {
		t.Fatal(err)
	}
	return fence.ReplaceAllString(string(b), "")
}

// anchors returns the anchors that GitHub makes of a page's headings: of lower-case letters,
// digits, - and _, with - for a space. It adds those that the page declares in HTML.
func anchors(page string) map[string]bool {
	out := map[string]bool{}
	for _, m := range htmlID.FindAllStringSubmatch(page, -1) {
		out[m[1]] = true
	}
	for _, m := range heading.FindAllStringSubmatch(page, -1) {
		out[strings.Map(func(r rune) rune {
			switch {
			case r == ' ':
				return '-'
			case r == '-' || r == '_' || unicode.IsLetter(r) || unicode.IsDigit(r):
				return unicode.ToLower(r)
			}
			return -1
		}, m[1])] = true
	}
	return out
}
