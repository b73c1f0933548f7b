package schema

import (
	"github.com/bufbuild/protocompile/linker"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/jsontext"
)

// Plain converts the keys or values of one type that have no schema id before them. Their JSON is the same as with a
// registry. Any goroutine may use it.
type Plain struct {
	schema       bridge.Schema
	message      string
	extending    map[string]linker.File
	keys, values codec
}

// NewPlain compiles a schema that needs no name of a message, unlike those of NewPlainProtobuf.
// namedUnions is as in RegistryConfig.
func NewPlain(s bridge.Schema, namedUnions bool) (*Plain, error) {
	p := &Plain{schema: inDialect(s, namedUnions)}
	if isAvro(s) {
		return contained(p.compileAvro)
	}
	var err error
	if p.keys, err = newCodec(0, p.schema, true); err != nil {
		return nil, err
	}
	if p.values, err = newCodec(0, p.schema, false); err != nil {
		return nil, err
	}
	return p, nil
}

func (p *Plain) compileAvro() (*Plain, error) {
	t, err := newAvro(p.schema, true)
	if err != nil {
		return nil, err
	}
	t.keepsLength = true
	p.keys, p.values = t.codec(0, true), t.codec(0, false)
	return p, nil
}

// AppendJSON implements bridge.ValueReader.
func (p *Plain) AppendJSON(dst, value []byte) ([]byte, error) {
	return p.values.read.AppendJSON(dst, value)
}

// AppendKeyJSON is AppendJSON for a key. It refuses a Protobuf field that the schema lacks, because keys that differ only
// in that field would get the same subject, and replace each other.
func (p *Plain) AppendKeyJSON(dst, key []byte) ([]byte, error) {
	return p.keys.read.AppendJSON(dst, key)
}

// Encode encodes the JSON of a value. Its errors are *bridge.SchemaMismatchError.
func (p *Plain) Encode(json []byte) ([]byte, error) {
	if !jsontext.Valid(json) {
		return nil, &bridge.SchemaMismatchError{Err: errNotJSON}
	}
	return withoutID(p.values.encodeValue(json))
}

// EncodeKey encodes a key as clients write it. Its errors are *bridge.SchemaMismatchError.
func (p *Plain) EncodeKey(key []byte) ([]byte, error) { return withoutID(p.keys.encodeKey(key)) }

// withoutID removes the id that a codec writes. An empty message stays distinct from nil, which would be a tombstone.
func withoutID(written []byte, err error) ([]byte, error) {
	if err != nil {
		return nil, err
	}
	return written[5:], nil
}

// Model is ModelOf for the type.
func (p *Plain) Model(name string) (*Model, error) {
	return contained(func() (*Model, error) { return modelOf(p.schema, p.message, name, p.extending) })
}
