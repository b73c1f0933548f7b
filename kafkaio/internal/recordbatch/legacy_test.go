package recordbatch

import (
	"bytes"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"reflect"
	"slices"
	"testing"

	"github.com/pierrec/lz4/v4"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/tidewire/tidewire/bridge"
)

// legacySet builds messages of the formats before Kafka 0.11. With a codec in attrs they are in one wrapper.
type legacySet struct {
	magic   int8
	attrs   uint16
	records []bridge.Record
}

const wrapperTime = 5000

func (s legacySet) bytes(t testing.TB) []byte {
	codec := s.attrs & attrCodec
	var inner []byte
	for _, r := range s.records {
		if codec != 0 && s.magic == 1 {
			r.Offset -= s.records[0].Offset - 1 // Compaction has removed the message with the relative offset 0.
		}
		inner = append(inner, legacyBytes(s.magic, 0, r)...)
	}
	if codec == 0 {
		return inner
	}
	value := compress(t, codec, true, inner)
	if codec == codecLZ4 && s.magic == 0 {
		value[6] = byte(shortXXH32(value[:6]) >> 8) // This is Kafka's wrong checksum of the descriptor.
	}
	return legacyBytes(s.magic, s.attrs, bridge.Record{Offset: s.records[len(s.records)-1].Offset, Timestamp: wrapperTime, Value: value})
}

// legacyBytes encodes one message with franz-go, so that the test does not share the parser's idea of the layout.
func legacyBytes(magic int8, attrs uint16, r bridge.Record) (b []byte) {
	if magic == 0 {
		b = (&kmsg.MessageV0{Offset: int64(r.Offset), Attributes: int8(attrs), Key: r.Key, Value: r.Value}).AppendTo(nil)
	} else {
		b = (&kmsg.MessageV1{Offset: int64(r.Offset), Magic: magic, Attributes: int8(attrs), Timestamp: r.Timestamp, Key: r.Key, Value: r.Value}).AppendTo(nil)
	}
	binary.BigEndian.PutUint32(b[8:], uint32(len(b)-batchPrefix))
	return sealedLegacy(b)
}

func sealedLegacy(b []byte) []byte {
	binary.BigEndian.PutUint32(b[legacyCRCAt:], crc32.ChecksumIEEE(b[magicAt:]))
	return b
}

func TestParseLegacy(t *testing.T) {
	written := []bridge.Record{
		{Offset: 10, Timestamp: 1000, Key: []byte("a"), Value: []byte("1")},
		{Offset: 11, Timestamp: 900, Value: []byte{}},
		{Offset: 15, Timestamp: 1100, Key: []byte("deleted")},
	}
	for magic := range int8(2) {
		for _, attrs := range []uint16{0, codecGzip, codecSnappy, codecLZ4, codecGzip | attrLogAppendTime} {
			want := slices.Clone(written)
			for i := range want {
				if magic == 0 {
					want[i].Timestamp = noTimestamp
				} else if attrs&attrLogAppendTime != 0 {
					want[i].Timestamp = wrapperTime
				}
			}
			old := legacySet{magic, attrs, written}.bytes(t)
			raw := slices.Concat(old, newBatch(16, "new").bytes(t))
			var p Parser
			for from, skipped := range map[bridge.Offset]int{8: 0, 10: 0, 11: 1, 12: 2, 15: 2} {
				// The newer batch is left for the next fetch, because it has a leader epoch.
				out, err := p.parseRecords(parseTP, raw, from, nil)
				if err != nil || !reflect.DeepEqual(out.Records, want[skipped:]) || out.Next != 16 || out.Leader != bridge.NoLeaderEpoch {
					t.Errorf("magic %d, attributes %d, from %d: %+v, %v", magic, attrs, from, out, err)
				}
				if attrs != 0 && out.First != 10 {
					t.Errorf("magic %d, attributes %d: the wrapper starts at %d", magic, attrs, out.First)
				}
			}
			for n := range len(old) {
				out, err := p.parseRecords(parseTP, old[:n:n], 10, nil)
				if err != nil || out.Next > 12 {
					t.Fatalf("magic %d, attributes %d, cut at %d: %+v, %v", magic, attrs, n, out, err)
				}
			}
			if next, committed := SkipUncommitted(old[:minLegacyBytes], 10); next != 10 || !committed {
				t.Errorf("magic %d: taken for an open transaction up to %d", magic, next)
			}
		}
	}
}

func TestLZ4ChecksumEqualsTheLibrarys(t *testing.T) {
	for _, size := range []uint64{0, 3} { // A size makes the descriptor longer.
		var frame bytes.Buffer
		w := lz4.NewWriter(&frame)
		must(t, w.Apply(lz4.SizeOption(size)))
		_, err := w.Write([]byte("abc"))
		must(t, err, w.Close())
		if got := withLZ4Checksum(frame.Bytes()); !bytes.Equal(got, frame.Bytes()) {
			t.Errorf("got %x, want %x", got, frame.Bytes())
		}
	}
}

func TestParseBrokenLegacy(t *testing.T) {
	message := func(at bridge.Offset) []byte { return legacyBytes(1, 0, bridge.Record{Offset: at, Value: []byte("v")}) }
	wrap := func(inner ...[]byte) []byte {
		return legacyBytes(1, codecGzip, bridge.Record{Offset: 3, Value: compress(t, codecGzip, false, slices.Concat(inner...))})
	}
	patch := func(b []byte, at int, v byte) []byte {
		b[at] = v
		return b
	}
	for name, tc := range map[string]struct {
		raw  []byte
		want error
	}{
		"checksum":            {patch(message(3), 20, 1), ErrChecksum},
		"magic of a batch":    {patch(newBatch(1, "x", "y", "z").bytes(t), magicAt, 1), ErrChecksum},
		"inner checksum":      {wrap(message(0), patch(message(1), 20, 1)), ErrChecksum},
		"length of the key":   {sealedLegacy(patch(message(3), 26, 0x7f)), ErrMalformed},
		"empty wrapper":       {wrap(), ErrMalformed},
		"wrapper in wrapper":  {wrap(wrap(message(0))), ErrMalformed},
		"batch in wrapper":    {wrap(sealedLegacy(patch(message(0), magicAt, currentMagic))), ErrMalformed},
		"cut inner message":   {wrap(message(0), message(1)[:30]), ErrMalformed},
		"falling offsets":     {wrap(message(1), message(0)), ErrMalformed},
		"beyond the wrapper":  {wrap(message(4)), ErrMalformed},
		"wrapper of no value": {legacyBytes(0, codecLZ4, bridge.Record{Offset: 3}), ErrMalformed},
	} {
		var p Parser
		out, err := p.parseRecords(parseTP, slices.Concat(message(0), tc.raw, newBatch(4, "next").bytes(t)), 0, nil)
		bad, _ := errors.AsType[*BatchError](err)
		if !errors.Is(err, tc.want) || len(out.Records) != 1 || out.Next != 1 || bad.Next != 4 {
			t.Errorf("%s: %+v, %#v", name, out, err)
		}
	}
}

// FuzzLegacyWrapper compresses its input, because FuzzRecordBatch hardly gets past a codec.
func FuzzLegacyWrapper(f *testing.F) {
	for magic := range int8(2) {
		f.Add(legacySet{magic: magic, records: newBatch(1, "a", "b").records}.bytes(f), magic == 1, int64(9), int64(2))
	}
	f.Fuzz(func(t *testing.T, inner []byte, isRelative bool, offset, from int64) {
		if from < 0 || from == maxInt64 {
			return
		}
		magic := int8(0)
		if isRelative {
			magic = 1
		}
		sealAll(inner)
		raw := legacyBytes(magic, codecSnappy, bridge.Record{Offset: bridge.Offset(offset), Value: compress(t, codecSnappy, false, inner)})
		var p Parser
		out, err := p.parseRecords(parseTP, raw, bridge.Offset(from), nil)
		checkConsistent(t, bridge.Offset(from), out, err)
	})
}
