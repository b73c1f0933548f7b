package format

import (
	"errors"
	"fmt"
	"strings"

	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/server/schemafiles"
)

// FileType returns the type of TIDEWIRE_SCHEMA_FILES that a format selects, as in protobuf:shop.Order or, for keys,
// windowed:avro:shop.Id. The name keeps its case, and may be empty. ok is false for other formats.
func FileType(format string, isKey bool) (encoding schemafiles.Encoding, name string, ok bool) {
	first, name, _ := strings.Cut(format, ":")
	if isKey && windows[strings.ToLower(first)] > 0 {
		first, name, _ = strings.Cut(name, ":")
	}
	encoding = schemafiles.Encoding(strings.ToLower(strings.TrimSpace(first)))
	return encoding, strings.TrimPrefix(strings.TrimSpace(name), "."), encoding.IsValid()
}

// Files has the types that a topic's formats select. The type of a part with another format is nil.
type Files struct {
	Key, Value *schemafiles.Type
	// HidesFields means that TIDEWIRE_FIELDS projects the topic or one of its mappings.
	HidesFields bool
}

const (
	registryValues notice = "values of topic %s start with the schema id of a registry, so apps get nothing of them: " +
		"write %[1]s=schema in TIDEWIRE_KAFKA_FORMATS, and set TIDEWIRE_SCHEMA_REGISTRY"
	registryKeys notice = "keys of topic %s start with the schema id of a registry, so apps do not get their records: " +
		"write %[1]s/key=schema in TIDEWIRE_KAFKA_FORMATS, and set TIDEWIRE_SCHEMA_REGISTRY"
)

// ambiguousNotice returns the notice for keys or values that are withheld because they may have a header.
func ambiguousNotice(isKey bool, rawFormat string) notice {
	part := "values"
	if isKey {
		part = "keys"
	}
	return notice(part + " of topic %s are valid plain Avro but may also start with a header, so TIDEWIRE_FIELDS withholds them: " +
		"if no producer writes a header, replace their avro: format in TIDEWIRE_KAFKA_FORMATS with " + strings.ReplaceAll(rawFormat, "%", "%%"))
}

// UseFiles gives a new Topic the types of its formats.
func (t *Topic) UseFiles(files Files) {
	if files.Key == nil && files.Value == nil {
		return
	}
	if files.Key != nil {
		files.Key = files.Key.ForKeys()
	}
	if files.Key != nil && t.KeyName != "" {
		t.KeyName += fmt.Sprintf(" %s %t", files.Key.Digest, files.HidesFields)
	}
	t.files = files
	for _, typ := range []*schemafiles.Type{files.Key, files.Value} {
		if typ != nil {
			t.Name += fmt.Sprintf(" %s %t", typ.Digest, files.HidesFields)
			t.met.Raise(typ.Revision())
		}
	}
	writesKeys := t.Key == port.Unchanged || files.Key != nil && t.window == 0
	writesValues := t.Value == port.Unchanged || files.Value != nil
	if writesKeys && writesValues {
		t.Encode = files.encode
	}
}

func (c *conversion) byFile(typ *schemafiles.Type, written []byte, ifPrefixed notice) ([]byte, error) {
	json, err := typ.Decode(written, c.files.HidesFields)
	if errors.Is(err, schemafiles.ErrRegistryPrefix) {
		c.notice(ifPrefixed)
	}
	if ambiguous, ok := errors.AsType[*schemafiles.AmbiguousError](err); ok {
		c.notice(ambiguousNotice(typ == c.files.Key, ambiguous.RawFormat))
	}
	return json, err
}

// encode implements port.RecordFormat. It refuses what nodes would withhold when it comes back from Kafka.
func (f Files) encode(req *port.PublishRequest) (err error) {
	if f.Key != nil && req.Key != nil {
		if req.Key, err = f.Key.EncodeKey(req.Key); err != nil {
			return err
		}
		if err := f.Key.CheckPublish(req.Key, f.HidesFields); err != nil {
			return &port.SchemaMismatchError{Key: true, Err: err}
		}
	}
	if f.Value != nil && req.Value != nil {
		if req.Value, err = f.Value.Encode(req.Value); err != nil {
			return err
		}
		if err := f.Value.CheckPublish(req.Value, f.HidesFields); err != nil {
			return &port.SchemaMismatchError{Err: err}
		}
	}
	return nil
}
