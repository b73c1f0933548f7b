package schemafiles

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"

	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/internal/protoschema"
	"github.com/tidewire/tidewire/kafkaio/schema"
)

// A Type converts the keys or values of a topic. Any goroutine may use it.
type Type struct {
	// Digest differs for types that convert differently. Comments, white space and unrelated files do not change it.
	// Nodes store and compare it, so a release that computes another one makes them read the topic again.
	Digest string
	// Model describes what publishes are encoded with. It returns nil if that cannot be described.
	Model func() *schema.Model

	name     string
	encoding Encoding
	versions []version // The first one is for publishes.
	isKey    bool
}

// ForKeys returns a copy of the type that decodes keys: see schema.Plain.AppendKeyJSON.
func (t *Type) ForKeys() *Type {
	keys := *t
	keys.isKey = true
	return &keys
}

// Revision returns the last port.Revision that has changed the JSON of some record of the type.
func (t *Type) Revision() (r port.Revision) {
	for _, v := range t.versions {
		r = max(r, v.Revision())
	}
	return r
}

// Notes names the files among which the node has chosen, and says which it uses.
func (t *Type) Notes() []string {
	return slices.Compact(slices.Sorted(slices.Values(t.versions[0].notes)))
}

// A version is one definition of a type, with all that it refers to.
type version struct {
	*schema.Plain
	path    string
	digest  [sha256.Size]byte
	header  string  // Avro's single-object encoding puts this before a record.
	skipped []error // It says why Protobuf extensions are left out.
	// notes is the result of Type.Notes, in any order. Only the first version has it.
	notes []string
}

// ErrRegistryPrefix means that a record seems to be written by the serializer of a schema registry.
var ErrRegistryPrefix = errors.New("it starts with the schema id of a registry: such records need the format schema, and TIDEWIRE_SCHEMA_REGISTRY")

// containerMagic starts an object container file of Avro.
const containerMagic = "Obj\x01"

var errContainer = errors.New("it is an Avro container file with an embedded schema, which nodes do not read: let the producer write each record without one")

// An AmbiguousError means that a record is valid plain Avro, but could also be a header and another record.
type AmbiguousError struct {
	// RawFormat is the format with which the record counts as plain Avro.
	RawFormat string
	// header says which header the record may have, and what to do if it has.
	header string
}

func (e *AmbiguousError) Error() string {
	return fmt.Sprintf("it is valid plain Avro, but may also start with a header. If no producer writes one, use the format %s. Otherwise: %s", e.RawFormat, e.header)
}

// rawFormat returns the format that reads the type's Avro records without looking for a header.
func (t *Type) rawFormat() string { return string(AvroRaw) + ":" + t.name }

// Decode returns the JSON of a key or value. Its errors have none of the content.
//
// Plain Avro may start with any bytes, also with those of a header. If a header is taken for fields, the content of one
// field can appear in another. So with hidesFields, Decode refuses a record that may have one, unless the encoding is
// AvroRaw.
func (t *Type) Decode(written []byte, hidesFields bool) ([]byte, error) {
	if (t.encoding == Avro || t.encoding == AvroSingleObject) && hasSingleObjectHeader(written) {
		return t.decodeSingleObject(written, hidesFields)
	}
	json, err := t.decodePlain(written)
	if err == nil && (!hidesFields || t.encoding == AvroRaw) {
		return json, nil
	}
	var headerErr error
	switch {
	case errors.Is(err, protoschema.ErrLengthPrefix): // A length of four bytes starts like a schema id.
		return nil, err
	case t.hasRegistryPrefix(written):
		headerErr = ErrRegistryPrefix
	case bytes.HasPrefix(written, []byte(containerMagic)):
		headerErr = errContainer
	default:
		return json, err
	}
	if err == nil && t.encoding == Avro {
		return nil, &AmbiguousError{t.rawFormat(), headerErr.Error()}
	}
	return nil, headerErr
}

func (t *Type) decodeSingleObject(written []byte, hidesFields bool) ([]byte, error) {
	header := written[:singleObjectHeaderSize]
	var writers []version // Logical types are not part of a fingerprint, so several versions may share one.
	for _, v := range t.versions {
		if v.header == string(header) {
			writers = append(writers, v)
		}
	}
	if len(writers) > 0 {
		return t.decodeWith(writers, written[len(header):])
	}
	json, err := t.decodePlain(written)
	if err == nil && !hidesFields {
		return json, nil
	}
	if err == nil { // The supposed fingerprint may be the content of a hidden field, so the error leaves it out.
		return nil, &AmbiguousError{t.rawFormat(), "no version has its fingerprint: add the writer's schema to TIDEWIRE_SCHEMA_FILES"}
	}
	return nil, fmt.Errorf("no version of %s has its fingerprint %x: add the writer's schema to TIDEWIRE_SCHEMA_FILES", t.name, header[len(singleObjectMarker):])
}

func (t *Type) decodePlain(written []byte) ([]byte, error) {
	if t.encoding == AvroSingleObject {
		return nil, fmt.Errorf("it lacks the header of Avro's single-object encoding: such records need the format avro:%s", t.name)
	}
	return t.decodeWith(t.versions, written)
}

// decodeWith returns the JSON on which all versions that can read a record agree. It does not choose between two
// results, because the wrong one could put a row into the list of another user.
func (t *Type) decodeWith(versions []version, body []byte) ([]byte, error) {
	var agreed []byte
	var agreedPath string
	var firstErr error
	for i, v := range versions {
		read := v.AppendJSON
		if t.isKey {
			read = v.AppendKeyJSON
		}
		json, err := read(nil, body)
		switch {
		case err != nil:
			if i == 0 {
				firstErr = err
			}
		case agreed == nil:
			agreed, agreedPath = json, v.path
		case !slices.Equal(json, agreed):
			return nil, fmt.Errorf("two versions of %s read it differently, in %s and %s or in the types that they use: remove one from TIDEWIRE_SCHEMA_FILES",
				t.name, agreedPath, v.path)
		}
	}
	if agreed == nil {
		return nil, fmt.Errorf("it does not match %s in %s: %w", t.name, versions[0].path, firstErr)
	}
	return agreed, nil
}

// hasRegistryPrefix reports whether a record starts with a schema id. No Protobuf message starts like one. Plain Avro
// often does, so there the rest must match the type.
func (t *Type) hasRegistryPrefix(written []byte) bool {
	id, rest, ok := port.SplitSchema(written)
	if !ok || id == (port.SchemaID{}) {
		return false
	}
	return t.encoding != Avro && t.encoding != AvroRaw || slices.ContainsFunc(t.versions, func(v version) bool {
		_, err := v.AppendJSON(nil, rest)
		return err == nil
	})
}

// Encode encodes the JSON of a publish. Its errors are *port.SchemaMismatchError.
func (t *Type) Encode(json []byte) ([]byte, error) { return t.withHeader(t.versions[0].Encode(json)) }

// EncodeKey is Encode for a key as clients write it.
func (t *Type) EncodeKey(key []byte) ([]byte, error) {
	return t.withHeader(t.versions[0].EncodeKey(key))
}

func (t *Type) withHeader(body []byte, err error) ([]byte, error) {
	if err != nil || t.encoding != AvroSingleObject {
		return body, err
	}
	return append([]byte(t.versions[0].header), body...), nil
}

// CheckPublish returns an error unless Decode gives a result of Encode or EncodeKey the meaning that its publisher gave
// it. A client could choose fields that spell a fingerprint, and so write under a key for which it has no permission.
// The error is for the client, so it names no file.
func (t *Type) CheckPublish(written []byte, hidesFields bool) error {
	if t.encoding == Protobuf {
		return nil
	}
	_, err := t.Decode(written, hidesFields)
	isHeader := func(v version) bool { return bytes.HasPrefix(written, []byte(v.header)) }
	if errors.As(err, new(*AmbiguousError)) || t.encoding == Avro && slices.ContainsFunc(t.versions, isHeader) {
		return fmt.Errorf("its encoding could be mistaken for a header: if no producer writes one, the topic needs the format %s", t.rawFormat())
	}
	if err != nil {
		return errors.New("its encoding could be mistaken for that of another schema")
	}
	return nil
}
