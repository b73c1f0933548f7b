package replica

import (
	"encoding/binary"
	"slices"

	"github.com/tidewire/tidewire/bridge/port"
)

// Kafka may have two encodings of a schema that is only a decimal: see port.DecimalLength. Tidewire's own publishes
// have the length, which their headers show. For all other records, only the topic's settings can tell.

// addDecimalReaders fills byDecimalLength. Only readerOf calls it, once.
func (k *KnownSchema) addDecimalReaders() {
	decimals, ok := k.reader.(port.DecimalReader)
	if !ok || decimals.ForLength(port.DecimalWithLength) == nil {
		return
	}
	k.byDecimalLength = make(map[port.DecimalLength]*KnownSchema)
	for _, length := range []port.DecimalLength{port.DecimalWithLength, port.DecimalWithoutLength} {
		decided := &KnownSchema{Schema: k.Schema, revision: k.revision}
		decided.once.Do(func() { decided.reader = decimals.ForLength(length) })
		k.byDecimalLength[length] = decided
	}
}

// withDecimalLength returns a schema with the reader for the topic's encoding of decimals. If the topic needs that
// setting and lacks it, a warning is logged at once, because the first ambiguous id may be as late as 512.
func (d *Decoder) withDecimalLength(k *KnownSchema) *KnownSchema {
	if k.byDecimalLength == nil {
		return k
	}
	if decided := k.byDecimalLength[d.DecimalLength]; decided != nil {
		return decided
	}
	if _, isLogged := d.schemas.decimals.LoadOrStore(d.topic, true); !isLogged {
		d.schemas.b.log.Warn().Str("topic", d.topic).Msgf("a schema is only a decimal, so keys and values that are "+
			"valid both with and without Avro's length are unreadable: in TIDEWIRE_KAFKA_FORMATS, add %s/decimal=%s "+
			"for Confluent's serializers, or %[1]s/decimal=%[3]s for Apicurio's and for Avro's own encoder",
			d.topic, port.DecimalWithoutLength, port.DecimalWithLength)
	}
	return k
}

// withoutDecimalLengths gives the bare decimals that Tidewire has published a form that is not ambiguous. A second
// call changes nothing.
func (d *Decoder) withoutDecimalLengths(find Finder, records []port.Record) []port.Record {
	if !d.HasSchemas() {
		return records
	}
	isCopy := false
	for i := range records {
		r := &records[i]
		if !slices.ContainsFunc(r.Headers, isOfPublish) {
			continue
		}
		key, value := r.Key, r.Value
		var hasKeyChanged, hasValueChanged bool
		if d.KeysWithSchema && !d.Format.HasWindow { // Nodes have never published a window.
			key, hasKeyChanged = d.withoutDecimalLength(find, true, key)
		}
		if d.ValuesWithSchema {
			value, hasValueChanged = d.withoutDecimalLength(find, false, value)
		}
		if !hasKeyChanged && !hasValueChanged || hasCopiedHeaders(d.topic, r) {
			continue
		}
		if !isCopy {
			records, isCopy = slices.Clone(records), true
		}
		records[i].Key, records[i].Value = key, value
	}
	return records
}

func isOfPublish(h port.Header) bool { return h.Key == port.HeaderMid || h.Key == port.HeaderUser }

func (d *Decoder) withoutDecimalLength(find Finder, isKey bool, written []byte) (_ []byte, hasChanged bool) {
	id, rest, ok := port.SplitSchema(written)
	if length, size := binary.Varint(rest); !ok || size <= 0 || length != int64(len(rest)-size) {
		return written, false // Most records end here, without the search for their schema.
	}
	known := find(id, isKey)
	if known == nil {
		return written, false
	}
	if reader, ok := d.schemas.readerOf(known, id).(port.DecimalReader); ok {
		if decimal := reader.WithoutLength(rest); decimal != nil {
			return slices.Concat(written[:len(written)-len(rest)], decimal), true
		}
	}
	return written, false
}
