package ledger

import (
	"testing"

	"github.com/tidewire/tidewire/bridge/port"
)

// If a topic was created again, or Kafka lost its newest records, a reader must start over even if
// it had read the old log to its end. It has missed nothing, but it has keys that are gone.
func TestStateAfterATruncation(t *testing.T) {
	for _, tt := range []struct {
		name   string
		epochs EpochList
		at     port.Position
		want   bool
	}{
		{"the next epoch continues", EpochList{{Epoch: 1, First: 0, End: 60}, {Epoch: 2, First: 60, End: 70}}, port.Position{Epoch: 1, Seqno: 60}, true},
		{"the topic is new, and empty", EpochList{{Epoch: 1, First: 0, End: 60}, {Epoch: 2, First: 0, End: 0}}, port.Position{Epoch: 1, Seqno: 60}, false},
		{"the last records are lost", EpochList{{Epoch: 1, First: 0, End: 60}, {Epoch: 2, First: 50, End: 70}}, port.Position{Epoch: 1, Seqno: 60}, false},
		// The reader may have skipped a change that one of the lost records had replaced.
		{"later records are lost", EpochList{{Epoch: 1, First: 0, End: 60}, {Epoch: 2, First: 50, End: 70}}, port.Position{Epoch: 1, Seqno: 40}, false},
		{"of the new log", EpochList{{Epoch: 1, First: 0, End: 60}, {Epoch: 2, First: 0, End: 10}}, port.Position{Epoch: 2, Seqno: 10}, true},
		{"before its first record", EpochList{{Epoch: 1, First: 0, End: 60}, {Epoch: 2, First: 0, End: 10}}, port.Position{Epoch: 2, Seqno: 0}, true},
		{"older than the cluster", EpochList{{Epoch: 1, First: 40, End: 60}}, port.Position{Seqno: 40}, true},
		{"older than the cluster, of the old log", EpochList{{Epoch: 1, First: 40, End: 60}, {Epoch: 2, First: 0, End: 10}}, port.Position{Seqno: 40}, false},
	} {
		l := Ledger{epochs: tt.epochs}
		if _, ok := l.StateNext(tt.at); ok != tt.want {
			t.Errorf("%s: %v, want %v", tt.name, ok, tt.want)
		}
	}
}

// The records of a topic that was created again have low offsets. They must not count as older than
// the cluster.
func TestStatePositions(t *testing.T) {
	l := Ledger{epochs: EpochList{{Epoch: 1, First: 40, End: 60}}}
	if pos, ok := l.StateAt(39); !ok || pos != (port.Position{Seqno: 40}) {
		t.Errorf("a record from before the cluster has the position %v", pos)
	}
	l.epochs = append(l.Epochs(), EpochRange{Epoch: 2, First: 0, End: 10})
	if pos, ok := l.StateAt(9); !ok || pos != (port.Position{Epoch: 2, Seqno: 10}) {
		t.Errorf("a record of the new topic has the position %v", pos)
	}
}

func TestLeaderListHolds(t *testing.T) {
	l := LeaderList{{Leader: 3, First: 10}, {Leader: 5, First: 20}, {Leader: 6, First: 30}}
	fetched := func(leader port.LeaderEpoch, from, next port.Offset, records ...port.Offset) port.Fetched {
		f := port.Fetched{From: from, Next: next, Leader: leader}
		for _, o := range records {
			f.Records = append(f.Records, port.Record{Offset: o})
		}
		return f
	}
	for _, c := range []struct {
		f    port.Fetched
		next port.Offset
		want bool
	}{
		{fetched(3, 10, 20, 10, 19), 20, true},
		{fetched(5, 20, 30, 20, 29), 30, true},
		{fetched(6, 30, 40, 30, 39), 40, true},
		{fetched(5, 10, 20, 10), 20, false},
		{fetched(3, 10, 25, 10, 24), 25, false},
		{fetched(7, 35, 40, 38), 40, false},
		{fetched(7, 35, 40), 40, false},    // nothing to show, but another log
		{fetched(7, 35, 40, 38), 36, true}, // the ledger has not read that far
		{fetched(7, 35, 40, 35, 38), 36, false},
		{fetched(5, 15, 25, 20), 25, true}, // a hole before the change
		{fetched(2, 0, 10, 5), 10, true},   // before the start of the list
		{fetched(3, 0, 10, 5), 10, true},
		{fetched(6, 0, 10, 5), 10, false},
		{fetched(port.NoLeaderEpoch, 10, 20, 10), 20, true},
	} {
		if got := l.Matches(c.f, c.next); got != c.want {
			t.Errorf("leader %d in [%d, %d), ledger at %d: %v", c.f.Leader, c.f.From, c.f.Next, c.next, got)
		}
	}
	if !(LeaderList{}).Matches(fetched(9, 0, 5, 1), 5) {
		t.Error("an empty list contradicts a fetch")
	}
	// The newest epoch counts, and the older ones are forgotten.
	if l = l.extend(4, 40); !l.Matches(fetched(4, 35, 40, 36), 40) || l.Matches(fetched(5, 35, 40, 36), 40) {
		t.Errorf("%v", l)
	}
}

// A process that was restored with its memory has continued epoch 10 over the offsets from 30 on, which readers got in
// epoch 20. Whatever happens next, they must not continue later.
func TestUnknownEpochSkipsNothing(t *testing.T) {
	for name, next := range map[string]func(l *Ledger){
		"nothing":     func(*Ledger) {},
		"an election": func(l *Ledger) { l.Batch(2, BatchOp{Number: 30, From: 50, Next: 60}) },
		"a crash": func(l *Ledger) {
			l.Recover()
			l.Batch(2, BatchOp{From: 50, Next: 60})
		},
		"a failover": func(l *Ledger) {
			l.Move(MoveOp{Number: 30, Reason: port.ReasonFailover, Next: 50, Segments: l.segments(), Former: l.epochs})
		},
	} {
		l := new(Ledger)
		l.Start(1, StartOp{Number: 10, First: 5})
		l.Batch(1, BatchOp{From: 5, Next: 50})
		next(l)
		_, o, known := l.Resolve(port.Position{Epoch: 20, Seqno: 3})
		if o.Next != 5 || known && o.Moved == "" {
			t.Errorf("after %s, the reader continues with %+v, known: %v", name, o, known)
		}
		// A known epoch gives the reader's offset, so it has all that the epoch has here.
		_, o, known = l.Resolve(port.Position{Epoch: 10, Seqno: 70})
		if o.Next < 50 || o.Next > 60 || known && o.Moved == "" {
			t.Errorf("after %s, a reader beyond its epoch continues with %+v, known: %v", name, o, known)
		}
	}
}
