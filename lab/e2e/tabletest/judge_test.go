package tabletest

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"math/big"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"testing"
)

// This file asks a database and a node the same questions, and compares their answers.

// A question is a list, and the query that must give the same rows.
type question struct {
	topic, filter string
	about         string // the types
	table         *table
	field         string // that the topic's mapping puts before the key; the query selects it as part
	query         string
}

// A verdict is all that a database has answered at one time.
type verdict struct {
	Rows  map[string]json.RawMessage // by table and n
	Lists []expectedList
}

type expectedList struct {
	Topic, Filter, About string
	Rows                 map[string]string // the names in verdict.Rows, by the subjects' keys
}

// questionsFor returns those about a table. The first is for all of it.
func questionsFor(db database, tb *table, topic string) []question {
	shown := cells{}
	for _, c := range tb.all() {
		shown[c.field] = cmp.Or(c.in(c.shown), db.shown(c))
	}
	key := "the key is " + tb.keys[0].name
	all := []question{
		{topic: topic, about: key, table: tb, query: db.query(tb, shown, "")},
		{topic: "my-" + tb.name, about: key, table: tb, query: db.query(tb, cells{"part": db.shown(&column{field: "customer"})}, "")},
	}
	for _, c := range tb.columns {
		field, part := c.field, shown[c.field]
		if c.inner != nil {
			field, part = c.field+c.inner.path, c.in(c.inner.shown)
		}
		if c.can&beMapped != 0 {
			all = append(all, question{topic: "by-" + c.field, about: c.name, table: tb, field: field, query: db.query(tb, cells{"part": part}, "")})
		}
		conditions := conditionsOn(db, c, field)
		for _, filter := range slices.Sorted(maps.Keys(conditions)) {
			all = append(all, question{topic: topic, filter: filter, about: c.name, table: tb, query: db.query(tb, nil, conditions[filter])})
		}
	}
	return all
}

// conditionsOn returns filters, each with its condition in the database's language.
func conditionsOn(db database, c *column, field string) map[string]string {
	conditions := map[string]string{}
	if c.inner == nil && c.can != 0 {
		conditions["!"+field] = db.compare(c, "!", "")
	}
	operands := c.operands
	if operands == nil {
		operands = c.values
	}
	for _, text := range operands {
		if len(text) > 200 {
			continue
		}
		if c.can&beEqual != 0 {
			equals := db.compare(c, "=", c.literal(text))
			if c.inner != nil {
				equals = strings.ReplaceAll(c.in(c.inner.equals), "?", text)
			}
			conditions[field+"="+quotedJSON(text)] = equals
			conditions[field+"!="+quotedJSON(text)] = db.not(equals)
		}
		if c.can&beOrdered != 0 {
			conditions[field+">"+quotedJSON(text)] = db.compare(c, ">", c.literal(text))
			conditions[field+"<="+quotedJSON(text)] = db.compare(c, "<=", c.literal(text))
		}
	}
	return conditions
}

// ask lets the database answer.
func ask(t *testing.T, db database, questions []question) verdict {
	t.Helper()
	var queries []string
	for _, q := range questions {
		queries = append(queries, q.query)
	}
	answers := json.NewDecoder(bytes.NewReader(db.execute(t, queries)))
	v := verdict{Rows: map[string]json.RawMessage{}}
	for _, q := range questions {
		var found []json.RawMessage
		if err := answers.Decode(&found); err != nil {
			t.Fatalf("%s: %v", q.query, err)
		}
		list := expectedList{Topic: q.topic, Filter: q.filter, About: q.about, Rows: map[string]string{}}
		for _, row := range found {
			columns := columnsOf(row)
			name := fmt.Sprint(q.table.name, " ", columns["n"])
			if v.Rows[name] == nil {
				v.Rows[name] = row
			}
			for _, prefix := range prefixes(columns) {
				list.Rows[prefix+q.table.keyOf(columnsOf(v.Rows[name]))] = name
			}
		}
		v.Lists = append(v.Lists, list)
	}
	return v
}

// keyOf joins the columns of a key as docs/reference/schemas.md says.
func (tb *table) keyOf(row map[string]any) string {
	first := fmt.Sprint(row[tb.keys[0].field])
	if len(tb.keys) == 1 {
		return first
	}
	return fmt.Sprint(strings.NewReplacer("~", "~0", "/", "~1").Replace(first), "/", row[tb.keys[1].field])
}

// prefixes returns what precedes a row's key in its subjects. docs/reference/subjects.md says which values give none.
func prefixes(row map[string]any) (all []string) {
	part, mapped := row["part"]
	if !mapped {
		return []string{""}
	}
	elements, isArray := part.([]any)
	if !isArray {
		elements = []any{part}
	}
	for _, element := range elements {
		if text := fmt.Sprint(element); element != nil && text != "" && !strings.Contains(text, "/") {
			all = append(all, text+"/")
		}
	}
	return all
}

// await waits until a node gives all lists of a verdict.
func (v verdict) await(t *testing.T, what, node string) {
	t.Helper()
	open := v.Lists
	defer func() {
		for _, list := range open {
			if report := v.differences(node, list); report != "" {
				t.Log(report)
			}
		}
	}()
	eventually(t, "the database's lists after "+what, func() bool {
		for len(open) > 0 && v.differences(node, open[0]) == "" {
			open = open[1:]
		}
		return len(open) == 0
	})
}

// differences returns a line for each way in which a node's list is not the database's.
func (v verdict) differences(node string, want expectedList) (report string) {
	differs := func(format string, args ...any) {
		report += fmt.Sprintf("%s %s (%s): %s\n", want.Topic, want.Filter, want.About, fmt.Sprintf(format, args...))
	}
	got, err := stateOf(node, want.Topic, want.Filter)
	if err != nil {
		differs("%v", err)
		return report
	}
	for key, name := range want.Rows {
		if got[key] == nil {
			differs("it lacks %.80q", key)
			continue
		}
		have, row := columnsOf(got[key]), columnsOf(v.Rows[name])
		for column, value := range row {
			if shown, has := have[column]; !has || !sameJSON(shown, value) {
				differs("%s is %.80q, and the database has %.80q", column, fmt.Sprint(shown), fmt.Sprint(value))
			}
		}
		if len(have) > len(row) {
			differs("%.80q has more columns", key)
		}
		delete(got, key)
	}
	for key := range got {
		differs("it has %.80q too", key)
	}
	return report
}

// sameJSON compares decoded values. 1e2 and 100 are the same number. In a text that holds an object, the
// spaces between its tokens do not count: Debezium writes those of MySQL only in a snapshot.
func sameJSON(a, b any) bool {
	switch a := a.(type) {
	case json.Number:
		b, ok := b.(json.Number)
		x, _ := new(big.Rat).SetString(string(a))
		y, _ := new(big.Rat).SetString(string(b))
		return ok && x.Cmp(y) == 0
	case string:
		b, ok := b.(string)
		return ok && withoutSpaces(a) == withoutSpaces(b)
	case []any:
		b, ok := b.([]any)
		return ok && slices.EqualFunc(a, b, sameJSON)
	case map[string]any:
		b, ok := b.(map[string]any)
		return ok && maps.EqualFunc(a, b, sameJSON)
	}
	return a == b
}

func withoutSpaces(text string) string {
	var compact bytes.Buffer
	if !strings.HasPrefix(text, "{") || json.Compact(&compact, []byte(text)) != nil {
		return text
	}
	return compact.String()
}

var stateClient = &http.Client{Timeout: waitTime}

// stateOf returns the values of a list by their keys.
func stateOf(node, topic, filter string) (map[string]json.RawMessage, error) {
	query := url.Values{"subject": {"/" + topic + "/*"}}
	if filter != "" {
		query.Set("filter", filter)
	}
	resp, err := stateClient.Get("http://" + node + "/state?" + strings.ReplaceAll(query.Encode(), "+", "%20"))
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	body, _ := io.ReadAll(resp.Body) // what is cut short is not JSON
	var records []struct {
		Subject string
		Data    json.RawMessage
	}
	if json.Unmarshal(body, &records) != nil {
		return nil, fmt.Errorf("%s: %.200s", resp.Status, body)
	}
	values := map[string]json.RawMessage{}
	for _, r := range records {
		key, err := url.PathUnescape(strings.TrimPrefix(r.Subject, "/"+topic+"/"))
		if err != nil {
			return nil, err
		}
		values[key] = r.Data
	}
	return values, nil
}
