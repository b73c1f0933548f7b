package tabletest

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"

	tidewire "github.com/tidewire/tidewire/clients/go"
)

// This file judges sorted mappings by PostgreSQL's ORDER BY, page by page, while the rows change.

const (
	rankedRows = 40
	rankedPage = 7
)

// moreRanked has, by type, values that matter only for an order. A type is ranked if it is here, or if
// filters order it.
var moreRanked = map[string][]string{
	"int":              {"9", "10", "99", "100", "-9", "-10"},
	"numeric":          {"12345678901234567890.500000000000000000001", "-12345678901234567890.5", "1.50", "-0.0", "1e40"},
	"real":             {"NaN", "Infinity", "-Infinity", "-0", "1e-40", "3e38"},
	"double precision": {"NaN", "-0", "5e-324", "-1e300", "0.10000000000000002"},
	"date":             {"1970-01-01"}, // Debezium's snapshot drops the BC of a date
	"timestamp":        {"0044-03-15 12:00 BC", "0001-12-31 23:59:59.999999 BC", "1969-12-31 23:59:59.999999", "1970-01-01", "12026-03-05"},
	"timestamptz":      {"0044-03-15 12:00 BC", "2026-03-04 23:45-01", "2026-03-05 00:00:00.000001", "12026-03-05"},
	"timetz":           {"09:00Z", "08:00-02", "08:30:00.000001Z"},
	"interval":         {"25 hours", "1 day", "-1 microsecond"},
	"boolean":          {},
	"uuid":             {},
}

// A ranking is a table with a column of each type that has an order, and the lists of its mappings.
type ranking struct {
	*table
	random *rand.Rand
	rows   []int // the n of each row
	next   int
	orders []sortOrder
}

// A sortOrder is a sorted mapping, and what PostgreSQL is asked for it.
type sortOrder struct{ name, template, about, query string }

func newRanking(r *rand.Rand) *ranking {
	id := &column{columnType: postgresTypes[0], field: "id", pool: []string{"0"}}
	k := &ranking{table: &table{name: "ranked", keys: []*column{id}}, random: r}
	for i, of := range postgresTypes {
		more, isNamed := moreRanked[of.name]
		if !isNamed && of.can&beOrdered == 0 {
			continue
		}
		c := &column{columnType: of, field: fmt.Sprint("c", i), pool: []string{"null", "null"}}
		for _, text := range slices.Concat(of.values, more) {
			c.pool = append(c.pool, of.literal(text))
		}
		for of.random != nil && len(c.pool) < rankedRows/2 {
			c.pool = append(c.pool, of.literal(of.random(r)))
		}
		k.addOrder(of.name, c.field+" asc", "n desc")
		k.addOrder(of.name, c.field+" desc", "n asc")
		if len(k.columns) > 0 { // both columns have nulls and ties
			before := k.columns[len(k.columns)-1]
			k.addOrder(before.name+", "+of.name, before.field+" desc", c.field+" asc", "n asc")
		}
		k.columns = append(k.columns, c)
	}
	return k
}

// addOrder adds an order by terms such as "due asc".
func (k *ranking) addOrder(about string, terms ...string) {
	o := sortOrder{name: fmt.Sprint("sorted-", len(k.orders)), about: about}
	for _, term := range terms {
		o.template += "${" + strings.Replace(term, " ", "[", 1) + "]}/"
	}
	o.query = fmt.Sprintf("SELECT jsonb_agg(n ORDER BY %s NULLS LAST) FROM %s;", strings.Join(terms, " NULLS LAST, "), k.name)
	k.orders = append(k.orders, o)
}

// mappings returns what to append to TIDEWIRE_SUBJECTS.
func (k *ranking) mappings(topic string) (text string) {
	for _, o := range k.orders {
		text += fmt.Sprintf(",%s+state=%s:%s${key}", o.name, topic, o.template)
	}
	return text
}

// insert adds a row. The first ones have all values of the pools.
func (k *ranking) insert(db database) string {
	n := k.next
	k.next++
	k.rows = append(k.rows, n)
	row := cells{"id": fmt.Sprint(n), "n": fmt.Sprint(n), "customer": "0"}
	for _, c := range k.columns {
		row[c.field] = c.pool[n%len(c.pool)]
		if n >= rankedRows {
			row[c.field] = k.pick(c)
		}
	}
	return db.insert(k.table, row)
}

// pick returns a value for a change. Debezium gives a time before the year 1 another moment in a change than
// in a snapshot, so equal ones would not tie.
func (k *ranking) pick(c *column) string {
	for {
		if literal := c.pool[k.random.IntN(len(c.pool))]; !strings.Contains(literal, " BC") {
			return literal
		}
	}
}

func (k *ranking) fill(db database) (statements []string) {
	for range rankedRows {
		statements = append(statements, k.insert(db))
	}
	return statements
}

// change moves rows into, out of and within the pages that are loaded, deletes one, and adds one.
func (k *ranking) change(db database) (statements []string) {
	for range rankedRows / 4 {
		set := cells{"customer": "1"}
		for _, c := range k.columns {
			if k.random.IntN(3) > 0 {
				set[c.field] = k.pick(c)
			}
		}
		statements = append(statements, db.update(k.table, k.rows[k.random.IntN(len(k.rows))], set))
	}
	gone := k.random.IntN(len(k.rows))
	statements = append(statements, db.remove(k.table, k.rows[gone]), k.insert(db))
	k.rows = slices.Delete(k.rows, gone, gone+1)
	return statements
}

// judge pages through all orders. Each page is loaded while changes are on their way.
func (k *ranking) judge(t *testing.T, db database, node string) {
	client, err := tidewire.New(tidewire.Config{Nodes: []string{node}})
	if err != nil {
		t.Fatal(err)
	}
	var readers sync.WaitGroup
	defer readers.Wait()
	defer client.Close()
	ctx, cancel := context.WithTimeout(t.Context(), 5*waitTime)
	defer cancel()
	var lists []*tidewire.Subscription
	for _, o := range k.orders {
		list, err := client.Subscribe(ctx, "/"+o.name+"/*", tidewire.SubOptions{State: true, Limit: rankedPage})
		if err != nil {
			t.Fatalf("%s: %v", o.name, err)
		}
		lists = append(lists, list)
		readers.Go(func() {
			for range list.All(ctx) { // Records has all that is needed
			}
		})
	}
	rounds := 0
	for k.await(t, db, lists); slices.ContainsFunc(lists, (*tidewire.Subscription).HasMore); k.await(t, db, lists) {
		rounds++
		db.execute(t, k.change(db))
		for _, list := range lists {
			if err := list.More(ctx); err != nil {
				t.Fatal(err)
			}
		}
	}
	if rounds < 3 {
		t.Errorf("the lists were whole after %d further pages", rounds)
	}
	t.Logf("%d orders of %d types, with changes before each of %d further pages", len(k.orders), len(k.columns), rounds)
}

// await waits until each list has the first rows of its query, or all of them if it has no further page.
func (k *ranking) await(t *testing.T, db database, lists []*tidewire.Subscription) {
	t.Helper()
	var queries []string
	for _, o := range k.orders {
		queries = append(queries, o.query)
	}
	answers := json.NewDecoder(bytes.NewReader(db.execute(t, queries)))
	wanted := make([][]json.Number, len(queries))
	for i := range wanted {
		if err := answers.Decode(&wanted[i]); err != nil {
			t.Fatalf("%s: %v", queries[i], err)
		}
	}
	differences := func() (report string) {
		for i, list := range lists {
			var got []json.Number
			for _, r := range list.Records() {
				n, _ := columnsOf(r.Value())["n"].(json.Number)
				got = append(got, n)
			}
			want := wanted[i]
			if list.HasMore() {
				want = want[:min(len(got), len(want))]
			}
			if !slices.Equal(got, want) {
				report += fmt.Sprintf("%s (%s)\n got %v\nwant %v\n", k.orders[i].template, k.orders[i].about, got, want)
			}
		}
		return report
	}
	defer func() { // also if the wait ends the test
		if t.Failed() {
			t.Log(differences())
		}
	}()
	eventually(t, "the lists are in PostgreSQL's order", func() bool { return differences() == "" })
}
