package ledger

import (
	"bytes"
	"encoding/base64"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"runtime"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/tidewire/tidewire/bridge/port"
)

func sampleOps() []Op {
	tp := port.TopicPartition{Topic: "orders", Partition: 7}
	return []Op{
		&StartOp{TP: tp, Topic: port.TopicID{1, 2, 3}, Partitions: 12, First: 100},
		&StartOp{TP: tp, Partitions: 1, First: 9, AtStart: 3, Scattered: true, Epochs: EpochList{{3, 0, 4}, {1004, 4, 9}}, Leaders: LeaderList{{0, 0}, {7, 4}}},
		&BatchOp{TP: tp, From: 100, Next: 110, Leader: 5, Records: []port.Record{
			{Offset: 100, Timestamp: 1700000000000},
			{Offset: 101, Timestamp: 1700000000001, Key: []byte{}, Value: []byte{}},
			{Offset: 105, Timestamp: 5, Key: []byte("k"), Value: []byte("v"), Headers: []port.Header{
				{Key: "h", Value: nil}, {Key: "h", Value: []byte{}}, {Key: "", Value: []byte("x")},
			}},
			{Offset: 109, Timestamp: -1, Key: []byte{0xff}, Value: []byte("long enough to matter")},
		}},
		&BatchOp{TP: tp, From: 110, Next: 120, Leader: port.NoLeaderEpoch},
		&BatchOp{TP: port.TopicPartition{Topic: "", Partition: 0}},
		&ResetOp{TP: tp, Topic: port.TopicID{9}, Expect: 120, First: 3, Reason: port.ReasonTruncated},
		&StartOp{Number: 1, TP: tp},
		&BatchOp{Number: maxEpoch, TP: tp, From: 1, Next: 2},
		&ResetOp{Number: 30_411_000_123, TP: tp},
		&NoteOp{TP: tp, Partitions: 13, Scattered: true},
		&NoteOp{TP: tp, Partitions: 13},
		&RestoreMidsOp{TP: tp, Next: 120, Mids: []MidEntry{{Key: MidKey{1}}, {Key: MidKey{2}, Offset: 118}, {Key: MidKey{255}, Offset: 119}}, Dropped: []port.Offset{7, 119}},
		&RestoreMidsOp{TP: tp, Next: 0},
		&RevokeOp{Now: 1_700_000_000_000, Revocations: sampleRevocations().List()},
		&RevokeOp{Now: port.MaxUnixMs},
		&SchemaOp{ID: port.NumberedSchema(17), Schema: port.Schema{Type: "AVRO", Text: `"long"`, References: []port.SchemaReference{{Name: "a", Text: `"int"`}, {}}}},
		&SchemaOp{ID: port.NumberedSchema(1<<32 - 1)},
		&SchemaOp{ID: port.SchemaID{1, 15: 2}, Schema: port.Schema{Text: "x"}},
	}
}

func encodeOps(ops []Op) []byte {
	b := NewEntry(0)
	for _, o := range ops {
		b = o.AppendTo(b)
	}
	return b
}

func TestEntryRoundTrip(t *testing.T) {
	ops := sampleOps()
	got, err := DecodeEntry(encodeOps(ops))
	if err != nil {
		t.Fatal(err)
	}
	if !reflect.DeepEqual(got, ops) {
		t.Fatalf("got %+v\nwant %+v", got, ops)
	}
	if got, err := DecodeEntry(NewEntry(0)); err != nil || len(got) != 0 {
		t.Fatalf("entry without operations: %v %v", got, err)
	}
	rapid.Check(t, func(t *rapid.T) {
		o := &BatchOp{TP: ledgerTP, From: port.Offset(rapid.Int64Range(0, 1<<61).Draw(t, "from"))}
		bytesOrNil := rapid.OneOf(rapid.Just([]byte(nil)), rapid.SliceOfN(rapid.Byte(), 0, 20))
		at := o.From
		for range rapid.IntRange(0, 5).Draw(t, "records") {
			at += port.Offset(rapid.Int64Range(0, 1<<40).Draw(t, "hole"))
			r := port.Record{Offset: at, Timestamp: rapid.Int64().Draw(t, "ts"), Key: bytesOrNil.Draw(t, "key"), Value: bytesOrNil.Draw(t, "value")}
			for range rapid.IntRange(0, 3).Draw(t, "headers") {
				r.Headers = append(r.Headers, port.Header{Key: rapid.String().Draw(t, "name"), Value: bytesOrNil.Draw(t, "header")})
			}
			o.Records = append(o.Records, r)
			at++
		}
		o.Next = at + port.Offset(rapid.Int64Range(0, 9).Draw(t, "tail"))
		got, err := DecodeEntry(encodeOps([]Op{o}))
		if err != nil || !reflect.DeepEqual(got, []Op{o}) {
			t.Fatalf("%v: got %+v, want %+v", err, got, o)
		}
	})
}

// An entry that is cut anywhere but between operations is an error, and is never applied in part.
func TestEntryCutShort(t *testing.T) {
	whole := NewEntry(0)
	ends := map[int]bool{len(whole): true}
	for _, o := range sampleOps() {
		whole = o.AppendTo(whole)
		ends[len(whole)] = true
	}
	for n := range whole {
		_, err := DecodeEntry(whole[:n])
		if ends[n] != (err == nil) {
			t.Errorf("cut at %d of %d: %v", n, len(whole), err)
		}
		if n > 0 && err != nil && !errors.Is(err, errShort) {
			t.Errorf("cut at %d: %v is not errShort", n, err)
		}
	}
}

func TestEntryRefused(t *testing.T) {
	tp := appendTP(nil, ledgerTP)
	join := func(parts ...[]byte) []byte { return bytes.Join(parts, nil) }
	huge := []byte{0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x7f} // 2^63-1 as uvarint
	for name, b := range map[string][]byte{
		"empty":                    {},
		"other format":             {2},
		"unknown operation":        {entryFormat, 99},
		"topic longer than input":  join([]byte{entryFormat, kindBatch}, huge),
		"negative from":            join([]byte{entryFormat, kindBatch}, tp, []byte{1, 0, 0}),
		"next before from":         join([]byte{entryFormat, kindBatch}, tp, []byte{4, 2, 0}),
		"count beyond input":       join([]byte{entryFormat, kindBatch}, tp, []byte{0, 2, 1}, huge),
		"record beyond next":       join([]byte{entryFormat, kindBatch}, tp, []byte{0, 2, 1, 1, 1, 0, 0, 0, 0}),
		"two at one offset":        join([]byte{entryFormat, kindBatch}, tp, []byte{0, 4, 1, 2, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0}),
		"headers beyond input":     join([]byte{entryFormat, kindBatch}, tp, []byte{0, 2, 1, 1, 0, 0, 0, 0}, huge),
		"epoch's end overflows":    join([]byte{entryFormat}, (&StartOp{TP: ledgerTP, Epochs: EpochList{{1, 1 << 62, -1 << 63}}}).AppendTo(nil)),
		"leader epoch below -1":    join([]byte{entryFormat, kindBatch}, tp, []byte{0, 2, 3, 0}),
		"leader epochs fall":       join([]byte{entryFormat}, (&StartOp{TP: ledgerTP, Leaders: LeaderList{{2, 1}, {1, 3}}}).AppendTo(nil)),
		"leader epochs' offsets":   join([]byte{entryFormat}, (&StartOp{TP: ledgerTP, Leaders: LeaderList{{1, 1}, {2, 1}}}).AppendTo(nil)),
		"epochs fall":              join([]byte{entryFormat}, (&StartOp{TP: ledgerTP, Epochs: EpochList{{2, 0, 1}, {2, 1, 1}}}).AppendTo(nil)),
		"epoch out of reason":      join([]byte{entryFormat}, (&StartOp{TP: ledgerTP, Epochs: EpochList{{1 << 60, 0, 1}}}).AppendTo(nil)),
		"number of a note":         join([]byte{entryFormat, kindNumber, 5}, (&NoteOp{TP: ledgerTP}).AppendTo(nil)),
		"number of a number":       join([]byte{entryFormat, kindNumber, 5}, (&ResetOp{Number: 1, TP: ledgerTP}).AppendTo(nil)),
		"number of nothing":        {entryFormat, kindNumber, 5},
		"number zero":              join([]byte{entryFormat, kindNumber, 0}, (&ResetOp{TP: ledgerTP}).AppendTo(nil)),
		"number out of reason":     join([]byte{entryFormat}, (&ResetOp{Number: maxEpoch + 1, TP: ledgerTP}).AppendTo(nil)),
		"id behind next":           encodeOps([]Op{&RestoreMidsOp{TP: ledgerTP, Next: 5, Mids: []MidEntry{{Offset: 5}}}}),
		"ids at one offset":        encodeOps([]Op{&RestoreMidsOp{TP: ledgerTP, Next: 5, Mids: []MidEntry{{Offset: 3}, {Offset: 3}}}}),
		"ids' offsets fall":        encodeOps([]Op{&RestoreMidsOp{TP: ledgerTP, Next: 5, Mids: []MidEntry{{Offset: 3}, {Offset: 2}}}}),
		"repeat behind next":       encodeOps([]Op{&RestoreMidsOp{TP: ledgerTP, Next: 5, Dropped: []port.Offset{1, 5}}}),
		"ids beyond the window":    encodeOps([]Op{restoreOfMany(MidWindowSize+1, 0)}),
		"repeats beyond bounds":    encodeOps([]Op{restoreOfMany(0, maxDropped+1)}),
		"revocation by nothing":    join([]byte{entryFormat}, (&RevokeOp{Revocations: []port.Revocation{{By: 3, Value: "x"}}}).AppendTo(nil)),
		"revocation of nobody":     join([]byte{entryFormat}, (&RevokeOp{Revocations: []port.Revocation{{By: port.BySubject}}}).AppendTo(nil)),
		"revocation of too much":   join([]byte{entryFormat}, (&RevokeOp{Revocations: []port.Revocation{{By: port.BySubject, Value: strings.Repeat("x", port.MaxRevocationValue+1)}}}).AppendTo(nil)),
		"revocation not in UTF-8":  join([]byte{entryFormat}, (&RevokeOp{Revocations: []port.Revocation{{By: port.BySubject, Value: "\xff"}}}).AppendTo(nil)),
		"revocation for ever":      join([]byte{entryFormat}, (&RevokeOp{Revocations: []port.Revocation{{By: port.BySubject, Value: "x", At: 1, Until: port.MaxUnixMs + 1}}}).AppendTo(nil)),
		"revoked at no time":       join([]byte{entryFormat, kindRevoke}, huge, []byte{0}),
		"revocations beyond input": join([]byte{entryFormat, kindRevoke, 0}, huge),
		"partition over 31 bits":   join([]byte{entryFormat, kindNote, 1, 't'}, huge, []byte{1, 0}),
	} {
		if ops, err := DecodeEntry(b); err == nil {
			t.Errorf("%s: accepted as %+v", name, ops)
		}
	}
}

// restoreOfMany returns a RestoreMidsOp with this many ids and repeats.
func restoreOfMany(mids, dropped int) *RestoreMidsOp {
	o := &RestoreMidsOp{TP: ledgerTP, Next: 1 << 40}
	for i := range mids {
		o.Mids = append(o.Mids, MidEntry{Key: MidKey{byte(i), byte(i >> 8)}, Offset: port.Offset(i) << 20})
	}
	for i := range dropped {
		o.Dropped = append(o.Dropped, port.Offset(i)<<20)
	}
	return o
}

// The largest RestoreMidsOp is far below the size at which an entry is closed.
func TestRecallFitsAnEntry(t *testing.T) {
	b := encodeOps([]Op{restoreOfMany(MidWindowSize, maxDropped)})
	if _, err := DecodeEntry(b); err != nil || len(b) > MaxEntryBytes/2 {
		t.Errorf("%d bytes: %v", len(b), err)
	}
}

// A count in the input never makes the decoder allocate more than a few times the input's size.
func TestEntryAllocationBounded(t *testing.T) {
	body := make([]byte, 1<<16)
	claim := append(NewEntry(0), kindBatch)
	claim = appendTP(claim, ledgerTP)
	claim = append(claim, 0, 2, 1, 0xff, 0xff, 0xff, 0xff, 0x0f)
	claim = append(claim, body...)
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	for range 10 {
		if _, err := DecodeEntry(claim); err == nil {
			t.Fatal("an impossible count is accepted")
		}
	}
	runtime.ReadMemStats(&after)
	if got := (after.TotalAlloc - before.TotalAlloc) / 10; got > 64<<10 {
		t.Fatalf("%d bytes allocated for an impossible count", got)
	}
}

func sampleLedgers(partitions, mids int) map[port.TopicPartition]*Ledger {
	m := make(map[port.TopicPartition]*Ledger)
	for p := range int32(partitions) {
		l := new(Ledger)
		l.Start(3, StartOp{Topic: port.TopicID{1, byte(p)}, Partitions: int32(partitions), AtStart: int32(partitions), First: 1000})
		for i := range mids {
			o := l.Next()
			l.Batch(3, BatchOp{From: o, Next: o + 2, Records: []port.Record{midRecord(o, "u", fmt.Sprint(i%(mids-1)))}})
		}
		for term := port.Term(4); term < 7; term++ {
			l.Batch(term, BatchOp{From: l.Next(), Next: l.Next() + 1000, Leader: port.LeaderEpoch(term)})
		}
		l.Note(NoteOp{Partitions: int32(partitions), Scattered: p%2 == 0})
		m[port.TopicPartition{Topic: "prices", Partition: p}] = l
	}
	return m
}

func TestSnapshotRoundTripAndSize(t *testing.T) {
	for _, mids := range []int{0, 30} {
		m := sampleLedgers(12, mids)
		b := EncodeSnapshot(m, nil)
		if mids == 0 && len(b) >= 4<<10 {
			t.Errorf("12 partitions take %d bytes", len(b))
		}
		got, _, _, err := DecodeSnapshot(b)
		if err != nil || len(got) != 12 {
			t.Fatalf("%d ledgers, %v", len(got), err)
		}
		if !bytes.Equal(EncodeSnapshot(got, nil), b) {
			t.Fatal("the restored state has another encoding")
		}
		for tp, l := range m {
			g := got[tp]
			for i := range l.mids.ring {
				l.mids.ring[i].RecordKey = KeyHash{} // It is not stored.
			}
			if g.topic != l.topic || g.term != l.term || g.partitions != l.partitions || g.atStart != l.atStart || !reflect.DeepEqual(g.leaders, l.leaders) || g.scattered != l.scattered ||
				!reflect.DeepEqual(g.epochs, l.epochs) || !reflect.DeepEqual(g.dropped, l.dropped) ||
				!reflect.DeepEqual(g.mids.entries(), l.mids.entries()) {
				t.Fatalf("%v: got %+v, want %+v", tp, g, l)
			}
		}
		step := max(1, len(b)/3000)
		for n := 0; n < len(b); n += step {
			if _, _, _, err := DecodeSnapshot(b[:n]); err == nil {
				t.Fatalf("cut at %d of %d bytes is accepted", n, len(b))
			}
		}
		if _, _, _, err := DecodeSnapshot(append(b, 0)); err == nil {
			t.Fatal("a snapshot with an additional byte is accepted")
		}
	}
	if got, _, _, err := DecodeSnapshot(EncodeSnapshot(nil, nil)); err != nil || len(got) != 0 {
		t.Fatalf("empty group: %v %v", got, err)
	}
	if _, _, _, err := DecodeSnapshot([]byte{7, 0}); err == nil || !strings.Contains(err.Error(), "format 7") {
		t.Fatalf("unknown format: %v", err)
	}
}

func TestMetadataRoundTrip(t *testing.T) {
	l := sampleLedgers(1, 0)[port.TopicPartition{Topic: "prices", Partition: 0}]
	s := l.Metadata(numberOrigin)
	o, ours, err := ParseMetadata(s, l.Next())
	want := StartOp{Topic: l.topic, AtStart: 1, Scattered: true, First: l.Next(), Epochs: l.epochs, Leaders: l.leaders}
	if err != nil || !ours || !reflect.DeepEqual(o, want) {
		t.Fatalf("got %+v %v %v, want %+v", o, ours, err, want)
	}
	if _, ours, err := ParseMetadata(s, l.Next()+1); err == nil || ours {
		t.Fatal("the metadata of another offset is accepted")
	}
	for n := range s {
		if _, ours, _ := ParseMetadata(s[:n], l.Next()); ours {
			t.Fatalf("cut at %d of %d bytes is accepted", n, len(s))
		}
	}
	for _, foreign := range []string{"", "x", "tw2:AAAA", "{}"} {
		if _, ours, err := ParseMetadata(foreign, 3); ours || err != nil {
			t.Errorf("%q: ours %v, %v", foreign, ours, err)
		}
	}
	if _, ours, err := ParseMetadata("tw1:***", 3); ours || err == nil {
		t.Error("malformed base64 is accepted")
	}
}

// The metadata of a commit has all offsets and the newest epochs within Kafka's limit, however old the
// ledger is.
func TestMetadataOfAnOldLedgerFits(t *testing.T) {
	l := new(Ledger)
	l.Start(1, StartOp{First: 1 << 60})
	for term := port.Term(2); term < 2*MaxEpochs; term++ {
		l.Batch(term, BatchOp{From: l.Next(), Next: l.Next() + 1<<40})
	}
	s := l.Metadata(numberOrigin)
	o, ours, err := ParseMetadata(s, l.Next())
	epochs := o.Epochs
	if len(s) > maxMetadata || err != nil || !ours {
		t.Fatalf("%d bytes, ours %v, %v", len(s), ours, err)
	}
	if len(s) < maxMetadata/2 || !isShortened(epochs, l.epochs) {
		t.Fatalf("%d of %d epochs in %d bytes", len(epochs), len(l.epochs), len(s))
	}
}

func FuzzEntry(f *testing.F) {
	f.Add(encodeOps(sampleOps()))
	for _, o := range sampleOps() {
		f.Add(encodeOps([]Op{o}))
	}
	f.Add(encodeOps([]Op{sampleMove(), &FailoverOp{TP: storyPartition, Failover: 9}}))
	f.Add(encodeOps(append([]Op{sampleOps()[0], &RecoverOp{}}, sampleOps()...)))
	f.Fuzz(func(t *testing.T, b []byte) {
		ops, err := DecodeEntry(b)
		if err != nil {
			return
		}
		again, err := DecodeEntry(encodeOps(ops))
		if err != nil || !reflect.DeepEqual(again, ops) {
			t.Fatalf("%v: %+v encodes to %+v", err, ops, again)
		}
		l := new(Ledger) // everything that can be decoded can be applied
		for i, o := range ops {
			term := port.Term(i)
			switch o := o.(type) {
			case *StartOp:
				l.Start(term, *o)
			case *BatchOp:
				if s, ok := l.Batch(term, *o); ok {
					mustRiseTo(t, s)
				}
			case *ResetOp:
				l.Reset(term, *o)
			case *NoteOp:
				l.Note(*o)
			case *RestoreMidsOp:
				l.RestoreMids(*o)
			case *RevokeOp:
				mustRevoke(t, o)
			case *MoveOp:
				l.Move(*o)
				l.Resolve(at(5, 3))
			case *FailoverOp:
				l.NoteFailover(*o)
			case *RecoverOp:
				l.Recover()
			}
			if l.Started() {
				checkLedger(t, l)
			}
		}
	})
}

func mustRiseTo(t *testing.T, s Stamped) {
	last := port.Position{}
	for _, p := range s.Positions {
		if !p.After(last) {
			t.Fatalf("positions do not increase: %v", s.Positions)
		}
		last = p
	}
	if last.After(s.Head) || len(s.Positions) != len(s.Records) {
		t.Fatalf("%d records with %d positions up to %v, head %v", len(s.Records), len(s.Positions), last, s.Head)
	}
}

// checkLedger calls every read method of a ledger that was decoded from foreign bytes.
func checkLedger(t *testing.T, l *Ledger) {
	for i, e := range l.epochs {
		if e.First < 0 || e.End < e.First || e.Epoch == 0 || i > 0 && e.Epoch <= l.epochs[i-1].Epoch {
			t.Fatalf("epochs %v", l.epochs)
		}
		l.epochs.Resolve(at(e.Epoch, 0))
		l.epochs.Resolve(at(e.Epoch, 1<<63+1))
		l.epochs.before(e.End)
		l.epochs.Position(e.First)
	}
	l.epochs.Resolve(port.Position{})
	l.epochs.Resolve(at(1<<63+l.epochs[0].Epoch, 3))
	if len(l.epochs) > MaxEpochs || len(l.dropped) > maxDropped || len(l.mids.ring) > MidWindowSize {
		t.Fatal("a list of the ledger is longer than its limit")
	}
}

func FuzzSnapshot(f *testing.F) {
	f.Add(EncodeSnapshot(nil, nil))
	f.Add(EncodeSnapshot(sampleLedgers(1, 0), nil))
	f.Add(EncodeSnapshot(sampleLedgers(3, 5), nil))
	f.Add(EncodeSnapshot(sampleLedgers(1, 0), sampleRevocations()))
	moved := new(Ledger)
	moved.Move(*sampleMove())
	f.Add(EncodeSnapshot(map[port.TopicPartition]*Ledger{storyPartition: moved}, nil))
	recovering := sampleLedgers(2, 0)
	for _, l := range recovering {
		l.Recover()
	}
	f.Add(EncodeSnapshot(recovering, nil))
	f.Fuzz(func(t *testing.T, b []byte) {
		m, revoked, _, err := DecodeSnapshot(b)
		if err != nil {
			return
		}
		for _, l := range m {
			checkLedger(t, l)
		}
		if len(revoked) > port.MaxRevocations {
			t.Fatalf("%d revocations", len(revoked))
		}
		for _, r := range revoked.List() {
			if err := r.Validate(); err != nil {
				t.Fatalf("%+v: %v", r, err)
			}
		}
		again, also, _, err := DecodeSnapshot(EncodeSnapshot(m, revoked))
		if err != nil || !maps.Equal(also, revoked) || !bytes.Equal(EncodeSnapshot(again, also), EncodeSnapshot(m, revoked)) {
			t.Fatalf("does not encode to itself: %v", err)
		}
	})
}

func FuzzMetadata(f *testing.F) {
	for _, l := range sampleLedgers(2, 0) {
		f.Add(l.Metadata(numberOrigin), int64(l.Next()))
	}
	f.Add("tw1:", int64(0))
	f.Add("tw1:"+base64.RawURLEncoding.EncodeToString(make([]byte, 20)), int64(0))
	f.Fuzz(func(t *testing.T, s string, offset int64) {
		o, ours, err := ParseMetadata(s, port.Offset(offset))
		if !ours || err != nil {
			return
		}
		l := new(Ledger)
		l.Start(1, o)
		checkLedger(t, l)
		if l.Next() != port.Offset(offset) {
			t.Fatalf("next %d, committed %d", l.Next(), offset)
		}
		if m := l.Metadata(numberOrigin); len(m) > maxMetadata {
			t.Fatalf("%d bytes", len(m))
		}
	})
}
