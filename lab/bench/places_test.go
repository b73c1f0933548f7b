package bench

import (
	"fmt"
	"testing"

	"github.com/tidewire/tidewire/wsedge/filter"
)

// 1,000 clients have 1,000 different filters. One record in ten fits each filter, and each record
// fits a hundred filters.
func TestArcsAsFilters(t *testing.T) {
	var arcs []arc
	var filters []*filter.Filter
	texts := map[string]bool{}
	for i := range places {
		a := arc{i, places / 10}
		f, err := filter.Parse(a.filter())
		if err != nil {
			t.Fatal(err)
		}
		arcs, filters = append(arcs, a), append(filters, f)
		texts[f.String()] = true
	}
	if len(texts) != places {
		t.Errorf("%d different filters", len(texts))
	}
	fields, each := filter.FieldsOf(filters), make([]int, places)
	var r filter.Record
	for n := range uint64(places) {
		value := appendPlaced(nil, 1, n, placedBytes)
		if len(value) != placedBytes {
			t.Fatalf("%d bytes: %s", len(value), value)
		}
		r.Read(fields, fmt.Appendf(nil, `{"op":"msg","subject":"/t/k","data":%s}`, value))
		fits := 0
		for i, f := range filters {
			if f.Fits(&r) {
				fits++
				each[i]++
			}
		}
		if want := fitting(arcs, n, n+1); fits != places/10 || want != places/10 {
			t.Fatalf("record %d fits %d, counted as %d", n, fits, want)
		}
	}
	for i, n := range each {
		if n != places/10 {
			t.Errorf("%s fits %d records", arcs[i].filter(), n)
		}
	}
}
