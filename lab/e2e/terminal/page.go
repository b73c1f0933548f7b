package terminal

import (
	"os"
	"regexp"
	"strings"
	"testing"
)

var codeBlock = regexp.MustCompile("(?ms)^```\\w+\n(.*?)^```$")

// Blocks returns the blocks of code between a heading of a page, such as "## Install", and the next
// heading of the second level. There must be one.
func Blocks(t *testing.T, page, heading string) (blocks []string) {
	t.Helper()
	b, err := os.ReadFile(page)
	if err != nil {
		t.Fatal(err)
	}
	_, rest, _ := strings.Cut(string(b), "\n"+heading+"\n")
	section, _, _ := strings.Cut(rest, "\n## ")
	for _, m := range codeBlock.FindAllStringSubmatch(section, -1) {
		blocks = append(blocks, m[1])
	}
	if len(blocks) == 0 {
		t.Fatalf("%s has no code under %q", page, heading)
	}
	return blocks
}
