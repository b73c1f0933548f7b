package tabletest

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
)

// This file makes tables from a seed, and changes them. It knows no database's language.

// A columnType is a type of one database. In its expressions, @ stands for the column.
type columnType struct {
	name    string
	literal func(text string) string  // writes a value in the database's language
	values  []string                  // the extremes, which all differ
	random  func(r *rand.Rand) string // more values; may be nil
	// shown lets the database write a value in the form of docs/formats.md. Empty: its own JSON is that.
	shown string
	can   abilities
	// operands are what filters compare with. Nil: the values.
	operands []string
	// inner is set if mappings and filters name something inside the column.
	inner *inner
}

type abilities uint8

const (
	beKey abilities = 1 << iota
	beMapped
	beEqual
	beOrdered
	beText     = beKey | beMapped | beEqual
	beAnything = beText | beOrdered
)

// inner is a field or the elements of a column.
type inner struct {
	path   string // follows the column's name
	shown  string // an expression for the field, or for an array of the elements
	equals string // a condition, with ? for the text of an operand
}

type column struct {
	*columnType
	field string
	pool  []string // literals, one for each row
}

func (c *column) in(expression string) string { return strings.ReplaceAll(expression, "@", c.field) }

// A table has the columns n, which numbers its rows, and customer, besides these.
type table struct {
	name          string
	keys, columns []*column
}

func (tb *table) all() []*column { return slices.Concat(tb.keys, tb.columns) }

const rowsPerTable = 14

// cells are literals or expressions by the names of their columns.
type cells = map[string]string

// A database is a running server, with the statements of its language.
type database interface {
	// prepare creates the tables, and runs the statements of the recipe.
	prepare(t *testing.T, tables []*table, recipe recipe)
	// address returns the connector's settings that say where the server and the tables are.
	address(tables []*table) map[string]string
	// execute runs statements, and returns a line with a JSON array for each query.
	execute(t *testing.T, statements []string) []byte

	insert(tb *table, row cells) string
	update(tb *table, n int, set cells) string
	remove(tb *table, n int) string
	// rekey gives a row the key in its cells.
	rekey(tb *table, n int, row cells) []string
	// query selects n, customer and the expressions. where may be empty.
	query(tb *table, expressions cells, where string) string
	// shown is the expression for a column's own JSON.
	shown(c *column) string
	// compare makes a condition of = > or <=, or of ! for a missing value.
	compare(c *column, sign, literal string) string
	// not is true for all other rows than a condition, also those with nulls.
	not(condition string) string
}

// newColumn fills a pool with all extremes, then with other values. Those of a key differ.
func newColumn(r *rand.Rand, of *columnType, field string, key bool) *column {
	c := &column{columnType: of, field: field}
	if !key {
		c.pool = append(c.pool, "null")
	}
	for i := 0; len(c.pool) < rowsPerTable; i++ {
		text := of.values[i%len(of.values)]
		if i >= len(of.values) && of.random != nil {
			text = of.random(r)
		}
		literal := of.literal(text)
		unfit := text == "" || len(text) > 200 || of.random != nil && slices.Contains(c.pool, literal)
		if !key || !unfit {
			c.pool = append(c.pool, literal)
		}
	}
	r.Shuffle(len(c.pool), func(i, j int) { c.pool[i], c.pool[j] = c.pool[j], c.pool[i] })
	return c
}

// generate makes a table for each type that can be a key, and deals all types to them as columns. Some keys
// get a second column of the first type, which must have many values, unless key is MongoDB's _id.
func generate(r *rand.Rand, types []*columnType, key string) (tables []*table) {
	for _, of := range types {
		if of.can&beKey == 0 {
			continue
		}
		tb := &table{name: fmt.Sprint("t", len(tables)), keys: []*column{newColumn(r, of, key, true)}}
		if key != "_id" && (of.random == nil || r.IntN(3) == 0) {
			tb.keys = append(tb.keys, newColumn(r, types[0], "second_id", true))
		}
		tables = append(tables, tb)
	}
	for i, which := range r.Perm(len(types)) {
		tb := tables[i%len(tables)]
		tb.columns = append(tb.columns, newColumn(r, types[which], fmt.Sprint("c", which), false))
	}
	return tables
}

// cellsOf returns the literals at one place of the pools.
func cellsOf(columns []*column, place int) cells {
	row := cells{}
	for _, c := range columns {
		row[c.field] = c.pool[place%rowsPerTable]
	}
	return row
}

func (tb *table) row(n, place int) cells {
	row := cellsOf(tb.all(), place)
	row["n"] = fmt.Sprint(n)
	row["customer"] = fmt.Sprint(n % 3)
	return row
}

// A change is statements for all tables.
type change struct {
	what       string
	statements []string
}

// history returns the changes. Each value is in the snapshot and in an update, because Debezium reads
// these in different ways.
func history(r *rand.Rand, db database, tables []*table) []change {
	var inserts, updates, moves, keys []string
	for _, tb := range tables {
		shift := 1 + r.IntN(rowsPerTable-1)
		order := r.Perm(rowsPerTable)
		for i, n := range order {
			inserts = append(inserts, db.insert(tb, tb.row(n, n)))
			updates = append(updates, db.update(tb, n, cellsOf(tb.columns, n+shift)))
			moves = append(moves, db.update(tb, n, cells{"customer": fmt.Sprint((n + 1) % 3)})) // long values are left alone
			if i < 4 {
				moves = append(moves, db.remove(tb, n))
			}
		}
		keys = append(keys, db.insert(tb, tb.row(order[0], order[0])))
		keys = append(keys, db.rekey(tb, order[4], tb.row(order[4], order[1]))...)
	}
	return []change{{"the snapshot", inserts}, {"updates", updates}, {"moves and deletions", moves}, {"inserts and changed keys", keys}}
}
