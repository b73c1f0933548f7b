package schema

import (
	"errors"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/jsontext"
)

// Several kinds of events in one topic are a union of records, and two of them may have the same
// fields. With RegistryConfig.NamedUnions such a record starts with its name. Avro's own JSON wraps
// it in an object instead, but then a field that all kinds have would have no single path.

// typeField has the name. No field of Avro is called so.
const typeField = "@type"

// avroNamed is the Type of an Avro schema whose unions name their records.
const avroNamed = "AVRO with named unions"

// dialect returns a schema with the Type that says how this registry's values look.
func (r *Registry) dialect(s bridge.Schema) bridge.Schema { return inDialect(s, r.namedUnions) }

func inDialect(s bridge.Schema, namedUnions bool) bridge.Schema {
	if namedUnions && (s.Type == "" || s.Type == "AVRO") {
		s.Type = avroNamed
	}
	return s
}

// nameUnions marks the unions that have several records.
func (b *avroBuilder) nameUnions() {
	for _, t := range b.unions {
		records := 0
		for _, branch := range t.branches {
			if branch.kind == avroRecord {
				records++
			}
		}
		t.namesRecords = records > 1
	}
}

// record reads a record. named: its name comes first.
func (r *avroReader) record(t *avroType, named bool, depth int) error {
	if r.out = append(r.out, '{'); named {
		r.out = jsontext.AppendQuoted(append(r.out, `"`+typeField+`":`...), t.name)
		if len(t.fields) > 0 {
			r.out = append(r.out, ',')
		}
	}
	for i := range t.fields {
		r.out = append(r.out, t.fields[i].name...)
		if err := r.read(t.fields[i].avroType, depth+1); err != nil {
			return err
		}
	}
	r.out = append(r.out, '}')
	return nil
}

// typed returns the branch of a union that an object names, and the object without the name. The
// branch is -1 if it names none.
func (t *avroType) typed(json []byte) (branch int, rest []byte) {
	branch, rest = -1, []byte{'{'}
	_ = jsontext.EachField(json, func(name, value []byte) error {
		if connectText(name) != typeField {
			if len(rest) > 1 {
				rest = append(rest, ',')
			}
			rest = append(append(append(rest, name...), ':'), value...)
			return nil
		}
		for i, b := range t.branches {
			if b.kind == avroRecord && b.name == connectText(value) {
				branch = i
				return nil
			}
		}
		branch = -1
		return errors.ErrUnsupported
	})
	return branch, append(rest, '}')
}

// namedRecord describes a record of such a union.
func (b *modelBuilder) namedRecord(t *avroType, short string, depth int) object {
	type inUnion struct{ *avroType }
	return b.named(inUnion{t}, func() any {
		d := b.avroRecord(t, depth)
		d["properties"] = append(orderedFields{{typeField, object{"type": "string", "enum": []string{t.name}}}}, d["properties"].(orderedFields)...)
		d["required"] = append([]string{typeField}, d["required"].([]string)...)
		return d
	}, short, t.name)
}
