package tabletest

import (
	"bytes"
	"cmp"
	"fmt"
	"maps"
	"os/exec"
	"slices"
	"strings"
	"testing"
)

// sql has the statements that PostgreSQL and MySQL share.
type sql struct {
	asJSON string // makes one array of all rows, with %s for the names and values of a row
}

// joinCells puts each name and value into a format, with commas between them.
func joinCells(row cells, format string) string {
	var all []string
	for _, name := range slices.Sorted(maps.Keys(row)) {
		all = append(all, fmt.Sprintf(format, name, row[name]))
	}
	return strings.Join(all, ", ")
}

func (sql) create(tb *table) string {
	types := cells{"n": "int", "customer": "int"}
	for _, c := range tb.all() {
		types[c.field] = c.name
	}
	return fmt.Sprintf("CREATE TABLE %s (%s, PRIMARY KEY (%s))", tb.name, joinCells(types, "%s %s"), joinCells(cellsOf(tb.keys, 0), "%[1]s"))
}

func (sql) insert(tb *table, row cells) string {
	return fmt.Sprintf("INSERT INTO %s (%s) VALUES (%s);", tb.name, joinCells(row, "%[1]s"), joinCells(row, "%[2]s"))
}

func (sql) update(tb *table, n int, set cells) string {
	return fmt.Sprintf("UPDATE %s SET %s WHERE n = %d;", tb.name, joinCells(set, "%s = %s"), n)
}

func (sql) remove(tb *table, n int) string {
	return fmt.Sprintf("DELETE FROM %s WHERE n = %d;", tb.name, n)
}

func (s sql) rekey(tb *table, n int, row cells) []string { return []string{s.update(tb, n, row)} }

func (s sql) query(tb *table, expressions cells, where string) string {
	all := cells{"n": "n", "customer": "customer"}
	maps.Copy(all, expressions)
	return fmt.Sprintf("SELECT coalesce("+s.asJSON+", '[]') FROM %s WHERE %s;", joinCells(all, "'%s', %s"), tb.name, cmp.Or(where, "true"))
}

func (sql) shown(c *column) string { return c.field }

func (sql) compare(c *column, sign, literal string) string {
	if sign == "!" {
		return c.field + " IS NULL"
	}
	return c.field + " " + sign + " " + literal
}

func (sql) not(condition string) string { return "(" + condition + ") IS NOT TRUE" }

// feed gives lines to a database's client, and returns what it prints.
func feed(t *testing.T, client *exec.Cmd, lines []string) []byte {
	t.Helper()
	var problems bytes.Buffer
	client.Stdin = strings.NewReader(strings.Join(lines, "\n"))
	client.Stderr = &problems
	out, err := client.Output()
	if err != nil {
		t.Fatalf("%s: %v: %s", client.Path, err, &problems)
	}
	return out
}
