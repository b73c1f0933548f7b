package deploytest

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// The parsers of the standard library know no days, so a program that used one would refuse 7d.
func TestOneParserReadsAllDurations(t *testing.T) {
	cmd := exec.CommandContext(t.Context(), "git", "grep", "-lE", "--untracked", `Duration(Var)?\(|FlagSet`, "--", "*.go", ":!*_test.go", ":!internal/timetext")
	cmd.Dir = root
	out, err := cmd.Output()
	if err != nil {
		t.Fatal(err)
	}
	// Both maps have the directories of packages as keys.
	definesFlag, hasOurFlagSet := map[string]bool{}, map[string]bool{}
	for path := range strings.FieldsSeq(string(out)) {
		file, err := parser.ParseFile(token.NewFileSet(), filepath.Join(root, path), nil, parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		for node := range ast.Preorder(file) {
			switch node := node.(type) {
			case *ast.SelectorExpr:
				switch name := types.ExprString(node); name {
				case "time.ParseDuration", "flag.Duration", "flag.DurationVar":
					t.Errorf("%s uses %s: use internal/timetext", path, name)
				case "timetext.FlagSet":
					hasOurFlagSet[filepath.Dir(path)] = true
				}
			case *ast.CallExpr:
				name := types.ExprString(node.Fun)
				if strings.HasSuffix(name, ".DurationVar") || strings.HasSuffix(name, ".Duration") && len(node.Args) == 3 {
					definesFlag[filepath.Dir(path)] = true
				}
			}
		}
	}
	for dir := range definesFlag {
		if !hasOurFlagSet[dir] {
			t.Errorf("%s has a flag with a duration, and no timetext.FlagSet", dir)
		}
	}
	if !definesFlag["cmd/tidectl"] {
		t.Error("the search has not found the flags of tidectl")
	}
}
