package state

import (
	"bytes"
	"slices"
	"sync"

	"github.com/tidewire/tidewire/bridge/port"
)

// usedSchemas has the schemas that a table's records name. What clients get of these records changes when
// one of them becomes known. Any goroutine may use it.
type usedSchemas struct {
	mu  sync.Mutex
	all []schemaUse
}

// A schemaUse is a schema of keys or of values. It is saved in the note.
type schemaUse struct {
	ID     port.SchemaID `json:"ID"`
	Key    bool          `json:"Key,omitempty"`
	Missed bool          `json:"Missed"` // an index needed it and did not have it
}

// maxUsedSchemas limits usedSchemas: values that were written without a schema may seem to name any number of
// ids.
const maxUsedSchemas = 256

// indexOfSchema returns where a list has a schema, or -1.
func indexOfSchema(uses []schemaUse, id port.SchemaID, key bool) int {
	return slices.IndexFunc(uses, func(u schemaUse) bool { return u.ID == id && u.Key == key })
}

// merge adds schemas. One that was missed stays so.
func (u *usedSchemas) merge(uses []schemaUse) {
	u.mu.Lock()
	defer u.mu.Unlock()
	for _, use := range uses {
		if i := indexOfSchema(u.all, use.ID, use.Key); i >= 0 {
			u.all[i].Missed = u.all[i].Missed || use.Missed
		} else if len(u.all) < maxUsedSchemas {
			u.all = append(u.all, use)
		}
	}
}

// clear forgets all schemas.
func (u *usedSchemas) clear() {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.all = nil
}

// list returns the schemas in the order of their ids.
func (u *usedSchemas) list() []schemaUse {
	u.mu.Lock()
	defer u.mu.Unlock()
	return slices.SortedFunc(slices.Values(u.all), func(a, b schemaUse) int { return bytes.Compare(a.ID[:], b.ID[:]) })
}
