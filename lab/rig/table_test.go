package rig

import (
	"strings"
	"testing"
)

// No text in a cell can break its row.
func TestTable(t *testing.T) {
	for numbers, want := range map[bool]string{
		false: "| name | n |\n| --- | --- |\n| a/b c | |\n| d | 7 |\n",
		true:  "| name | n |\n| --- | ---: |\n| a/b c | |\n| d | 7 |\n",
	} {
		table := Table{Rows: [][]string{{"name", "n"}}, Numbers: numbers}
		table.Row("a|b\nc", "")
		table.Row("d", 7)
		var markdown strings.Builder
		table.WriteMarkdown(&markdown)
		if markdown.String() != want {
			t.Errorf("numbers %v:\n%s", numbers, &markdown)
		}
	}
	columns := Table{Rows: [][]string{{"long name", "n"}, {"x", "7"}}}
	var text strings.Builder
	if err := columns.WriteText(&text); err != nil || text.String() != "long name  n\nx          7\n" {
		t.Errorf("%v:\n%s", err, &text)
	}
}
