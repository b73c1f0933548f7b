package replica

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"unicode/utf8"

	"github.com/tidewire/tidewire/bridge/internal/keyoffsets"
	"github.com/tidewire/tidewire/bridge/port"
)

// This file says what decides the keys of a record, so that the index of keys is used only while that stays the same.

// keySettings returns all settings that decide which keys the records of a topic or mapping have. It leaves out the
// others, because each change of the text costs a backfill.
func (b *Replica) keySettings(t keyoffsets.Topic) string {
	d, m := b.cfg.decoding(t.Source), b.Mapping(t.Name)
	if m == nil && !d.KeysDecoded {
		return ""
	}
	text := fmt.Sprint(port.CurrentRevision)
	if d.KeysDecoded {
		text += fmt.Sprintf(" keys %t %q", d.KeysWithSchema, cmp.Or(d.Format.KeyName, d.Format.Name))
	}
	if d.KeysWithSchema {
		text += fmt.Sprintf(" %q", b.cfg.SchemaDialect)
	}
	if m == nil {
		return text
	}
	if _, usesValues := m.Uses(); usesValues {
		text += fmt.Sprintf(" values %t %q", d.ValuesWithSchema, d.Name)
	}
	if m.UsesHeader(port.HeaderUser) {
		text += d.AuthorsMark()
	}
	return text + fmt.Sprintf(" mapping %q %q", m.Fingerprint(), m.Revision())
}

func (p *Partition) seriesOf(id epochID) keyoffsets.Series {
	return p.keyIndex.Series(keyoffsets.Topic{Name: p.TP.Topic, Source: p.From.Topic}, p.TP.Partition, id.bytes())
}

// bytes returns what the index hashes. Its files have that hash, so the format must not change.
func (id epochID) bytes() []byte { return fmt.Append(nil, id) }

// identity returns the settings and the epoch that an edge must share with its voter. Nodes of different releases
// compare it, so its format must not change.
func (p *Partition) identity(id epochID) []byte {
	revision := port.Revision1 // No revision changes a key that stays as Kafka has it.
	if p.rekeys() {
		revision = port.CurrentRevision
	}
	d := p.decoder
	b := fmt.Appendf(nil, "%d %q %d %v %t %t %q", revision, p.TP.Topic, p.TP.Partition, id, d.KeysWithSchema, d.ValuesWithSchema, d.Name)
	if p.mappedView != nil {
		b = fmt.Appendf(b, " %q %v %v", p.From.Topic, p.mappedView.mapping.Fingerprint(), p.mappedView.mapping.Revision())
		if p.mappedView.mapping.UsesHeader(port.HeaderUser) {
			b = append(b, d.AuthorsMark()...)
		}
	}
	return b
}

// mayReplayOtherKeys reports whether a replay may give other keys to records of the Raft log, as they are there and as
// converted. Their coordinator has moved schema ids out of headers by its own settings, which may not be this node's.
func (p *Partition) mayReplayOtherKeys(raw, converted []port.Record) bool {
	if !p.rekeys() {
		return false // keyBatch.add covers both keys.
	}
	usesKeys, usesValues := true, false
	if p.mappedView != nil {
		usesKeys, usesValues = p.mappedView.mapping.Uses()
	}
	usesKeys, usesValues = usesKeys && !p.decoder.KeysWithSchema, usesValues && !p.decoder.ValuesWithSchema
	return p.decoder.hasSchemaHeaders(raw) || slices.ContainsFunc(converted, func(r port.Record) bool {
		if usesKeys && afterSchemaID(r.Key) != nil {
			return true
		}
		text := afterSchemaID(r.Value)
		return usesValues && text != nil && json.Valid(text)
	})
}

// afterSchemaID returns the text that follows a schema's id, or nil if a key or value does not look like that.
func afterSchemaID(b []byte) []byte {
	if id, rest, ok := port.SplitSchema(b); ok && id != (port.SchemaID{}) && utf8.Valid(rest) {
		return rest
	}
	return nil
}
