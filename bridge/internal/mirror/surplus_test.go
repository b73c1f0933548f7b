package mirror

import (
	"testing"
	"time"

	"github.com/tidewire/tidewire/bridge/internal/ledger"
	"github.com/tidewire/tidewire/bridge/port"
)

func TestCopiesInAnEarlierMirrorHideNoSurplus(t *testing.T) {
	s := newSource()
	s.write("read")
	s.write("copied twice")
	s.log = append(s.log, s.log[11])
	s.write("read")
	move := s.ledger.PlanMove(ledger.Translation{First: 10, Next: 10})
	move.Reason, move.Number = port.ReasonFailover, ledger.NextNumber(0, s.clock)
	s.ledger.Move(*move)
	batch := ledger.BatchOp{Number: move.Number + 1, From: 10, Next: 14, Records: between(s.log, 10, 14)}
	s.ledger.Batch(1, batch)
	s.index.Add(&s.ledger, batch.From, batch.Records, s.clock)

	m := s.copied()
	m.insertOwn(11, time.Second)
	found := s.search(t, m, Partition{})
	if found.Translation.Next != 10 || found.Surplus() != 1 {
		t.Errorf("it continues at %d with a surplus of %d", found.Translation.Next, found.Surplus())
	}
}

func TestMirrorThatLacksTheFirstSampleIsReadFromItsStart(t *testing.T) {
	s := newSource()
	for range 6 {
		s.write("read")
	}
	for i := 11; i < 15; i++ { // These follow the first sample, but are older.
		s.log[i].Timestamp -= time.Hour.Milliseconds()
	}
	s.read(true)
	m := s.copied()
	m.records = m.records[12:]
	m.insertOwn(1, time.Second)
	next := s.search(t, m, Partition{}).Translation.Next
	if next != 0 {
		t.Errorf("it continues at %d, but a backend's record is at 1", next)
	}
}
