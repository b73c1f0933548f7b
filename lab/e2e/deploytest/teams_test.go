package deploytest

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// The steps of docs/teams.md add up to the settings with which TestHelpdesk runs the example.
func TestTeamsHasTheSettingsOfTheHelpdesk(t *testing.T) {
	page := settingEntries(teamsBlocks(t, "ini"))
	example := settingEntries(exactText(t, root+"examples/helpdesk/tidewire.env"))
	if len(page) == 0 || !slices.Equal(page, example) {
		t.Errorf("the page has\n%s\n\nand the example\n%s", strings.Join(page, "\n"), strings.Join(example, "\n"))
	}
}

// Each line of code on that page is one of the example.
func TestTeamsQuotesTheHelpdesk(t *testing.T) {
	for language, pattern := range map[string]string{"tsx": "app/*.ts*", "go": "*/*.go"} {
		files, err := filepath.Glob(root + "examples/helpdesk/" + pattern)
		if err != nil {
			t.Fatal(err)
		}
		source := ""
		for _, file := range files {
			source += exactText(t, file)
		}
		for line := range strings.Lines(teamsBlocks(t, language)) {
			if line = strings.TrimSpace(line); line != "…" && !strings.Contains(source, line) {
				t.Errorf("%s of the example lacks this line: %s", pattern, line)
			}
		}
	}
}

// teamsBlocks returns the page's blocks of one language, as one text.
func teamsBlocks(t *testing.T, language string) (blocks string) {
	t.Helper()
	for _, m := range regexp.MustCompile("(?ms)^```"+language+"\n(.*?)^```$").FindAllStringSubmatch(exactText(t, root+"docs/teams.md"), -1) {
		blocks += m[1]
	}
	if blocks == "" {
		t.Fatalf("the page has no block of %s", language)
	}
	return blocks
}

// settingEntries returns NAME=entry for each entry of each variable, sorted.
func settingEntries(settings string) (entries []string) {
	for _, m := range regexp.MustCompile(`(?m)^(\w+)=('[^']*'|.*)`).FindAllStringSubmatch(settings, -1) {
		for entry := range strings.SplitSeq(strings.Trim(m[2], "'"), ",") {
			entries = append(entries, m[1]+"="+strings.TrimSpace(entry))
		}
	}
	slices.Sort(entries)
	return entries
}

// exactText returns a file with its line ends.
func exactText(t *testing.T, file string) string {
	t.Helper()
	content, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	return string(content)
}
