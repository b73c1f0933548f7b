package deploytest

import (
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/server/config"
)

var checkOrSettings = regexp.MustCompile("(?ms)^```ini\n(.*?)^```$|^<!-- check -->\n```text\n(.*?)^```$")

// A block of text below the line `<!-- check -->` shows what `tidewire check` prints for the last ```ini block above
// it. In such a block, … stands for the rest of a line.
func TestCheckExamples(t *testing.T) {
	total := 0
	for _, file := range pages(t) {
		page, settings, count := exactText(t, file), "", 0
		for _, m := range checkOrSettings.FindAllStringSubmatch(page, -1) {
			if m[2] == "" {
				settings = m[1]
				continue
			}
			count++
			t.Run(strings.TrimPrefix(file, root), func(t *testing.T) {
				want := regexp.MustCompile(strings.ReplaceAll(regexp.QuoteMeta(m[2]), "…", ".*"))
				if got := checkOutput(t, settings); !want.MatchString(got) {
					t.Errorf("the check prints\n%s\nbut the page shows\n%s", got, m[2])
				}
			})
		}
		if marks := strings.Count(page, "\n<!-- check -->\n"); marks != count {
			t.Errorf("%s marks %d outputs of the check, but only %d are blocks of text", file, marks, count)
		}
		total += count
	}
	if total == 0 {
		t.Error("no page shows the output of the check")
	}
}

// checkOutput returns the report or the error of the check for these settings. The check connects to nothing.
func checkOutput(t *testing.T, settings string) string {
	t.Helper()
	for _, variable := range os.Environ() {
		if name, _, _ := strings.Cut(variable, "="); strings.HasPrefix(name, "TIDEWIRE_") {
			t.Setenv(name, "") // This restores the variable at the end of the test.
			if err := os.Unsetenv(name); err != nil {
				t.Fatal(err)
			}
		}
	}
	for line := range strings.Lines(settings) {
		name, value, _ := strings.Cut(strings.TrimSpace(line), "=")
		t.Setenv(name, value)
	}
	var report strings.Builder
	if _, err := config.Check(&report); err != nil {
		fmt.Fprintln(&report, err)
	}
	return report.String()
}
