package replica

import (
	"slices"
	"time"

	"github.com/tidewire/tidewire/bridge/internal/ledger"
	"github.com/tidewire/tidewire/bridge/internal/recent"
	"github.com/tidewire/tidewire/bridge/internal/state/rowfile"
	"github.com/tidewire/tidewire/bridge/port"
)

// since returns a copy of a partition's recent runs after an offset, and from which offset on it has
// them. What is before that is only in Kafka.
func (p *Partition) since(next port.Offset) (runs []rowfile.Run, from port.Offset) {
	p.mu.RLock()
	defer p.mu.RUnlock()
	return p.sinceLocked(next)
}

func (p *Partition) sinceLocked(next port.Offset) (runs []rowfile.Run, from port.Offset) {
	if runs = slices.Clone(p.recent.After(next)); len(runs) > 0 {
		return runs, runs[0].From
	}
	if p.ledger.Started() {
		from = p.ledger.Next()
	}
	return nil, from
}

// giveWay pauses after the ledger has worked for a time, if the writer of the copy needs the cores.
func (p *Partition) giveWay(worked time.Duration) {
	var pause time.Duration
	p.View(func(*ledger.Ledger) {
		if p.index != nil { // else the runs wait for the indexes
			pause = p.recent.Pause(worked)
		}
	})
	time.Sleep(pause)
}

// dropWritten drops the recent runs that a file has, if the indexes have them too. The caller holds mu.
func (p *Partition) dropWritten(f *rowfile.File) {
	if f != nil && p.index != nil {
		p.recent.Drop(f.Head().Parts[p.TP.Partition].Next)
	}
}

// placeAt returns the place of a reader that has everything before an offset of a ledger.
func placeAt(l *ledger.Ledger, scale ledger.Scale, next port.Offset) rowfile.Place {
	at := l.Before(next)
	if at == (port.Position{}) { // as in StateAt
		at.Seqno = port.Seqno(next)
	}
	at.Seqno /= port.Seqno(scale)
	return rowfile.Place{Topic: l.Topic(), Next: scale.Kafka(next), At: at}
}

// hasHoles reports whether offsets of a run have no record. Compaction may have removed them.
func hasHoles(run *rowfile.Run) bool { return port.Offset(len(run.Records)) < run.To.Next-run.From }

// read passes the records that the ledger has just read, from an offset on, to the index and then to
// the cache. s are those that readers get. Repeated publishes are indexed too, because compaction may
// keep only the repeated record of a key. The caller holds mu.
func (p *Partition) read(from port.Offset, records []port.Record, s ledger.Stamped) {
	first, _ := recent.Search(records, from)
	run := rowfile.Run{Partition: p.TP.Partition, From: from, Records: records[first:]}
	if next := p.ledger.Next(); next > from && (p.index != nil || p.recent.Needed()) {
		run.To = placeAt(&p.ledger, p.Scale, next)
		p.recent.Add(run)
	}
	x, raw, find := p.index, run, p.schemas.inGroup(p.Group, p.From.Topic)
	if run.Records = p.schemas.convert(find, p, run.Records); len(s.Records) == len(run.Records) {
		s.Records = run.Records
	} else {
		s.Records = p.schemas.convert(find, p, s.Records)
	}
	if x != nil && run.To.Next > 0 {
		x.expect(run.Partition, run.To)
		defer x.advance(p, run.To.Next)
		if !p.mappedWithState {
			x.t.arrived(p, &raw)
			x.add(run.Partition, run.Records, p.keys(run.Records))
		}
	}
	switch {
	case p.mappedWithState && p.filling: // the log begins when the index has caught up
	case p.mappedWithState && x != nil && s.Repeats > 0: // append indexes the others, and the order counts
		for i, r := range run.Records {
			if p.ledger.IsDropped(r.Offset) {
				x.learn(p, run.Records[i:i+1])
			} else {
				p.append(p.ledger.StampOld(run.Records[i:i+1], r.Offset+1), time.Time{})
			}
		}
		p.append(ledger.Stamped{Head: s.Head}, time.Time{})
	default:
		p.show(func() { p.append(s, time.Time{}) }, recent.BytesOf(s.Records))
	}
}

// skipped notes that the ledger has moved on from an offset, past unreadable records. The caller holds
// mu.
func (p *Partition) skipped(from port.Offset) {
	run := rowfile.Run{Partition: p.TP.Partition, From: from, To: placeAt(&p.ledger, p.Scale, p.ledger.Next())}
	if p.recent.Add(run); p.index != nil {
		p.index.expect(run.Partition, run.To)
		p.index.advance(p, run.To.Next)
	}
}

// jumped notes that the ledger no longer continues what the index has got. The caller holds mu.
func (p *Partition) jumped() {
	p.recent.Clear()
	if p.index = nil; p.round != nil {
		p.round.interrupt()
	}
}

// openLog makes the cached log of a mapping with state begin here. Only from now on does it have a
// deletion for each key that leaves a subject, so it is never filled with older records. The caller
// holds mu.
func (p *Partition) openLog() {
	if p.fillTo = p.ledger.Next(); p.filling {
		p.endFill(false)
	} else {
		p.Log.Reset(p.ledger.Head())
	}
}
