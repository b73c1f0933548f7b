package ledger

import (
	"encoding/binary"
	"hash/crc32"
	"slices"

	"github.com/tidewire/tidewire/bridge/port"
)

// The KeyHash of each message id is stored beside a snapshot, because older builds refuse a snapshot with anything new.
//
//	record keys = format(1) partition… CRC-32(4)
//	partition   = tp topicID(16) count (id(16) offset schema(8) rest(8))…
const (
	recordKeysFormat = 1
	minRecordKey     = len(MidKey{}) + 1 + 16
)

// AppendRecordKeys appends the keys that a ledger knows. FinishRecordKeys must follow the last ledger.
func (l *Ledger) AppendRecordKeys(b []byte, tp port.TopicPartition) []byte {
	known := slices.DeleteFunc(l.mids.entries(), func(m MidEntry) bool { return !m.RecordKey.IsKnown() })
	if len(known) == 0 {
		return b
	}
	if len(b) == 0 {
		b = append(b, recordKeysFormat)
	}
	b = append(appendTP(b, tp), l.topic[:]...)
	b = binary.AppendUvarint(b, uint64(len(known)))
	for _, m := range known {
		b = binary.AppendVarint(append(b, m.Key[:]...), int64(m.Offset))
		b = binary.BigEndian.AppendUint64(b, m.RecordKey.Schema)
		b = binary.BigEndian.AppendUint64(b, m.RecordKey.Rest)
	}
	return b
}

// FinishRecordKeys adds the checksum, because a wrong key would make a retry look like a new message.
func FinishRecordKeys(b []byte) []byte {
	if len(b) == 0 {
		return nil
	}
	return binary.BigEndian.AppendUint32(b, crc32.ChecksumIEEE(b))
}

// RestoreRecordKeys gives the message ids of ledgers their keys. It uses only those with the same topic id, message id
// and offset, and none if b is damaged or has another format.
func RestoreRecordKeys(ledgers map[port.TopicPartition]*Ledger, b []byte) {
	end := len(b) - crc32.Size
	if end < 1 || b[0] != recordKeysFormat || crc32.ChecksumIEEE(b[:end]) != binary.BigEndian.Uint32(b[end:]) {
		return
	}
	for r := newReader(b[1:end]); r.Len() > 0; {
		l, topic := ledgers[r.tp()], r.topicID()
		for range r.Count(minRecordKey) {
			var mid MidKey
			copy(mid[:], r.Next(uint64(len(mid))))
			offset, hash := r.offset(), r.Next(16)
			if r.Failed() || l == nil || l.topic != topic {
				continue
			}
			if i, ok := l.mids.index[mid]; ok && l.mids.ring[i].Offset == offset {
				l.mids.ring[i].RecordKey = KeyHash{Schema: binary.BigEndian.Uint64(hash), Rest: binary.BigEndian.Uint64(hash[8:])}
			}
		}
	}
}
