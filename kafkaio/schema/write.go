package schema

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"sync"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/internal/jsontext"
	"github.com/tidewire/tidewire/internal/mono"
	"github.com/tidewire/tidewire/internal/protoschema"
)

// JSON that clients publish is encoded with the newest schema that the registry has for the topic's
// values. So the topic's other readers need not know about Tidewire's clients. Schemas are never
// registered here: that is up to the owners of the topic.

// writer encodes a valid JSON text, without the schema id. A *mismatchError is the client's fault.
type writer func(json []byte) ([]byte, error)

// newWriterOf returns a writer for values or keys. For clients a key is text, so the type that it
// represents is unknown. The writer's errors are all *mismatchError: if a value fails once, it fails
// each time, so clients must not repeat it.
func newWriterOf(s bridge.Schema, keys bool) (writer, error) {
	write, err := contained(func() (writer, error) { return writerOf(s, keys) })
	if err != nil {
		return nil, err
	}
	return containedWriter(write), nil
}

// containedWriter turns each failure of a writer into a *mismatchError.
func containedWriter(write writer) writer {
	return func(json []byte) ([]byte, error) {
		value, err := contained(func() ([]byte, error) { return write(json) })
		if err != nil && !errors.As(err, new(*mismatchError)) {
			err = &mismatchError{why: err.Error()}
		}
		return value, err
	}
}

func writerOf(s bridge.Schema, keys bool) (writer, error) {
	switch s.Type {
	case "", "AVRO", avroNamed:
		t, err := newAvro(s, true)
		return func(json []byte) ([]byte, error) { return t.toAvro(json, keys) }, err
	case "PROTOBUF":
		return protobufWriter(s, keys)
	case "JSON":
		return jsonWriter(s)
	}
	return nil, fmt.Errorf("its type is %q: want AVRO, PROTOBUF or JSON", s.Type)
}

const (
	// newestFor is how long a schema counts as a topic's newest before the registry is asked again.
	newestFor = time.Minute
	// mismatchRefreshInterval is how often the registry is asked for a newer schema while values do not fit the
	// known one.
	mismatchRefreshInterval = time.Second
	// writerLookupTimeout is how long a publish waits for the registry.
	writerLookupTimeout = 3 * time.Second
)

// newest is the schema to encode with for a subject, which is a registry's name for the values or
// keys of a topic. It is the newest schema, or the pinned one.
type newest struct {
	// mu is held during a request to the registry, so that publishes to the topic wait for the same
	// answer.
	mu        sync.Mutex
	asked     time.Time // when the last request to the registry started
	since     time.Time // when that request ended
	failed    error     // why no schema is known
	hasWarned bool      // whether it was logged that the newest schema cannot be used
	subject   string    // It is the subject of codec, whose id means nothing in another context.
	codec
}

// codec encodes with a schema, and decodes the result.
type codec struct {
	id    uint32
	write writer
	read  bridge.ValueReader
	// writeAsValue is for an Avro key that write gives another text, because it takes the first type of a union that
	// accepts it. It may be nil.
	writeAsValue writer
}

func newCodec(id int, s bridge.Schema, keys bool) (c codec, err error) {
	if isAvro(s) {
		t, err := contained(func() (*avroType, error) { return newAvro(s, true) })
		if err != nil {
			return c, err
		}
		if t.isBareDecimal() {
			return c, errBareDecimal
		}
		return t.codec(id, keys), nil
	}
	c.id = uint32(id)
	if c.write, err = newWriterOf(s, keys); err == nil {
		c.read, err = Reader(s)
	}
	return c, err
}

// encode returns the encoded JSON, preceded by the schema id.
func (c *codec) encode(json []byte) ([]byte, error) {
	b, err := c.write(json)
	if err != nil {
		return nil, err
	}
	return append(binary.BigEndian.AppendUint32([]byte{0}, c.id), b...), nil
}

// Encode implements bridge.Schemas.
func (r *Registry) Encode(ctx context.Context, topic string, json []byte) ([]byte, error) {
	if !jsontext.Valid(json) {
		return nil, &bridge.SchemaMismatchError{Err: errNotJSON}
	}
	return r.encode(ctx, port.TopicPart{Topic: topic}, func(c codec) ([]byte, error) { return c.encodeValue(json) })
}

// encodeValue encodes the valid JSON of a value.
func (c *codec) encodeValue(json []byte) ([]byte, error) {
	value, err := c.encode(bytes.TrimSpace(json))
	if err == nil {
		// Refuse values that apps could not decode again: a few bytes may stand for a very long
		// value.
		_, err = c.read.AppendJSON(nil, value[5:])
	}
	if err != nil {
		return nil, &bridge.SchemaMismatchError{Err: err}
	}
	return value, nil
}

// encode calls with for the newest schema of a subject. A client may know a newer schema than this
// node. Because the client takes a schema mismatch for a final error, the registry is asked again
// first.
func (r *Registry) encode(ctx context.Context, part port.TopicPart, with func(codec) ([]byte, error)) ([]byte, error) {
	known, err := r.newestOf(ctx, part, time.Time{})
	if errors.As(err, new(*bridge.SchemaError)) {
		// This error is final for the client too, and the schema may have been corrected by now.
		known, err = r.newestOf(ctx, part, time.Now())
	}
	if err != nil {
		return nil, err
	}
	b, mismatch := with(known)
	if _, pinned := r.pinned[part.DefaultSubject()]; mismatch == nil || pinned {
		return b, mismatch
	}
	newest, err := r.newestOf(ctx, part, time.Now())
	if err != nil {
		return nil, err
	}
	return with(newest) // Even the same id may mean another schema now, if the topic's association has changed.
}

// EncodeKey implements bridge.Schemas. For clients a key is text, so it may represent a string or
// other JSON. The encoded key must decode to the same text: the client may not have the right to
// publish with another key.
func (r *Registry) EncodeKey(ctx context.Context, topic string, key []byte) ([]byte, error) {
	return r.encode(ctx, port.TopicPart{Topic: topic, IsKey: true}, func(c codec) ([]byte, error) { return c.encodeKey(key) })
}

func (c *codec) encodeKey(key []byte) ([]byte, error) {
	wrong := &mismatchError{why: "want UTF-8"}
	for _, json := range [][]byte{jsontext.AppendQuoted(nil, key), key} {
		if !jsontext.Valid(json) {
			continue
		}
		written, err := c.encode(json)
		if errors.As(err, &wrong) {
			continue
		}
		read, err := protoschema.AppendKeyJSON(c.read, nil, written[5:])
		if err != nil {
			wrong = &mismatchError{why: err.Error()}
			continue
		}
		text, ok := bridge.KeyText(read)
		if ok && bytes.Equal(text, key) {
			return written, nil
		}
		wrong = &mismatchError{why: fmt.Sprintf("write it as %q", text)}
	}
	if c.writeAsValue != nil {
		asValue := codec{id: c.id, write: c.writeAsValue, read: c.read}
		if written, err := asValue.encodeKey(key); err == nil {
			return written, nil
		}
	}
	return nil, &bridge.SchemaMismatchError{Key: true, Err: wrong}
}

// newestOf returns the schema to encode with for a subject. If after is not zero, the schema must
// come from a request to the registry since that time; if that request fails, so does newestOf.
func (r *Registry) newestOf(ctx context.Context, part port.TopicPart, after time.Time) (codec, error) {
	subject := part.DefaultSubject()
	known, _ := r.newest.LoadOrStore(subject, new(newest))
	n := known.(*newest)
	if !after.IsZero() {
		n.mu.Lock()
		next := n.since.Add(mismatchRefreshInterval)
		n.mu.Unlock()
		if err := mono.Sleep(ctx, time.Until(next)); err != nil {
			return codec{}, err
		}
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	_, pinned := r.pinned[subject]
	if n.write != nil && (pinned || time.Since(n.since) < newestFor) && !n.asked.Before(after) {
		return n.current(after)
	}
	if n.failed != nil && time.Since(n.since) < writerLookupTimeout && !n.asked.Before(after) {
		// Otherwise all callers would wait for the registry, one after the other.
		return codec{}, n.failed
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), writerLookupTimeout)
	defer cancel()
	n.asked = time.Now()
	found, err := r.toWrite(ctx, part)
	if errors.As(err, new(refusal)) || found.topicSubject != "" && found.topicSubject != n.subject {
		n.codec, n.subject = codec{}, found.topicSubject // Readers would look the previous id up in another context.
	}
	subject = cmp.Or(n.subject, subject)
	if err == nil {
		err = r.checkRules(ctx, part.Topic, found)
		if errors.As(err, new(refusal)) || err != nil && uint32(found.ID) != n.id {
			n.codec = codec{} // The previous schema would write in the clear what the rule may hide.
		}
	}
	if err == nil && (n.write == nil || uint32(found.ID) != n.id) {
		var s bridge.Schema
		if s, err = r.whole(ctx, found); err == nil {
			var c codec
			if c, err = newCodec(found.ID, r.dialect(s), part.IsKey); err == nil {
				n.codec = c
			} else if errors.As(err, new(refusal)) {
				n.codec = codec{}
			} else {
				err = fmt.Errorf("%w that can be used: schema %d: %w", bridge.ErrNoSchema, found.ID, err)
			}
		}
	}
	n.since, n.failed = time.Now(), nil
	switch {
	case err != nil && n.write == nil:
		if n.failed = noWriter(subject, err); !n.hasWarned {
			n.hasWarned = true
			r.log.Warn().Err(err).Str("subject", subject).Msg("cannot publish to this topic: it has no schema to encode records with")
		}
	case err != nil && !n.hasWarned: // the last known schema is better than none
		n.hasWarned = true
		r.log.Warn().Err(err).Str("subject", subject).Uint32("schema", n.id).
			Msg("cannot use the newest schema: publishes are encoded with the previous one")
	case err == nil && n.hasWarned:
		n.hasWarned = false
		r.log.Info().Str("subject", subject).Uint32("schema", n.id).Msg("publishes are encoded with the newest schema again")
	}
	if n.failed != nil {
		return codec{}, n.failed
	}
	return n.current(after)
}

// current returns the schema for newestOf. mu is held.
func (n *newest) current(after time.Time) (codec, error) {
	if n.hasWarned && !after.IsZero() {
		return codec{}, errors.New("the value does not match the known schema, and the registry cannot be asked for a newer one")
	}
	return n.codec, nil
}

// A refusal says why nodes must not publish with a valid schema, and what to do instead. Clients get its text. Nodes do
// not fall back to an earlier schema then, because a node that starts later would not know that one.
type refusal string

func (r refusal) Error() string { return string(r) }

// noWriter returns the error for clients that cannot publish. The registry's answer and address are
// only logged.
func noWriter(subject string, err error) error {
	switch {
	case errors.As(err, new(refusal)):
		why, _ := errors.AsType[refusal](err)
		return &bridge.SchemaError{Err: fmt.Errorf("the schema of %s %w", subject, why)}
	case errors.Is(err, ErrLogin):
		return &bridge.SchemaError{Err: ErrLogin}
	case errors.Is(err, bridge.ErrNoSchema):
		return &bridge.SchemaError{Err: fmt.Errorf("the schema registry has no usable schema for %s", subject)}
	}
	return fmt.Errorf("get the schema of %s: %w", subject, err)
}

// toWrite asks the registry for the schema to encode a topic's keys or values with. The result has the topic's subject
// even after an error, if that is known.
func (r *Registry) toWrite(ctx context.Context, part port.TopicPart) (found registered, err error) {
	subject, err := r.Subject(ctx, part)
	if err != nil {
		return found, err
	}
	if id, pinned := r.pinned[part.DefaultSubject()]; pinned {
		found, err = r.byNumber(ctx, subject.Name, int(id))
		if errors.Is(err, port.ErrUnknownID) && !subject.IsAssociated {
			found, err = r.byNumber(ctx, "", int(id)) // it may be registered for another subject
		}
		found.ID = int(id)
	} else {
		err = refused(r.client.Do(ctx, http.MethodGet, "/subjects/"+url.PathEscape(subject.Name)+"/versions/latest", nil, &found))
	}
	found.topicSubject, found.Subject = subject.Name, cmp.Or(found.Subject, subject.Name)
	return found, err
}

// CheckPublish returns the error that every publish to a topic would get for its keys or values, or nil.
func (r *Registry) CheckPublish(ctx context.Context, part port.TopicPart) error {
	_, err := r.newestOf(ctx, part, time.Time{})
	return err
}
