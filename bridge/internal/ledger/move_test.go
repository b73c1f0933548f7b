package ledger

import (
	"fmt"
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/tidewire/tidewire/bridge/port"
)

// A story is a partition with its ledger and readers, through several moves. A record is known by its number.
type story struct {
	t      *testing.T
	rng    *rand.Rand
	ledger Ledger
	index  TimeIndex
	term   port.Term
	number port.Epoch
	log    []int         // the record at each offset; noRecord for a transaction marker
	times  map[int]int64 // by record
	clock  int64
	// readers have all records up to a number, and a position.
	readers []storyReader
}

type storyReader struct {
	at  port.Position
	has int
}

const noRecord = -1

var storyPartition = port.TopicPartition{Topic: "t"}

func newStory(t *testing.T, seed uint64) *story {
	s := &story{t: t, rng: rand.New(rand.NewPCG(seed, 0)), term: 1, number: 100, times: map[int]int64{}, clock: 1_000_000}
	s.write(s.rng.IntN(50), false)
	s.ledger.Start(s.term, StartOp{Number: s.nextNumber(), TP: storyPartition, Topic: port.TopicID{1}, Partitions: 1, First: port.Offset(len(s.log))})
	s.readers = append(s.readers, storyReader{s.ledger.Head(), len(s.times) - 1})
	return s
}

func (s *story) nextNumber() port.Epoch {
	s.number += 10
	return s.number
}

// write appends records. If they are disorderly, some have equal or earlier timestamps, and markers lie between them.
func (s *story) write(count int, isDisorderly bool) {
	for range count {
		record := len(s.times)
		s.clock += 300
		s.times[record] = s.clock
		if isDisorderly && s.rng.IntN(3) == 0 {
			s.times[record] -= 300 * s.rng.Int64N(20)
		}
		s.log = append(s.log, record)
		if isDisorderly && s.rng.IntN(5) == 0 {
			s.log = append(s.log, noRecord)
		}
	}
}

func (s *story) record(offset int) port.Record {
	return port.Record{Offset: port.Offset(offset), Timestamp: s.times[s.log[offset]], Value: fmt.Append(nil, s.log[offset])}
}

// read lets the ledger read to the end of the log, and leaves a reader after each record.
func (s *story) read() {
	for int(s.ledger.Next()) < len(s.log) {
		if s.rng.IntN(10) == 0 {
			s.term++
		}
		op := BatchOp{Number: s.nextNumber(), TP: storyPartition, From: s.ledger.Next(), Leader: port.NoLeaderEpoch}
		op.Next = min(op.From+1+port.Offset(s.rng.IntN(5)), port.Offset(len(s.log)))
		for o := op.From; o < op.Next; o++ {
			if s.log[o] != noRecord {
				op.Records = append(op.Records, s.record(int(o)))
			}
		}
		stamped, _ := s.ledger.Batch(s.term, op)
		s.index.Add(&s.ledger, op.From, op.Records, time.UnixMilli(s.clock))
		for i, r := range stamped.Records {
			s.readers = append(s.readers, storyReader{stamped.Positions[i], slices.Max(s.log[:r.Offset+1])})
		}
	}
}

// failOver replaces the log by a mirror that lacks the first and the last records, and has some twice.
func (s *story) failOver(lag int, hasDuplicates bool) {
	var mirror []int
	records := slices.DeleteFunc(slices.Clone(s.log), func(r int) bool { return r == noRecord })
	records = records[:max(0, len(records)-lag)]
	for i := min(s.rng.IntN(20), len(records)); i < len(records); i++ {
		mirror = append(mirror, records[i])
		if hasDuplicates && s.rng.IntN(40) == 0 {
			mirror = append(mirror, mirror[max(0, len(mirror)-1-s.rng.IntN(8)):]...)
		}
	}
	s.log = mirror
	s.write(s.rng.IntN(10), false) // Producers have failed over first.
	var matches []Match
	for _, sample := range s.index.Samples(&s.ledger) {
		at := slices.IndexFunc(s.log, func(r int) bool { return s.times[r] >= sample.Timestamp })
		if at >= 0 && s.times[s.log[at]] == sample.Timestamp && Checksum(new(s.record(at))) == sample.Checksum {
			matches = append(matches, Match{sample, port.Offset(at)})
		}
	}
	s.move(s.ledger.Mirror(matches, nil, 0, port.Offset(len(s.log))), port.ReasonFailover)
}

// move applies a move by way of an entry, and then replaces the ledger by its snapshot.
func (s *story) move(translation Translation, reason string) {
	op := s.ledger.PlanMove(translation)
	op.TP, op.Number, op.Reason = storyPartition, s.nextNumber(), reason
	ops, err := DecodeEntry(op.AppendTo(NewEntry(0)))
	if err != nil || !reflect.DeepEqual(ops, []Op{op}) {
		s.t.Fatalf("the entry of %+v gives %+v, %v", op, ops, err)
	}
	if !s.ledger.Move(*op) || s.ledger.Move(*op) {
		s.t.Fatal("a move must be applied, and only once")
	}
	ledgers, _, _, err := DecodeSnapshot(EncodeSnapshot(map[port.TopicPartition]*Ledger{storyPartition: &s.ledger}, nil))
	if err != nil {
		s.t.Fatal(err)
	}
	s.ledger = *ledgers[storyPartition]
}

// resume returns how many records a reader misses and how many it gets again.
func (s *story) resume(r storyReader) (missed, again int) {
	_, onward, known := s.ledger.Resolve(r.at)
	if !known || (onward.Moved != "") != (r.at.Epoch < s.ledger.LastMove()) {
		s.t.Fatalf("%v is resolved as %+v, known %v", r.at, onward, known)
	}
	const scale = Scale(4)
	scaled := port.Position{Epoch: r.at.Epoch, Seqno: r.at.Seqno * port.Seqno(scale)}
	if _, mapped, _ := scale.Ledger(&s.ledger).Resolve(scaled); mapped.Next != scale.Edge(onward.Next) {
		s.t.Fatalf("%v continues at %d, but in a mapping at %d", r.at, onward.Next, mapped.Next)
	}
	for o, record := range s.log {
		switch {
		case record == noRecord:
		case o >= int(onward.Next) && record <= r.has:
			again++
		case o < int(onward.Next) && record > r.has && !slices.Contains(s.log[onward.Next:], record):
			missed++
		}
	}
	return missed, again
}

func TestNoReaderMissesARecordAfterMoves(t *testing.T) {
	for seed := range uint64(300) {
		s := newStory(t, seed)
		for range 3 {
			s.write(s.rng.IntN(120), true)
			s.read()
			if s.rng.IntN(3) == 0 {
				s.move(s.ledger.Seek(port.Offset(s.rng.IntN(len(s.log)+1))), port.ReasonSeek)
			} else {
				s.failOver(s.rng.IntN(30), true)
			}
			for i := 0; i < len(s.readers); i += 1 + s.rng.IntN(5) {
				if missed, _ := s.resume(s.readers[i]); missed > 0 {
					t.Fatalf("seed %d: the reader at %v misses %d records", seed, s.readers[i].at, missed)
				}
			}
		}
	}
}

func TestDuplicatesAfterAFailoverFollowTheMirrorsLag(t *testing.T) {
	for seed, lag := range []int{0, 1, 10, 100, 400} {
		s := newStory(t, uint64(seed))
		s.write(1500, false)
		s.read()
		s.failOver(lag, false)
		// The mirror may lack the first record of the index, and then the first readers get its whole log.
		for i := 400; i < len(s.readers); i += 7 {
			if missed, again := s.resume(s.readers[i]); missed > 0 || again > lag/2+5 {
				t.Fatalf("with a lag of %d, reader %d misses %d records and gets %d again", lag, i, missed, again)
			}
		}
	}
}

func TestTranslatedOffsetCountsOnlyAfterTheLastMatch(t *testing.T) {
	var l Ledger
	l.Start(1, StartOp{Number: 5, First: 1000})
	l.Batch(1, BatchOp{From: 1000, Next: 2000, Leader: port.NoLeaderEpoch})
	match := []Match{{Sample{Offset: 1500}, 500}}
	for _, c := range []struct {
		name    string
		matches []Match
		bound   Bound
		want    port.Offset
	}{
		{"alone", nil, Bound{1900, 880}, 880},
		{"after the match", match, Bound{1900, 880}, 880},
		{"lower than the match", match, Bound{1900, 400}, 500},
		{"before the match", match, Bound{1400, 700}, 500},
		{"of a ledger that had read further", nil, Bound{2001, 900}, 7},
		{"beyond the mirror's end", nil, Bound{2000, 5000}, 950},
	} {
		if got := l.Mirror(c.matches, []Bound{c.bound}, 7, 950).Next; got != c.want {
			t.Errorf("a translated offset %s: the ledger continues at %d, want %d", c.name, got, c.want)
		}
	}
}

func TestMoveOfATopicThatWasCreatedAgain(t *testing.T) {
	var l Ledger
	l.Start(1, StartOp{Number: 5, Topic: port.TopicID{1}, First: 1_000_000})
	l.Reset(1, ResetOp{Number: 6, Topic: port.TopicID{2}, Expect: 1_000_000})
	l.Batch(1, BatchOp{Next: 500, Leader: port.NoLeaderEpoch})
	matches := []Match{{Sample{Offset: 0, IsContiguous: true}, 0}, {Sample{Offset: 499, Records: 499}, 499}}
	for name, translation := range map[string]Translation{"seek": l.Seek(400), "failover": l.Mirror(matches, nil, 0, 500)} {
		moved, op := l.Clone(), l.PlanMove(translation)
		op.Number, op.Reason = 7, name
		moved.Move(*op)
		if _, onward, _ := moved.Resolve(port.Position{Epoch: 6, Seqno: 100}); onward.Next != 100 {
			t.Errorf("after a %s the reader at offset 100 continues at %d", name, onward.Next)
		}
	}
}

// The SDKs of Centrifugo know the position at which they subscribed, and the offset of their last record.
func TestFollowUsesTheEpochsBeforeAMove(t *testing.T) {
	s := newStory(t, 3)
	since := s.ledger.Head()
	s.write(100, false)
	s.read()
	last := s.readers[90].at
	offset, _ := s.ledger.epochs.Offset(last)
	s.failOver(0, false)
	if at, known := s.ledger.Follow(since, offset); at != last || !known {
		t.Errorf("offset %d is at %v, known %v; want %v", offset, at, known, last)
	}
}

func TestTimeIndexOutlastsASeekBackwards(t *testing.T) {
	s := newStory(t, 4)
	s.write(1000, false)
	s.read()
	s.move(s.ledger.Seek(s.ledger.Next()-100), port.ReasonSeek)
	s.read()
	s.failOver(0, false)
	for _, reader := range []int{500, len(s.readers) - 1} {
		if missed, again := s.resume(s.readers[reader]); missed > 0 || again > 200 {
			t.Errorf("reader %d misses %d records and gets %d again", reader, missed, again)
		}
	}
}

func TestSeekForwardsTakesAllReadersAlong(t *testing.T) {
	s := newStory(t, 1)
	s.write(30, false)
	s.read()
	s.write(30, false)
	s.move(s.ledger.Seek(port.Offset(len(s.log))), port.ReasonSeek)
	for _, r := range s.readers {
		if _, onward, _ := s.ledger.Resolve(r.at); int(onward.Next) != len(s.log) || onward.Moved != port.ReasonSeek {
			t.Fatalf("the reader at %v continues with %+v", r.at, onward)
		}
	}
}

func TestTimeIndexIsBoundedAndIgnoresWhatItHasCounted(t *testing.T) {
	var l Ledger
	var x TimeIndex
	l.Start(1, StartOp{Number: 5})
	now := time.UnixMilli(1 << 40)
	for o := range port.Offset(100_000) {
		records := []port.Record{{Offset: o, Timestamp: 1 + int64(o)*1000}}
		if o == 500 {
			records[0].Timestamp = now.Add(time.Hour).UnixMilli()
		}
		l.Batch(1, BatchOp{From: o, Next: o + 1, Leader: port.NoLeaderEpoch, Records: records})
		x.Add(&l, o, records, now)
		x.Add(&l, o, records, now)
	}
	samples := x.Samples(&l)
	if len(samples) != maxTimeEntries || samples[0].Offset != 0 || samples[len(samples)-1].Offset != l.Next()-1 {
		t.Fatalf("samples: %+v", samples)
	}
	for i, s := range samples[1:] {
		if age, gap := l.Next()-s.Offset, s.Offset-samples[i].Offset; gap > age || s.Records != int64(s.Offset) {
			t.Errorf("%+v is %d offsets old, and %d after the sample before it", s, age, gap)
		}
	}
}

func FuzzTimeIndexes(f *testing.F) {
	x := &TimeIndex{entries: []timeEntry{{port.Position{Epoch: 5, Seqno: 1}, 1000, 0, 77, 3}}, last: port.Position{Epoch: 5, Seqno: 2}, records: 2, run: 3}
	indexes := map[port.TopicPartition]*TimeIndex{storyPartition: x}
	file := EncodeTimeIndexes(indexes)
	if got, err := DecodeTimeIndexes(file); err != nil || !reflect.DeepEqual(got, indexes) {
		f.Fatalf("the file gives %v, %v", got, err)
	}
	f.Add(file[:len(file)-4])
	f.Fuzz(func(t *testing.T, content []byte) {
		_, _ = DecodeTimeIndexes(content)
		got, err := DecodeTimeIndexes(withChecksum(slices.Clone(content)))
		if err != nil {
			return
		}
		if again, err := DecodeTimeIndexes(EncodeTimeIndexes(got)); err != nil || !reflect.DeepEqual(again, got) {
			t.Fatalf("%v is read back as %v, %v", got, again, err)
		}
	})
}

func sampleMove() *MoveOp {
	return &MoveOp{
		Number: 9, TP: storyPartition, Reason: port.ReasonFailover, Failover: 7, Partitions: 1, First: 10, Next: 50,
		Segments: []Segment{{From: port.Position{Epoch: 5}, To: 10, Len: 40}}, Former: EpochList{{Epoch: 5, First: 100, End: 140}},
	}
}

// A batch that was made before a move has no number, and may not be synced. So it must not open an epoch.
func TestBatchFromBeforeAMoveIsRefused(t *testing.T) {
	var l Ledger
	l.Start(1, StartOp{Number: 5})
	l.Batch(1, BatchOp{Next: 500})
	op := l.PlanMove(l.Seek(505))
	op.Number, op.Reason = 7, port.ReasonSeek
	l.Move(*op)
	for _, number := range []port.Epoch{0, 8} {
		if _, ok := l.Batch(1, BatchOp{Number: number, From: 500, Next: 510}); ok != (number != 0) {
			t.Errorf("a batch with the number %d is accepted: %v", number, ok)
		}
	}
}
