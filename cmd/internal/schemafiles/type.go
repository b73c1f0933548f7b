package schemafiles

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"

	"github.com/tidewire/tidewire/bridge/port"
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

// A version is one definition of a type, with all that it refers to.
type version struct {
	*schema.Plain
	path   string
	digest [sha256.Size]byte
	header string // Avro's single-object encoding puts this before a record.
}

// ErrRegistryPrefix means that a record seems to be written by the serializer of a schema registry.
var ErrRegistryPrefix = errors.New("it starts with the schema id of a registry: such records need the format schema, and TIDEWIRE_SCHEMA_REGISTRY")

// containerMagic starts an object container file of Avro.
const containerMagic = "Obj\x01"

var errContainer = errors.New("it is an Avro container file with an embedded schema, which nodes do not read: let the producer write each record without one")

// Decode returns the JSON of a key or value. Its errors have none of the content.
//
// Plain Avro may start with any bytes, also with those of a header. If a header is taken for fields, the content of one
// field can appear in another. So with hidesFields, Decode refuses a record that may have one.
func (t *Type) Decode(written []byte, hidesFields bool) ([]byte, error) {
	if t.encoding != Protobuf && hasSingleObjectHeader(written) {
		return t.decodeSingleObject(written, hidesFields)
	}
	json, err := t.decodePlain(written)
	if err == nil && !hidesFields {
		return json, nil
	}
	if t.hasRegistryPrefix(written) {
		return nil, ErrRegistryPrefix
	}
	if bytes.HasPrefix(written, []byte(containerMagic)) {
		return nil, errContainer
	}
	return json, err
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
	if !hidesFields {
		if json, err := t.decodePlain(written); err == nil {
			return json, nil
		}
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
	return t.encoding != Avro || slices.ContainsFunc(t.versions, func(v version) bool {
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

// ReadsBack reports whether Decode gives a result of Encode or EncodeKey the meaning that its publisher gave it. A client
// could choose fields that spell a fingerprint, and so write under a key for which it has no permission.
func (t *Type) ReadsBack(written []byte, hidesFields bool) bool {
	if t.encoding == Protobuf {
		return true
	}
	isHeader := func(v version) bool { return bytes.HasPrefix(written, []byte(v.header)) }
	if t.encoding == Avro && slices.ContainsFunc(t.versions, isHeader) {
		return false
	}
	_, err := t.Decode(written, hidesFields)
	return err == nil
}
