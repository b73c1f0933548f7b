package state

import (
	"github.com/tidewire/tidewire/bridge/internal/mapping"
	"github.com/tidewire/tidewire/bridge/internal/state/keyindex"
	"github.com/tidewire/tidewire/bridge/port"
)

// The key of a sorted mapping does not show whether a sort field was null, missing or an array. So the index stores
// the row's mapping.Kinds as the tag of each key. Every index does so, because rules may be added later, or only on
// an edge node that loads this index.

// keyForRules returns a key of the index as rules must see it.
func (x *index) keyForRules(key []byte, tag keyindex.Tag) []byte {
	if x.mapping == nil {
		return key
	}
	return x.mapping.KeyForRules(key, mapping.Kinds(tag))
}

// lacksKinds reports whether rules need the kinds of keys that a release up to 0.5.0 has indexed without them. Such
// keys would give no permission, so the index must be built again.
func (x *index) lacksKinds(keys *keyindex.Index) bool {
	return x.mapping != nil && x.table.svc.isPermissionTable(x.name) && x.mapping.RulesNeedKinds() && keys.TagCounts()[0] > 0
}

// kindWarnings returns the warnings about the sort fields and conditions of a mapping's index.
func (x *index) kindWarnings() []port.TopicWarning {
	x.mu.Lock()
	tags := x.keys.TagCounts()
	x.mu.Unlock()

	rows := make(map[mapping.Kinds]int, len(tags))
	for tag, n := range tags {
		rows[mapping.Kinds(tag)] = n
	}
	return x.mapping.Warnings(rows)
}
