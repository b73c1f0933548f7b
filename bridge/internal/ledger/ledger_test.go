package ledger

import (
	"bytes"
	"fmt"
	"reflect"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/tidewire/tidewire/bridge/port"
)

var ledgerTP = port.TopicPartition{Topic: "t", Partition: 3}

func at(e port.Epoch, s port.Seqno) port.Position { return port.Position{Epoch: e, Seqno: s} }

// ledgerBytes is the snapshot of one ledger.
func ledgerBytes(l *Ledger) []byte {
	return EncodeSnapshot(map[port.TopicPartition]*Ledger{ledgerTP: l}, nil)
}

func restored(t interface{ Fatalf(string, ...any) }, b []byte) *Ledger {
	ledgers, _, _, err := DecodeSnapshot(b)
	if err != nil {
		t.Fatalf("restore: %v", err)
	}
	return ledgers[ledgerTP]
}

// midRecord returns a record with the headers of a publish.
func midRecord(o port.Offset, user, mid string) port.Record {
	r := port.Record{Offset: o, Timestamp: int64(o) * 10, Key: []byte("k"), Value: fmt.Appendf(nil, "v%d", o)}
	if mid != "" {
		r.Headers = append(r.Headers, port.Header{Key: port.HeaderMid, Value: []byte(mid)})
	}
	if user != "" {
		r.Headers = append(r.Headers, port.Header{Key: port.HeaderUser, Value: []byte(user)})
	}
	return r
}

// ledgerRun applies the same random operations to two ledgers and their twin. The second ledger is
// sometimes replaced by a copy restored from its snapshot.
type ledgerRun struct {
	t     *rapid.T
	a, b  *Ledger
	w     *twin
	term  port.Term
	fresh int // how many new message ids were used
	// leader is the leader epoch in Kafka of the next batch.
	leader port.LeaderEpoch
}

func (r *ledgerRun) draw(lo, hi int, what string) int { return rapid.IntRange(lo, hi).Draw(r.t, what) }

// number returns the number for the epoch that an operation may open. It may be 0, for none, or too
// low.
func (r *ledgerRun) number() port.Epoch {
	if !r.a.numbered {
		return 0
	}
	return max(0, r.w.epoch-2) + port.Epoch(r.draw(0, 9, "number"))
}

// batch is a run of offsets near next. Most often it follows next; otherwise it overlaps, repeats
// or leaves a hole that the ledger must refuse. Not every offset has a record.
func (r *ledgerRun) batch() {
	if r.draw(0, 5, "new term") == 0 {
		r.term++
	}
	shift := 0
	switch r.draw(0, 6, "where") {
	case 0:
		shift = -r.draw(1, 12, "back")
	case 1:
		shift = r.draw(1, 3, "ahead")
	}
	op := BatchOp{Number: r.number(), TP: ledgerTP, From: max(0, r.w.next+port.Offset(shift))}
	n := r.draw(0, 8, "offsets")
	if r.draw(0, 30, "burst") == 0 {
		n = MidWindowSize + 50 // no old id stays in the window
	}
	op.Next = op.From + port.Offset(n)
	switch r.draw(0, 6, "leader") {
	case 0:
		r.leader += port.LeaderEpoch(r.draw(1, 2, "leaders"))
		op.Leader = r.leader
	case 1:
		op.Leader = port.NoLeaderEpoch
	default:
		op.Leader = r.leader
	}
	for o := op.From; o < op.Next; o++ {
		switch {
		case n > 20:
			r.fresh++
			op.Records = append(op.Records, midRecord(o, "", fmt.Sprint("fresh", r.fresh)))
		case r.draw(0, 3, "hole") > 0:
			user := []string{"", "u", "v"}[r.draw(0, 2, "user")]
			mid := []string{"", "", "m1", "m2", "m3"}[r.draw(0, 4, "mid")]
			op.Records = append(op.Records, midRecord(o, user, mid))
		}
	}
	next := r.w.next
	records, positions, repeats, ok := r.w.batch(r.term, op)
	for _, l := range []*Ledger{r.a, r.b} {
		before := ledgerBytes(l)
		s, lok := l.Batch(r.term, op)
		if lok != ok {
			r.t.Fatalf("batch [%d,%d) at next %d: accepted %v", op.From, op.Next, next, lok)
		}
		if !ok || op.Next <= next {
			if !bytes.Equal(before, ledgerBytes(l)) {
				r.t.Fatalf("batch [%d,%d) at next %d changed the ledger", op.From, op.Next, next)
			}
			if len(s.Records) != 0 {
				r.t.Fatalf("batch [%d,%d) at next %d gave records", op.From, op.Next, next)
			}
			continue
		}
		if len(records)+len(s.Records) > 0 && !reflect.DeepEqual(records, s.Records) ||
			len(positions)+len(s.Positions) > 0 && !reflect.DeepEqual(positions, s.Positions) ||
			s.Repeats != repeats || s.Head != r.w.head() {
			r.t.Fatalf("batch [%d,%d): got %+v, want %v %v, %d repeats, head %v", op.From, op.Next, s, records, positions, repeats, r.w.head())
		}
	}
}

// reset truncates the log, skips ahead or starts again at 0. Sometimes the operation is out of
// date.
func (r *ledgerRun) reset() {
	op := ResetOp{Number: r.number(), TP: ledgerTP, Topic: r.w.topic, Expect: r.w.next, Reason: port.ReasonTruncated}
	switch r.draw(0, 3, "reset") {
	case 0:
		op.First = max(0, r.w.next-port.Offset(r.draw(0, 25, "back")))
	case 1:
		op.First = r.w.next + port.Offset(r.draw(0, 20, "forward"))
	case 2:
		op.Topic[0]++
		op.First = port.Offset(r.draw(0, 10, "first of another topic"))
	case 3:
		op.Expect += port.Offset(r.draw(1, 2, "late"))
	}
	if r.draw(0, 1, "new term") == 0 {
		r.term++
	}
	r.leader++
	want := r.w.reset(r.term, op)
	for _, l := range []*Ledger{r.a, r.b} {
		if l.Reset(r.term, op) != want {
			r.t.Fatalf("reset %+v: want %v", op, want)
		}
	}
}

// adopt replaces the ledgers by ones that adopt the metadata of the group's commits.
func (r *ledgerRun) adopt() {
	m := r.a.Metadata(numberOrigin)
	if len(m) > maxMetadata {
		r.t.Fatalf("metadata of %d bytes", len(m))
	}
	op, ours, err := ParseMetadata(m, r.w.next)
	if err != nil || !ours {
		r.t.Fatalf("parse metadata: ours %v, %v", ours, err)
	}
	told := len(r.a.epochs)
	if r.a.Adopted() { // a second time in a row: the commits already have the next epoch, although it has no records
		r.w.open(0, 0, r.w.next)
		told++
	}
	if told <= 64 && len(op.Epochs) != told {
		r.t.Fatalf("metadata holds %d of %d epochs", len(op.Epochs), told)
	}
	r.w.reborn(len(op.Epochs), 4)
	extended := r.draw(0, 5, "given out after the commit")
	r.w.extend(extended)
	op.TP, op.Partitions = ledgerTP, 4
	op.Epochs[len(op.Epochs)-1].End += port.Offset(extended)
	op.First = r.w.next
	r.a, r.b = new(Ledger), new(Ledger)
	for _, l := range []*Ledger{r.a, r.b} {
		if !l.Start(r.term, op) {
			r.t.Fatalf("start from metadata refused")
		}
		if l.topic != r.w.topic {
			r.t.Fatalf("topic id %v from metadata, want %v", l.topic, r.w.topic)
		}
	}
}

// restoreMids adds ids of an earlier cluster, most often when the ledger accepts them.
func (r *ledgerRun) restoreMids() {
	if r.w.term != 0 && r.draw(0, 3, "in vain") > 0 {
		r.adopt()
	}
	rec := &RestoreMidsOp{TP: ledgerTP, Next: r.w.next}
	if r.draw(0, 5, "elsewhere") == 0 {
		rec.Next += port.Offset(r.draw(1, 2, "ahead"))
	}
	var mids []twinMid
	n := min(port.Offset(r.draw(0, 6, "ids")), rec.Next)
	for o := rec.Next - n; o < rec.Next; o++ {
		m := midRecord(o, "u", fmt.Sprint("m", o%5)) // some occur twice
		id, _ := twinID(m)
		if slices.ContainsFunc(mids, func(w twinMid) bool { return w.id == id }) {
			rec.Dropped = append(rec.Dropped, o)
			continue
		}
		k, _ := MidOf(ledgerTP.Topic, m)
		mids, rec.Mids = append(mids, twinMid{id, o}), append(rec.Mids, MidEntry{Key: k, Offset: o})
	}
	ops, err := DecodeEntry(encodeOps([]Op{rec}))
	if err != nil {
		r.t.Fatalf("restoreMids: %v", err)
	}
	want := r.w.restoreMids(rec.Next, mids, rec.Dropped)
	for _, l := range []*Ledger{r.a, r.b} {
		if l.RestoreMids(*ops[0].(*RestoreMidsOp)) != want {
			r.t.Fatalf("restoreMids at %d, the ledger at %d: want %v", rec.Next, l.Next(), want)
		}
	}
}

// terms opens epochs until old ones are merged.
func (r *ledgerRun) terms() {
	for range r.draw(1, MaxEpochs+20, "terms") {
		r.term++
		op := BatchOp{TP: ledgerTP, From: r.w.next, Next: r.w.next + 1, Leader: r.leader, Records: []port.Record{midRecord(r.w.next, "", "")}}
		r.w.batch(r.term, op)
		r.a.Batch(r.term, op)
		r.b.Batch(r.term, op)
	}
}

func (r *ledgerRun) check() {
	for _, l := range []*Ledger{r.a, r.b} {
		if l.Next() != r.w.next || l.Head() != r.w.head() || l.Next() != l.epochs.Last().End {
			r.t.Fatalf("next %d head %v, want %d %v", l.Next(), l.Head(), r.w.next, r.w.head())
		}
		if len(l.epochs) > MaxEpochs || l.epochs[0].Epoch != r.w.oldest {
			r.t.Fatalf("%d epochs from %d on, want from %d", len(l.epochs), l.epochs[0].Epoch, r.w.oldest)
		}
		for i := range l.epochs {
			if i > 0 && l.epochs[i].Epoch <= l.epochs[i-1].Epoch || l.epochs[i].End < l.epochs[i].First {
				r.t.Fatalf("epochs do not increase: %v", l.epochs)
			}
		}
		if len(l.dropped)+len(r.w.dropped) > 0 && !slices.Equal(l.dropped, r.w.dropped) {
			r.t.Fatalf("dropped %v, want %v", l.dropped, r.w.dropped)
		}
		if want := r.w.leaderList(); len(l.leaders)+len(want) > 0 && !slices.Equal(l.leaders, want) {
			r.t.Fatalf("leader epochs %v, want %v", l.leaders, want)
		}
		mids := l.mids.entries()
		if len(mids) != len(r.w.mids) || len(l.mids.index) != len(mids) {
			r.t.Fatalf("%d mids (%d in the index), want %d", len(mids), len(l.mids.index), len(r.w.mids))
		}
		for i, m := range mids {
			if o, ok := l.mids.Find(m.Key); !ok || o != m || o.Offset != r.w.mids[i].off {
				r.t.Fatalf("mid %d at %d, found at %d (%v), want %d", i, m.Offset, o.Offset, ok, r.w.mids[i].off)
			}
		}
	}
	if !bytes.Equal(ledgerBytes(r.a), ledgerBytes(r.b)) {
		r.t.Fatalf("the same operations gave different states")
	}
	switch r.draw(0, 5, "look") {
	case 0:
		r.b = restored(r.t, ledgerBytes(r.b))
	case 1:
		r.checkPositions()
	}
}

// checkPositions compares offsets and positions with the history, in both directions.
func (r *ledgerRun) checkPositions() {
	l := r.a
	var old []port.Record
	var want []port.Record
	alive := r.w.alive()
	for o, e := range alive {
		if e.pos.Epoch < r.w.oldest {
			continue
		}
		old = append(old, port.Record{Offset: o})
		if e.rec || !slices.Contains(r.w.dropped, o) {
			want = append(want, port.Record{Offset: o})
		}
		pos, ok := l.epochs.Position(o)
		if !ok || pos != e.pos {
			r.t.Fatalf("offset %d has position %v (%v), want %v", o, pos, ok, e.pos)
		}
		before := l.epochs.before(o)
		if before != at(e.pos.Epoch, e.pos.Seqno-1) {
			r.t.Fatalf("before %d is %v, the record is at %v", o, before, e.pos)
		}
		if on, ok := l.epochs.Resolve(before); !ok || on.Next != o {
			r.t.Fatalf("a reader before %d continues at %+v (%v)", o, on, ok)
		}
	}
	if b := l.Before(r.w.next); b != r.w.head() {
		r.t.Fatalf("before next is %v, the head is %v", b, r.w.head())
	}
	s := l.StampOld(old, r.w.next)
	if len(s.Records) != len(want) {
		r.t.Fatalf("%d old records stamped, want %d", len(s.Records), len(want))
	}
	for i, rec := range s.Records {
		if s.Positions[i] != alive[rec.Offset].pos {
			r.t.Fatalf("old record %d stamped %v, want %v", rec.Offset, s.Positions[i], alive[rec.Offset].pos)
		}
	}
}

// checkResolve resolves one position.
func (r *ledgerRun) checkResolve(p port.Position) {
	got, ok := r.a.epochs.Resolve(p)
	want, wantOK := r.w.resolve(p)
	if ok != wantOK || ok && got != want {
		r.t.Fatalf("resolve %v: %+v %v, want %+v %v\nepochs %v", p, got, ok, want, wantOK, r.a.epochs)
	}
}

func TestLedgerAgainstTwin(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		r := &ledgerRun{t: t, a: new(Ledger), b: new(Ledger), w: new(twin), term: 1}
		if _, ok := r.a.Batch(1, BatchOp{Next: 1}); ok || r.a.Reset(1, ResetOp{}) || r.a.Note(NoteOp{Partitions: 1}) {
			t.Fatalf("a ledger accepted an operation before its start")
		}
		start := StartOp{TP: ledgerTP, Partitions: 4, First: port.Offset(r.draw(0, 50, "first"))}
		if r.draw(0, 1, "numbers") == 1 {
			start.Number = port.Epoch(r.draw(2, 9, "number"))
		}
		r.w.start(1, start)
		r.a.Start(1, start)
		r.b.Start(1, start)
		if r.a.Start(2, start) {
			t.Fatalf("the ledger accepted a second start")
		}
		long := r.draw(0, 20, "many epochs") == 0
		for range r.draw(1, 25, "steps") {
			switch k := r.draw(0, 13, "op"); {
			case k <= 7:
				r.batch()
			case k <= 10:
				r.reset()
			case k == 11:
				r.adopt()
			case k == 12:
				r.restoreMids()
			case long:
				r.terms()
			}
			r.check()
		}
		r.checkPositions()
		// Every position that was ever assigned, or some of them if there are many, and some that
		// never were.
		step := 1 + len(r.w.history)/50
		for i := 0; i < len(r.w.history); i += step {
			r.checkResolve(r.w.history[i].pos)
		}
		r.checkResolve(port.Position{})
		r.checkResolve(at(0, 1))
		for range 20 {
			r.checkResolve(at(port.Epoch(r.draw(0, int(r.w.epoch)+1, "epoch")), port.Seqno(r.draw(0, 60, "seqno"))))
		}
		for _, e := range r.a.epochs { // just past the end of each epoch
			r.checkResolve(at(e.Epoch, port.Seqno(e.End-e.First)+1))
			r.checkResolve(at(e.Epoch, 1<<63))
		}
	})
}
