package ledger

import (
	"encoding/binary"
	"slices"
	"sort"

	"github.com/tidewire/tidewire/bridge/port"
)

// A ledger moves when the cluster fails over to a mirror of its Kafka, where the same records have other offsets,
// and when an operator seeks to another offset. The earlier epochs cannot stay, because their positions would mean
// other records. So a move replaces them by one new epoch, and keeps a table that tells a reader with an earlier
// position where to continue in that epoch. The table errs towards earlier records: a reader may get records
// twice, but misses none that follow its position.

// MoveOp replaces the epochs of a ledger, or starts the ledger. It is refused if the ledger has another topic
// than ExpectTopic, or its last move is another than ExpectMove. Batches may come between its creation and its
// application: their positions count as the last one that Segments know.
type MoveOp struct {
	Number      port.Epoch
	TP          port.TopicPartition
	ExpectTopic port.TopicID
	ExpectMove  port.Epoch
	Reason      string // port.ReasonFailover or port.ReasonSeek
	Failover    Failover
	Topic       port.TopicID
	// Partitions, AtStart and Scattered are those of a StartOp. They count only if the operation starts the ledger.
	Partitions int32
	AtStart    int32
	Scattered  bool
	// First is the first offset that has a position after the move, and Next the one at which reading continues.
	First    port.Offset
	Next     port.Offset
	Segments []Segment
	// Former are the epochs before the move, for readers that know their position only together with an offset.
	Former EpochList
}

// A Failover numbers the Kafka clusters that a cluster has used. It is 0 for the first one, and rises with each failover.
type Failover uint64

// FailoverOp notes that the offsets of a ledger are valid in the Kafka of a failover, so that it need not move.
type FailoverOp struct {
	TP       port.TopicPartition
	Failover Failover
}

// A Segment translates positions from before a move. From and the Len positions after it correspond to To and
// the Len offsets after it. Later positions, up to the next Segment, correspond to the last of these offsets.
type Segment struct {
	From port.Position
	To   port.Offset
	Len  port.Offset
}

// maxSegments limits the table of a move. Readers from before its first Segment start at the move's first offset.
const maxSegments = 2 * MaxEpochs

// lastMove is what a ledger keeps of its last move. It is zero if the ledger has never moved.
type lastMove struct {
	epoch    port.Epoch // the epoch that the move has opened
	first    port.Offset
	reason   string
	segments []Segment // sorted by From, and never changed
	former   EpochList // never changed
}

// translate returns the position in the move's epoch from which a reader with an earlier position continues.
func (m *lastMove) translate(at port.Position) port.Position {
	after := sort.Search(len(m.segments), func(i int) bool { return m.segments[i].From.After(at) })
	if after == 0 {
		return port.Position{Epoch: m.epoch}
	}
	s := m.segments[after-1]
	into := s.Len
	if at.Epoch == s.From.Epoch && at.Seqno-s.From.Seqno < port.Seqno(s.Len) {
		into = port.Offset(at.Seqno - s.From.Seqno)
	}
	return port.Position{Epoch: m.epoch, Seqno: port.Seqno(s.To + into - m.first)}
}

// Follow is EpochList.Follow, also for a reader from before the last move. That reader's offset is a former one too.
func (l *Ledger) Follow(since port.Position, o port.Offset) (p port.Position, known bool) {
	if since.Epoch == 0 || since.Epoch >= l.move.epoch || len(l.move.former) == 0 {
		return l.epochs.Follow(since, o)
	}
	p, _ = l.move.former.Follow(since, o)
	return p, true
}

// LastMove returns the epoch that the ledger's last move has opened, or 0 if it has never moved.
func (l *Ledger) LastMove() port.Epoch { return l.move.epoch }

// Failover returns the number of the Kafka cluster in which the ledger's offsets are valid.
func (l *Ledger) Failover() Failover { return l.failover }

// PlanMove returns the operation that moves the ledger to the offsets that a translation gives. The caller sets its
// number, partition and reason.
func (l *Ledger) PlanMove(t Translation) *MoveOp {
	o := &MoveOp{
		ExpectTopic: l.topic, ExpectMove: l.move.epoch, Failover: l.failover, Topic: l.topic,
		Partitions: l.partitions, AtStart: l.atStart, Scattered: l.scattered, First: t.First, Next: t.Next,
		Former: slices.Clone(l.epochs),
	}
	if t.skips { // Without segments all readers start at First, and no later failover looks further back (StartSample).
		return o
	}
	for _, s := range l.segments() {
		o.Segments = t.appendSegments(o.Segments, s)
	}
	o.Segments = o.Segments[max(0, len(o.Segments)-maxSegments):]
	return o
}

// segments returns the offsets of all positions that the ledger can resolve, including those from before its last move.
func (l *Ledger) segments() []Segment {
	var out []Segment
	// After a truncation the offsets from there on belong to other records, so no earlier position goes beyond it.
	limit := l.Next()
	add := func(s Segment) {
		to := min(s.To, limit)
		out = append(out, Segment{From: s.From, To: to, Len: min(s.Len, limit-to)})
	}
	for _, e := range slices.Backward(l.epochs) {
		// Readers from forgotten epochs after this one must not count as being at its end.
		forgotten := port.Position{Epoch: e.Epoch + 1}
		_, onward, isKnown := l.Resolve(forgotten)
		if !isKnown && onward.Next < e.End {
			add(Segment{From: forgotten, To: onward.Next})
		}
		add(Segment{From: port.Position{Epoch: e.Epoch}, To: e.First, Len: e.End - e.First})
		if e.Epoch == l.move.epoch {
			for _, s := range slices.Backward(l.move.segments) {
				add(s)
			}
		}
		limit = min(limit, e.First)
	}
	slices.Reverse(out)
	return out
}

// Move applies op, and reports whether it has. Afterwards the ledger is like an adopted one: it needs a RestoreMidsOp, and
// its next batch opens an epoch.
func (l *Ledger) Move(op MoveOp) bool {
	epoch := op.Number
	if l.Started() {
		if l.topic != op.ExpectTopic || l.move.epoch != op.ExpectMove {
			return false
		}
		epoch = max(epoch, l.epochs.Last().Epoch+1)
		op.Partitions, op.AtStart, op.Scattered = l.partitions, l.atStart, l.scattered
	}
	hasRecovered := l.NeedsRecovery()
	*l = Ledger{
		topic:      op.Topic,
		epochs:     EpochList{{Epoch: epoch, First: op.First, End: op.Next}},
		confirmed:  epochEnd{epoch, op.Next},
		numbered:   true,
		partitions: op.Partitions,
		atStart:    op.AtStart,
		scattered:  op.Scattered,
		failover:   op.Failover,
		move:       lastMove{epoch: epoch, first: op.First, reason: op.Reason, segments: op.Segments, former: op.Former},
	}
	if hasRecovered {
		l.recovery = recovered
	}
	return true
}

// NoteFailover applies op. It reports whether something changed.
func (l *Ledger) NoteFailover(op FailoverOp) bool {
	if !l.Started() || op.Failover <= l.failover {
		return false
	}
	l.failover = op.Failover
	return true
}

func (o *MoveOp) AppendTo(b []byte) []byte {
	b = appendTP(append(b, kindMove), o.TP)
	b = binary.AppendUvarint(b, uint64(o.Number))
	b = append(b, o.ExpectTopic[:]...)
	b = binary.AppendUvarint(b, uint64(o.ExpectMove))
	b = appendString(b, o.Reason)
	b = binary.AppendUvarint(b, uint64(o.Failover))
	b = append(b, o.Topic[:]...)
	b = binary.AppendUvarint(b, uint64(o.Partitions))
	b = binary.AppendUvarint(b, uint64(o.AtStart))
	b = appendBool(b, o.Scattered)
	b = binary.AppendVarint(b, int64(o.First))
	b = binary.AppendVarint(b, int64(o.Next))
	return appendEpochs(appendSegments(b, o.Segments), o.Former)
}

func (r *reader) move() *MoveOp {
	o := &MoveOp{
		TP: r.tp(), Number: r.epoch(), ExpectTopic: r.topicID(), ExpectMove: port.Epoch(r.Uvarint()), Reason: r.string(),
		Failover: Failover(r.Uvarint()), Topic: r.topicID(), Partitions: r.int32(), AtStart: r.int32(), Scattered: r.bool(),
		First: r.offset(), Next: r.offset(),
	}
	o.Segments, o.Former = r.segments(o.First, o.Next), r.epochs()
	return o
}

func (o *FailoverOp) AppendTo(b []byte) []byte {
	return binary.AppendUvarint(appendTP(append(b, kindFailover), o.TP), uint64(o.Failover))
}

// appendMove appends what a snapshot has of the ledger's failover and last move.
func (l *Ledger) appendMove(b []byte) []byte {
	b = binary.AppendUvarint(b, uint64(l.failover))
	b = binary.AppendUvarint(b, uint64(l.move.epoch))
	b = binary.AppendVarint(b, int64(l.move.first))
	return appendEpochs(appendSegments(appendString(b, l.move.reason), l.move.segments), l.move.former)
}

func (r *reader) moveOf(l *Ledger) {
	l.failover = Failover(r.Uvarint())
	l.move = lastMove{epoch: port.Epoch(r.Uvarint()), first: r.offset(), reason: r.string()}
	l.move.segments, l.move.former = r.segments(l.move.first, maxOffset), r.epochs()
}

func appendSegments(b []byte, segments []Segment) []byte {
	b = binary.AppendUvarint(b, uint64(len(segments)))
	for _, s := range segments {
		b = binary.AppendUvarint(b, uint64(s.From.Epoch))
		b = binary.AppendUvarint(b, uint64(s.From.Seqno))
		b = binary.AppendVarint(b, int64(s.To))
		b = binary.AppendVarint(b, int64(s.Len))
	}
	return b
}

// maxOffset is the highest offset of a move that a decoder accepts, so that sums of offsets do not overflow.
const maxOffset = 1 << 61

// segments reads a table whose offsets are in [first, next].
func (r *reader) segments(first, next port.Offset) []Segment {
	n := r.Count(4)
	if n > maxSegments || first > next || next > maxOffset {
		r.Fail()
	}
	var out []Segment
	for range n {
		s := Segment{From: port.Position{Epoch: r.epoch(), Seqno: port.Seqno(r.Uvarint())}, To: r.offset(), Len: r.offset()}
		if s.To < first || s.Len > next-s.To || len(out) > 0 && !s.From.After(out[len(out)-1].From) {
			r.Fail()
		}
		if r.Failed() {
			return nil
		}
		out = append(out, s)
	}
	return out
}
