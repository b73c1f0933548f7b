package config

import (
	"crypto/sha256"
	"encoding/hex"
	"slices"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/server/format"
	"github.com/tidewire/tidewire/server/schemafiles"
)

// usesFiles reports whether the entry selects a type of TIDEWIRE_SCHEMA_FILES.
func (f formatEntry) usesFiles() bool {
	_, _, ok := format.FileType(f.form, f.key)
	return ok
}

// parseSchemaFiles compiles the types that the formats select. It must run after the mappings and the fields were
// parsed, and before c.Records caches a format that will be used.
func (e *env) parseSchemaFiles(c *Config, p *problems) {
	first := slices.IndexFunc(c.formatEntries, formatEntry.usesFiles)
	if first < 0 {
		if e.SchemaFiles.isSet() {
			p.refuse(e.SchemaFiles, "no topic uses it: select their types, as in TIDEWIRE_KAFKA_FORMATS=orders=protobuf:shop.Order,trips=avro:shop.Trip")
		}
		return
	}
	if !e.SchemaFiles.isSet() {
		p.add(e.KafkaFormats.name, c.formatEntries[first].text,
			"set TIDEWIRE_SCHEMA_FILES to a folder of .proto and .avsc files, or to a descriptor set. With a schema registry, the format is schema")
		return
	}
	set, err := schemafiles.Load(e.SchemaFiles.value)
	if err != nil {
		p.refuse(e.SchemaFiles, "%v", err)
		return
	}
	for i := range c.formatEntries {
		f := &c.formatEntries[i]
		encoding, name, ok := format.FileType(f.form, f.key)
		if !ok {
			continue
		}
		if name == "" {
			p.add(e.KafkaFormats.name, f.text, "want the full name of a type, as in %s:shop.Order", encoding)
		} else if f.fileType, err = set.Type(encoding, name, e.SchemaUnions.value == "named"); err != nil {
			p.add(e.KafkaFormats.name, f.text, "%v", err)
		}
	}
	c.Records.hidesFields = c.hidingFields()
}

// ineffectiveSchemaFiles adds the Protobuf extensions that apps do not get.
func (e *env) ineffectiveSchemaFiles(c *Config, i *ineffective) {
	for _, f := range c.formatEntries {
		if f.fileType == nil {
			continue
		}
		for _, why := range f.fileType.Skipped() {
			i.value(e.SchemaFiles.name, "an extension", "in %s, %v", f.text, why)
		}
	}
}

// SchemaFileNotes says which files of TIDEWIRE_SCHEMA_FILES nodes use where different ones could be meant.
func (c *Config) SchemaFileNotes() (notes []string) {
	for _, f := range c.formatEntries {
		if f.fileType != nil {
			notes = append(notes, f.fileType.Notes()...)
		}
	}
	slices.Sort(notes)
	return slices.Compact(notes)
}

// hidingFields returns a function that reports whether a topic is projected, or has a projected mapping.
func (c *Config) hidingFields() func(topic string) bool {
	projections, mappings := c.Fields, c.Mappings
	return func(topic string) bool {
		return projections.Has(topic) ||
			slices.ContainsFunc(mappings, func(m *bridge.Mapping) bool { return m.Source == topic && projections.Has(m.Name) })
	}
}

// shareSchemaFiles lets nodes compare the types in use, and not the path. A node without files needs no digest, because
// its TIDEWIRE_KAFKA_FORMATS differs already.
func (e *env) shareSchemaFiles(c *Config) {
	var digests []byte
	for _, f := range c.formatEntries {
		if f.fileType != nil {
			digests = append(digests, f.fileType.Digest...)
		}
	}
	if digests != nil {
		sum := sha256.Sum256(digests)
		c.Shared[e.SchemaFiles.name] = hex.EncodeToString(sum[:8])
	}
}

// ValueType returns the type of TIDEWIRE_SCHEMA_FILES that a topic's values have, or nil. r may be nil.
func (r *RecordFormats) ValueType(topic string) *schemafiles.Type {
	if r == nil {
		return nil
	}
	return r.entryOf(topic, false).fileType
}
