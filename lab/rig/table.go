package rig

import (
	"fmt"
	"io"
	"strings"
	"text/tabwriter"
)

// A Table is a table of a report. Its first row is the heading. Numbers means that all columns
// except the first are numbers.
type Table struct {
	Rows    [][]string
	Numbers bool
}

// Row adds a row.
func (t *Table) Row(cells ...any) {
	row := make([]string, len(cells))
	for i, c := range cells {
		row[i] = fmt.Sprint(c)
	}
	t.Rows = append(t.Rows, row)
}

// WriteText writes the table for a terminal.
func (t *Table) WriteText(w io.Writer) error {
	var flags uint
	end := "\n"
	if t.Numbers {
		flags, end = tabwriter.AlignRight, "\t\n"
	}
	tw := tabwriter.NewWriter(w, 0, 0, 2, ' ', flags)
	for _, row := range t.Rows {
		fmt.Fprint(tw, strings.Join(row, "\t")+end)
	}
	return tw.Flush()
}

// WriteMarkdown writes the table in Markdown.
func (t *Table) WriteMarkdown(w io.Writer) {
	for i, row := range t.Rows {
		fmt.Fprint(w, "|")
		for _, cell := range row {
			if cell != "" {
				cell = " " + strings.NewReplacer("|", "/", "\n", " ").Replace(cell)
			}
			fmt.Fprint(w, cell, " |")
		}
		fmt.Fprintln(w)
		if i == 0 {
			rule := " --- |"
			if t.Numbers {
				rule = " ---: |"
			}
			fmt.Fprintf(w, "| --- |%s\n", strings.Repeat(rule, len(row)-1))
		}
	}
}
