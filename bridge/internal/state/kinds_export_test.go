package state

import (
	"bytes"
	"cmp"
	"slices"

	"github.com/tidewire/tidewire/bridge/internal/state/keyindex"
	"github.com/tidewire/tidewire/bridge/port"
)

// ForgetKinds replaces the index of a mapping by one with the same keys and no tags, as release 0.5.0 builds it.
func (s *Service) ForgetKinds(topic, name string) {
	type entry struct {
		key []byte
		row keyindex.Row
	}
	x := s.tableOf(topic).index(name)
	x.update(func(tagged *keyindex.Index) {
		var entries []entry
		tagged.Walk(nil, false, func(key []byte, r *keyindex.Row) bool {
			if r != nil {
				entries = append(entries, entry{bytes.Clone(key), *r})
			}
			return true
		})
		slices.SortFunc(entries, func(a, b entry) int { return cmp.Compare(a.row.Offset, b.row.Offset) })
		untagged := keyindex.New(true)
		for _, e := range entries {
			record := port.Record{Offset: e.row.Offset, Value: []byte("{}")}
			untagged.AddMapped(e.row.Partition, x.mapping.SourceKeyOf(e.key), &record, [][]byte{e.key}, 0)
		}
		for partition := range int32(2) {
			untagged.Advance(partition, tagged.Progress(partition).Next)
		}
		x.keys = untagged
	})
}
