package deploytest

import (
	"go/scanner"
	"go/token"
	"io/fs"
	"os"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// Each message that docs/troubleshooting.md quotes in the first column of a table is part of a
// string in the product's source. In a quote, … stands for a verb of fmt.
func TestTroubleshootingQuotesTheSource(t *testing.T) {
	b, err := os.ReadFile(root + "docs/troubleshooting.md")
	if err != nil {
		t.Fatal(err)
	}
	literals, span, quotes := productStrings(t), regexp.MustCompile("`([^`]+)`"), 0
	for _, cell := range regexp.MustCompile(`(?m)^\|[^|]*\|`).FindAllString(string(b), -1) {
		for _, quote := range span.FindAllStringSubmatch(cell, -1) {
			quotes++
			message := regexp.MustCompile(strings.ReplaceAll(regexp.QuoteMeta(quote[1]), "…", "%[a-z]"))
			if !slices.ContainsFunc(literals, message.MatchString) {
				t.Errorf("no program prints %q", quote[1])
			}
		}
	}
	if quotes == 0 {
		t.Error("the page quotes no message")
	}
}

// productStrings returns the string literals of all Go files but those of tests and their tools.
func productStrings(t *testing.T) (literals []string) {
	t.Helper()
	err := fs.WalkDir(os.DirFS(root), ".", func(file string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if d.IsDir() && (slices.Contains([]string{".git", "bin", "node_modules", "testdata", "e2e", "bench", "faults", "licences", "rig", "verify"}, d.Name()) || strings.HasSuffix(file, "test")) {
			return fs.SkipDir
		}
		if path.Ext(file) != ".go" || strings.HasSuffix(file, "_test.go") {
			return nil
		}
		source, err := os.ReadFile(root + file)
		if err != nil {
			return err
		}
		var s scanner.Scanner
		s.Init(token.NewFileSet().AddFile(file, -1, len(source)), source, nil, 0)
		for _, kind, text := s.Scan(); kind != token.EOF; _, kind, text = s.Scan() {
			if value, err := strconv.Unquote(text); kind == token.STRING && err == nil {
				literals = append(literals, value)
			}
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return literals
}
