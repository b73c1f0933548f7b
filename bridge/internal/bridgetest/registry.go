package bridgetest

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/bridge/port"
)

// SchemaRegistry is a registry whose schemas are texts, which stand before the values encoded with
// them.
type SchemaRegistry struct {
	mu    sync.Mutex
	By    map[uint32]string
	Gone  bool // it is unreachable
	Slow  bool // it never answers, and callers time out
	Asked map[uint32]int
	Plain bool // values are decoded to the schema's text alone
	Short bool // values are decoded to the first letter of the text
	Fails int  // how many requests fail
	Takes time.Duration
}

// NewSchemaRegistry returns a registry whose schemas have the ids from 1 on.
func NewSchemaRegistry(texts ...string) *SchemaRegistry {
	f := &SchemaRegistry{By: make(map[uint32]string), Asked: make(map[uint32]int)}
	for i, text := range texts {
		f.By[uint32(i+1)] = text
	}
	return f
}

func (f *SchemaRegistry) Do(change func()) { f.mu.Lock(); defer f.mu.Unlock(); change() }

func (f *SchemaRegistry) Questions(id uint32) (n int) { f.Do(func() { n = f.Asked[id] }); return n }

func (f *SchemaRegistry) Schema(ctx context.Context, name bridge.SchemaID) (bridge.Schema, error) {
	id := binary.BigEndian.Uint32(name[12:]) // of a GUID too
	f.mu.Lock()
	f.Asked[id]++
	text, ok := f.By[id]
	gone, slow := f.Gone || f.Fails > 0, f.Slow
	f.Fails--
	f.mu.Unlock()
	time.Sleep(f.Takes)
	switch {
	case slow:
		<-ctx.Done()
		return bridge.Schema{}, ctx.Err()
	case gone:
		return bridge.Schema{}, ErrAway
	case !ok:
		return bridge.Schema{}, port.ErrUnknownID
	}
	return bridge.Schema{Type: "TEST", Text: text, References: []bridge.SchemaReference{{Name: "other", Text: "text"}}}, nil
}

// Subject answers as a registry without associations.
func (f *SchemaRegistry) Subject(_ context.Context, part port.TopicPart) (port.RegistrySubject, error) {
	return port.RegistrySubject{Name: part.DefaultSubject()}, nil
}

// SchemaIn answers as a registry without contexts.
func (f *SchemaRegistry) SchemaIn(ctx context.Context, _ string, id bridge.SchemaID) (bridge.Schema, error) {
	return f.Schema(ctx, id)
}

func (f *SchemaRegistry) Reader(s bridge.Schema) (bridge.ValueReader, error) {
	if s.Text == "broken" {
		return nil, errors.New("the schema is malformed")
	}
	if f.Short {
		return constant(s.Text[:1]), nil
	}
	if f.Plain {
		return constant(s.Text), nil
	}
	return fakeReader(s.Text), nil
}

func (f *SchemaRegistry) Encode(_ context.Context, _ string, json []byte) ([]byte, error) {
	switch {
	case f.Gone:
		return nil, ErrAway
	case string(json) == "odd":
		return nil, &bridge.SchemaMismatchError{Err: errors.New("odd")}
	case string(json) == "no schema":
		return nil, &bridge.SchemaError{Err: errors.New("none")}
	}
	return []byte(Written(1, string(json))), nil
}

func (f *SchemaRegistry) EncodeKey(ctx context.Context, topic string, key []byte) ([]byte, error) {
	return f.Encode(ctx, topic, key)
}

type constant string

func (c constant) AppendJSON(dst, _ []byte) ([]byte, error) { return append(dst, c...), nil }

type fakeReader string

func (r fakeReader) AppendJSON(dst, value []byte) ([]byte, error) {
	if string(value) == "odd" {
		return dst, errors.New("the value does not fit the schema")
	}
	return fmt.Appendf(dst, "%s(%s)", string(r), value), nil
}

// Written returns a value as it is encoded with the schema of an id.
func Written(id uint32, value string) string {
	return string(binary.BigEndian.AppendUint32([]byte{0}, id)) + value
}

// WithSchemas gives the values of the topic orders schemas.
func WithSchemas(f *SchemaRegistry) Option {
	return func(c *bridge.Config) { c.Schemas, c.SchemaTopics = f, map[string]bool{"orders": true} }
}

// WithSchemaKeys gives the keys of the topic orders schemas.
func WithSchemaKeys(f *SchemaRegistry) Option {
	return func(c *bridge.Config) {
		c.Schemas, c.SchemaKeys, c.Encoder = f, map[string]bool{"orders": true}, KeyEncoder{}
	}
}
