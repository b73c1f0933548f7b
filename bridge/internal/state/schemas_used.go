package state

import (
	"bytes"
	"slices"
	"sync"

	"github.com/tidewire/tidewire/bridge/port"
)

// usedSchemas is the set of schemas that a table's records refer to. It is tracked because what clients get for these
// records changes when a missing schema becomes available. Any goroutine may use it.
type usedSchemas struct {
	mu  sync.Mutex
	all []schemaUse
}

// A schemaUse says that a schema is used for keys, or for values. It is saved in the manifest.
type schemaUse struct {
	ID     port.SchemaID `json:"ID"`
	Key    bool          `json:"Key,omitempty"`
	Missed bool          `json:"Missed"` // Missed means that the schema was unavailable when an index needed it.
	// Checked means that no record was indexed with the schema of another context: see schemas_earlier.go.
	Checked bool `json:"Checked,omitempty"`
}

// maxUsedSchemas limits the size of usedSchemas, because values that were written without a schema can look like any
// number of schema ids.
const maxUsedSchemas = 256

// indexOfSchema returns the index of a schema in uses, or -1.
func indexOfSchema(uses []schemaUse, id port.SchemaID, key bool) int {
	return slices.IndexFunc(uses, func(u schemaUse) bool { return u.ID == id && u.Key == key })
}

// merge adds schemas to the set. A schema that was once missed stays flagged as missed.
func (u *usedSchemas) merge(uses []schemaUse) {
	u.mu.Lock()
	defer u.mu.Unlock()
	for _, use := range uses {
		if i := indexOfSchema(u.all, use.ID, use.Key); i >= 0 {
			u.all[i].Missed = u.all[i].Missed || use.Missed
			u.all[i].Checked = u.all[i].Checked && use.Checked
		} else if len(u.all) < maxUsedSchemas {
			u.all = append(u.all, use)
		}
	}
}

// setChecked flags a schema of the set as checked.
func (u *usedSchemas) setChecked(use schemaUse) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if i := indexOfSchema(u.all, use.ID, use.Key); i >= 0 {
		u.all[i].Checked = true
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
