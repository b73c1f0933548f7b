package ledger

import (
	"bytes"
	"encoding/binary"

	"github.com/tidewire/tidewire/bridge/port"
)

// Values may be encoded with a schema from a registry. Such a value starts with a zero byte and the
// schema's number in four bytes, or with a one and the schema's GUID.
// Clients get these values as JSON.
//
// Every node must make the same JSON from a record. So the group's Raft log has each schema before
// the first records that need it, and nodes decode with the schemas in the log.
// They do not ask the registry, which may be unreachable.

// SchemaOp adds a schema to a group. If the group has the schema, it stays as it is.
type SchemaOp struct {
	ID port.SchemaID
	port.Schema
}

func (o *SchemaOp) AppendTo(b []byte) []byte {
	return appendSchema(append(b, kindSchema), o.ID, &o.Schema)
}

// The encoding of a schema is: number type text count (name text)… A schema with a GUID has byGUID
// and the GUID instead of the number.
func appendSchema(b []byte, id port.SchemaID, s *port.Schema) []byte {
	if n, ok := id.Number(); ok {
		b = binary.AppendUvarint(b, uint64(n))
	} else {
		b = append(binary.AppendUvarint(b, byGUID), id[:]...)
	}
	b = binary.AppendUvarint(appendString(appendString(b, s.Type), s.Text), uint64(len(s.References)))
	for _, r := range s.References {
		b = appendString(appendString(b, r.Name), r.Text)
	}
	return b
}

// byGUID is higher than every number of a schema.
const byGUID = 1 << 32

func (r *reader) schema() *SchemaOp {
	n := r.Uvarint()
	id := port.NumberedSchema(uint32(n))
	if n == byGUID {
		copy(id[:], r.Next(uint64(len(id))))
	}
	if _, numbered := id.Number(); n > byGUID || numbered != (n < byGUID) {
		r.Fail()
	}
	o := &SchemaOp{ID: id, Schema: port.Schema{Type: r.string(), Text: r.string()}}
	for range r.Count(2) {
		o.References = append(o.References, port.SchemaReference{Name: r.string(), Text: r.string()})
	}
	return o
}

// CompareSchemas orders schemas as a snapshot has them.
func CompareSchemas(a, b port.SchemaID) int { return bytes.Compare(a[:], b[:]) }

func appendSchemas(b []byte, list []*SchemaOp) []byte {
	b = binary.AppendUvarint(b, uint64(len(list)))
	for _, o := range list {
		b = appendSchema(b, o.ID, &o.Schema)
	}
	return b
}

// schemas reads what appendSchemas wrote. The ids must rise.
func (r *reader) schemas() (list []*SchemaOp) {
	for range r.Count(4) {
		o := r.schema()
		if len(list) > 0 && CompareSchemas(o.ID, list[len(list)-1].ID) <= 0 {
			r.Fail()
		}
		if r.Failed() {
			return nil
		}
		list = append(list, o)
	}
	return list
}
