package keyindex

import (
	"errors"
	"fmt"
	"runtime"
	"slices"
	"testing"

	"github.com/tidewire/tidewire/bridge/port"
)

func indexOfRows(rows, partitions int32) *Index {
	x := New(false)
	for i := range rows {
		write(x, i%partitions, fmt.Sprint("anna/", i), "v", 1)
		write(x, i%partitions, fmt.Sprint("ben/", i), "v", 1)
	}
	return x
}

// A reader counts the rows of each partition, and then lists them. Beside those two, only the shared walk visits a key.
func TestVisitedKeysDoNotGrowWithPartitions(t *testing.T) {
	for _, rows := range []int32{50, 20_000} {
		for _, partitions := range []int32{1, 96} {
			view, listed := indexOfRows(rows, partitions).ViewPrefix([]byte("anna/")), int32(0)
			for _, each := range []func([]byte, Row){nil, func([]byte, Row) { listed++ }} {
				for p := range partitions {
					if _, err := view.List(Query{Partition: p, Limit: int(rows)}, each); err != nil {
						t.Fatal(err)
					}
				}
			}
			if visited := view.Visited(); listed != rows || visited > 3*int(rows) {
				t.Errorf("%d partitions: %d of %d rows were listed, with %d visits", partitions, listed, rows, visited)
			}
		}
	}
}

func TestListOfTooManyKeysIsRefusedEarly(t *testing.T) {
	const limit, partitions = 10, 12
	view := indexOfRows(20_000, partitions).ViewPrefix(nil)
	_, err := view.List(Query{Limit: limit}, nil)
	if visited := view.Visited(); !errors.Is(err, port.ErrTooManyKeys) || visited > 3*limit*partitions {
		t.Errorf("%v after %d visits", err, visited)
	}
	// The next list continues the walk that this one has interrupted.
	if found, err := view.List(Query{Limit: 100_000}, nil); err != nil || found.Rows != 2*(20_000/partitions+1) {
		t.Errorf("%+v, %v", found, err)
	}
}

func TestShrunkViewIsSmallAndListsTheSameKeys(t *testing.T) {
	const rows, partitions = 20_000, 12
	list := func(view *View) (keys []string) {
		for p := range int32(partitions) {
			_, err := view.List(Query{Partition: p, Limit: rows}, func(key []byte, _ Row) { keys = append(keys, string(key)) })
			if err != nil {
				t.Fatal(err)
			}
		}
		return keys
	}
	heap := func() int {
		var stats runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&stats)
		return int(stats.HeapAlloc)
	}
	x, views := indexOfRows(rows, partitions), make([]*View, 20)
	want := list(x.ViewPrefix([]byte("anna/")))
	before := heap()
	for i := range views {
		views[i] = x.ViewPrefix([]byte("anna/"))
		list(views[i])
		views[i].Shrink()
	}
	if each := (heap() - before) / len(views); each > rows {
		t.Errorf("a view of %d keys keeps %d bytes", rows, each)
	}
	if got := list(views[0]); len(got) != rows || !slices.Equal(got, want) {
		t.Errorf("the view lists %d keys, which are not the %d that it had", len(got), len(want))
	}
	runtime.KeepAlive(x)
	runtime.KeepAlive(views)
}
