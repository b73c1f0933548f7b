package ledger

import (
	"encoding/binary"
	"fmt"
	"slices"
	"strings"

	"github.com/tidewire/tidewire/bridge/port"
)

// The first byte of a group's snapshot is its format. Format 1: count, then for each partition by
// name its ledger: tp, topic id, partitions, partitions at its start, scattered, term, epochs,
// leader epochs, message ids, dropped offsets. Format 2: the same, then the revocations
// (revocations_codec.go). Format 3: as format 2, and each ledger also has numbered, and the epoch
// and end of confirmed. Format 4: as format 3, then the schemas (schema.go). Format 5: as format 4,
// and each ledger also has its failover and last move (move.go). Format 6: as format 5, and each ledger
// also has the state of its recovery (recovery.go).
//
// This build writes format 6, which releases from 0.6.0 on read.
const (
	snapshotFormat      = 1
	snapshotRevocations = 2
	snapshotNumbers     = 3
	snapshotSchemas     = 4
	snapshotMoves       = 5
	snapshotRecovery    = 6
)

// EncodeSnapshot returns the snapshot of a group. It has a few dozen bytes for each partition, up
// to 24 bytes for each message id that the partition remembers, and some 15 bytes plus its texts
// for each revocation.
func EncodeSnapshot(ledgers map[port.TopicPartition]*Ledger, revoked RevocationSet, known ...*SchemaOp) []byte {
	b := encodeLedgers([]byte{snapshotRecovery}, ledgers)
	return appendSchemas(appendRevocations(b, revoked.List()), known)
}

func encodeLedgers(b []byte, ledgers map[port.TopicPartition]*Ledger) []byte {
	tps := make([]port.TopicPartition, 0, len(ledgers))
	for tp := range ledgers {
		tps = append(tps, tp)
	}
	slices.SortFunc(tps, CompareTP) // the same state gives the same bytes
	b = binary.AppendUvarint(b, uint64(len(tps)))
	for _, tp := range tps {
		l := ledgers[tp]
		b = l.appendTo(appendTP(b, tp))
		b = binary.AppendUvarint(appendBool(b, l.numbered), uint64(l.confirmed.Epoch))
		b = binary.AppendVarint(b, int64(l.confirmed.End))
		b = append(l.appendMove(b), byte(l.recovery))
	}
	return b
}

// CompareTP orders partitions by topic and number.
func CompareTP(a, b port.TopicPartition) int {
	if c := strings.Compare(a.Topic, b.Topic); c != 0 {
		return c
	}
	return int(a.Partition) - int(b.Partition)
}

func (l *Ledger) appendTo(b []byte) []byte {
	b = append(b, l.topic[:]...)
	b = binary.AppendUvarint(b, uint64(l.partitions))
	b = binary.AppendUvarint(b, uint64(l.atStart))
	b = appendBool(b, l.scattered)
	b = binary.AppendUvarint(b, uint64(l.term))
	b = appendLeaders(appendEpochs(b, l.epochs), l.leaders)
	mids := l.mids.entries()
	b = binary.AppendUvarint(b, uint64(len(mids)))
	for _, m := range mids {
		b = append(b, m.Key[:]...)
		b = binary.AppendVarint(b, int64(m.Offset))
	}
	b = binary.AppendUvarint(b, uint64(len(l.dropped)))
	for _, o := range l.dropped {
		b = binary.AppendVarint(b, int64(o))
	}
	return b
}

// Clone returns a copy of a started ledger that later operations do not change.
func (l *Ledger) Clone() *Ledger {
	c := newReader(l.appendTo(nil)).ledger()
	c.numbered, c.confirmed, c.failover, c.move, c.recovery = l.numbered, l.confirmed, l.failover, l.move, l.recovery
	return c
}

// DecodeSnapshot reads what EncodeSnapshot wrote.
func DecodeSnapshot(b []byte) (map[port.TopicPartition]*Ledger, RevocationSet, []*SchemaOp, error) {
	r := newReader(b)
	format := r.Byte()
	if !r.Failed() && (format < snapshotFormat || format > snapshotRecovery) {
		return nil, nil, nil, fmt.Errorf("snapshot of format %d: this build reads formats %d to %d", format, snapshotFormat, snapshotRecovery)
	}
	const minLedger = 24
	n := r.Count(minLedger)
	ledgers := make(map[port.TopicPartition]*Ledger)
	for range n {
		tp := r.tp()
		l := r.ledger()
		if !r.Failed() && format >= snapshotNumbers {
			l.numbered, l.confirmed = r.bool(), epochEnd{port.Epoch(r.Uvarint()), r.offset()}
		}
		if !r.Failed() && format >= snapshotMoves {
			r.moveOf(l)
		}
		if !r.Failed() && format >= snapshotRecovery {
			l.recovery = recovery(r.Byte())
			if l.recovery > recovered {
				r.Fail()
			}
		}
		if r.Failed() {
			break
		}
		if _, twice := ledgers[tp]; twice {
			return nil, nil, nil, fmt.Errorf("snapshot: %v occurs twice", tp)
		}
		ledgers[tp] = l
	}
	var revoked RevocationSet
	var known []*SchemaOp
	if format >= snapshotRevocations {
		revoked = r.revocationSet()
	}
	if format >= snapshotSchemas {
		known = r.schemas()
	}
	if err := r.done("snapshot"); err != nil {
		return nil, nil, nil, err
	}
	return ledgers, revoked, known, nil
}

func (r *reader) ledger() *Ledger {
	l := &Ledger{topic: r.topicID(), partitions: r.int32(), atStart: r.int32(), scattered: r.bool(),
		term: port.Term(r.Uvarint()), epochs: r.epochs(), leaders: r.leaders()}
	if len(l.epochs) == 0 {
		r.Fail()
	}
	mids := r.Count(17)
	if mids > MidWindowSize {
		r.Fail()
	}
	for range mids {
		var k MidKey
		copy(k[:], r.Next(uint64(len(k))))
		o := r.offset()
		if r.Failed() {
			return nil
		}
		if _, twice := l.mids.Find(k); twice {
			r.Fail()
			return nil
		}
		l.mids.Add(MidEntry{Key: k, Offset: o})
	}
	dropped := r.Count(1)
	if dropped > maxDropped {
		r.Fail()
		return nil
	}
	for range dropped {
		l.dropped = append(l.dropped, r.offset())
	}
	return l
}
