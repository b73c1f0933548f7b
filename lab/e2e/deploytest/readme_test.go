package deploytest

import (
	"flag"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/server/config"
)

var update = flag.Bool("update", false, "write the tables of docs/configuration.md, and the list of variables in docker-compose.yml")

// The tables of docs/configuration.md list the variables of `tidewire -h`. After you change a
// variable, run:
//
//	go test ./lab/e2e/deploytest -update
func TestConfigurationTables(t *testing.T) {
	const page, begin, end = root + "docs/configuration.md", "<!-- config -->\n", "<!-- /config -->\n"
	b, err := os.ReadFile(page)
	if err != nil {
		t.Fatal(err)
	}
	text := string(b)
	before, rest, ok := strings.Cut(text, begin)
	_, after, ok2 := strings.Cut(rest, end)
	if !ok || !ok2 {
		t.Fatal("the page has no <!-- config --> … <!-- /config -->")
	}
	var tables strings.Builder
	group := ""
	variables := config.Variables()
	exists := func(name string) bool {
		return slices.ContainsFunc(variables, func(v config.Variable) bool { return v.Name == name })
	}
	for _, v := range variables {
		// The page says once what holds for all files, so a secret and its file share a row.
		if secret, ok := strings.CutSuffix(v.Name, "_FILE"); ok && exists(secret) {
			continue
		}
		name := "`" + v.Name + "`"
		if exists(v.Name + "_FILE") {
			name += ", `_FILE`"
		}
		meaning := strings.TrimSuffix(v.Meaning, "; reloaded when it changes")
		if v.Group != group {
			group = v.Group
			fmt.Fprintf(&tables, "\n## %s\n\n| variable | default | meaning |\n| --- | --- | --- |\n", group)
		}
		fmt.Fprintf(&tables, "| %s | %s | %s |\n", name, v.Default, strings.ReplaceAll(meaning, "|", "\\|"))
	}
	want := before + begin + tables.String() + end + after
	if want == text {
		return
	}
	if !*update {
		t.Fatal("the page's variables are not those of tidewire -h: run go test ./lab/e2e/deploytest -update")
	}
	if err := os.WriteFile(page, []byte(want), 0o644); err != nil {
		t.Fatal(err)
	}
}
