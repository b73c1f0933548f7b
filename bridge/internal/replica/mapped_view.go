package replica

import (
	"slices"

	"github.com/tidewire/tidewire/bridge/internal/mapping"
	"github.com/tidewire/tidewire/bridge/port"
)

// maxRead is how many bytes of decoded values are in memory at a time, plus one value.
const maxRead = 4 << 20

// A mappedView derives the records of a mapped partition from those of its source. It never changes, and reads only
// fields of the source that are set once, so it needs the lock of neither partition.
type mappedView struct {
	mapping           *mapping.Mapping
	source            *Partition
	isProjected       bool // Clients of the mapping see only some fields.
	isPermissionTable bool // Rules depend on the mapping's keys.
}

func newMappedView(cfg *Config, m *mapping.Mapping, source *Partition) *mappedView {
	return &mappedView{
		mapping:           m,
		source:            source,
		isProjected:       cfg.cuts(m.Name),
		isPermissionTable: slices.Contains(cfg.Deciding, m.Name),
	}
}

// mapRecords is Rekey for a mapped partition. It decodes records, and returns each once for each key that the
// mapping gives it.
func (v *mappedView) mapRecords(records []port.Record, positions []port.Position) (to Rekeyed) {
	m, d, find := v.mapping, v.source.decoder, v.source.find
	scale := m.Scale()
	usesKeys, usesValues := m.Uses()
	var keys [][]byte
	for i, read := 0, 0; i < len(records) && read < maxRead && !to.hasPassedGap(records); i++ {
		r := records[i]
		to.Used++
		at := recordLocation{v.source.TP, scale.Kafka(r.Offset), positions[i]}
		readKey, readValue := true, true
		if d.KeysDecoded {
			r.Key, readKey = d.key(find, r.Key, at)
			if !readKey {
				r.Key = nil
			}
		}
		if d.ValuesWithSchema || d.Format.Value != port.Unchanged {
			r.Value, readValue = d.schemas.value(find, r.Value, at)
			read += len(r.Value)
		}
		lacksKey, lacksValue := usesKeys && !readKey, usesValues && !readValue

		var kinds mapping.Kinds
		var err error
		keys, kinds, err = m.KeysOf(keys[:0], r)
		if err != nil {
			d.schemas.report(unreadable{recordLocation: at, mapping: m.Name, err: err})
		}

		var fault mapping.Fault
		switch {
		case d.isNoRow(records[i].Key): // Its format warns of it.
		case err != nil:
			fault = mapping.FaultOfError(err)
		case lacksKey && len(keys) == 0:
			fault = mapping.FaultUnreadableKey
		case lacksValue, d.isWithheld(r.Value):
			fault = mapping.FaultUnreadableValue
		case len(keys) == 0 && r.Value != nil: // A deletion has no fields.
			fault = m.FaultOf(r)
		case v.isProjected && !usesValues && cannotCut(r.Value): // A value that has given a key is an object.
			fault = mapping.FaultProjection
		}
		if fault.Reason != "" {
			to.omit(r.Offset, fault)
		}
		if err != nil || len(keys) == 0 && (lacksKey || lacksValue) {
			to.miss(r.Offset, positions[i])
			continue
		}

		for k, key := range keys {
			r, at := r, positions[i]
			before := len(keys) - 1 - k
			r.Key, r.Offset, at.Seqno = key, r.Offset-port.Offset(before), at.Seqno-port.Seqno(before)
			to.Records, to.Positions = append(to.Records, r), append(to.Positions, at)
			if kinds != 0 {
				to.Kinds = append(to.Kinds, kinds)
			}
		}
	}
	return to
}
