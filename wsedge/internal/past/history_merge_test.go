package past

import (
	"cmp"
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"

	"github.com/tidewire/tidewire/bridge"
)

// Partitions end in any order, and many of their records have the same timestamp.
func TestMergeRecordsAgainstAStableSort(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	for range 200 {
		var got, want []Record
		for _, part := range random.Perm(5) {
			var added []Record
			var order int64
			for seqno := range bridge.Seqno(random.IntN(8)) {
				order += random.Int64N(3)
				added = append(added, Record{order: order, Part: part, Pos: bridge.Position{Seqno: seqno}})
			}
			got, want = mergeRecords(got, added), append(want, added...)
		}
		slices.SortStableFunc(want, func(a, b Record) int { return cmp.Or(cmp.Compare(a.order, b.order), a.Part-b.Part) })
		if !reflect.DeepEqual(got, want) {
			t.Fatalf("got %v, want %v", got, want)
		}
	}
}
