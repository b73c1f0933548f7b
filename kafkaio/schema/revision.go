package schema

import (
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/tidewire/tidewire/bridge/port"
)

// This file says which schemas a port.Revision concerns, so that only their topics are reloaded after an upgrade.

var (
	_ port.RevisedReader = containedReader{}
	_ port.RevisedReader = (*Plain)(nil)
	_ port.RevisedReader = (*avroType)(nil)
	_ port.RevisedReader = (*protobufReader)(nil)
)

func revisionOf(reader port.ValueReader) port.Revision {
	if revised, ok := reader.(port.RevisedReader); ok {
		return revised.Revision()
	}
	return 0
}

// Revision implements port.RevisedReader.
func (r containedReader) Revision() port.Revision { return revisionOf(r.ValueReader) }

// Revision implements port.RevisedReader. Avro without a registry has always had the length before a decimal.
func (p *Plain) Revision() port.Revision {
	if isAvro(p.schema) {
		return 0
	}
	return revisionOf(p.values.read)
}

// Revision implements port.RevisedReader. A decimal may also have only the name that Kafka Connect gives it.
func (t *avroType) Revision() port.Revision {
	if t.base == avroBytes && (t.kind != avroBytes || t.connect != nil) {
		return port.Revision2
	}
	return 0
}

// Revision implements port.RevisedReader. A Struct needs no case of its own, because it has a map of Values.
func (r *protobufReader) Revision() port.Revision {
	for name, m := range r.extensions.messages {
		if name == "google.protobuf.Any" { // It may hold a Struct.
			return port.Revision1
		}
		fields := r.extensions.of(m)
		for i := range m.Fields().Len() {
			fields = append(fields, m.Fields().Get(i))
		}
		for _, f := range fields {
			if (f.IsList() || m.IsMapEntry()) && mayLackJSONForm(f.Message()) {
				return port.Revision1
			}
		}
	}
	return 0
}

func mayLackJSONForm(m protoreflect.MessageDescriptor) bool {
	if m == nil {
		return false
	}
	switch m.FullName() {
	case "google.protobuf.Timestamp", "google.protobuf.Duration", "google.protobuf.FieldMask", "google.protobuf.Value":
		return true
	}
	return false
}
