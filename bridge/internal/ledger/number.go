package ledger

import (
	"math/rand/v2"
	"slices"
	"time"

	"github.com/tidewire/tidewire/bridge/port"
)

// An epoch's number is the time at which its coordinator opened it, in milliseconds since
// numberOrigin. The ledger cannot just count: if a disk is restored from a backup or an old copy,
// the number after the last one that the ledger remembers would be used a second time, for other
// records.
//
// The ledger accepts a number only if it is higher than the last one. If a clock is behind it,
// because two nodes' clocks differ or one was set back, a random step makes it unlikely that
// another copy of the ledger has used the number.
//
// The logs of 0.1.0 to 0.10.0 may have operations without a number, for which the ledger counts.

// numberOrigin is recent, so that numbers are short: the frame of each record has two.
var numberOrigin = time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)

const (
	// maxNumberStep is the largest random step if the clock cannot be used. A partition could open
	// ten million such epochs.
	maxNumberStep = 1 << 30
	// maxNumber is the latest time that is accepted, some thousand years from now: later numbers
	// must still be higher.
	maxNumber = maxEpoch / 256
)

// NextNumber returns the number of an epoch that is opened now, after last. Older builds used unix
// microseconds after all disks were lost. After such a number the epochs continue with
// microseconds.
func NextNumber(last port.Epoch, now time.Time) port.Epoch {
	clock, most := now.UnixMilli()-numberOrigin.UnixMilli(), int64(maxNumber)
	if last >= maxNumber {
		clock, most = now.UnixMicro(), maxEpoch
	}
	// A move and its first batch can fall into one millisecond. A random step would put this epoch and all later ones days
	// ahead of the clock, so that a restored ledger could not tell which forgotten epochs preceded its own.
	if clock >= int64(last) && clock < most {
		return max(port.Epoch(clock), last+1)
	}
	return last + 1 + port.Epoch(rand.Int64N(maxNumberStep))
}

// OpenedBefore reports whether any epoch was opened before a time, as far as the numbers show. Those
// that older builds have counted were. Epoch 1 says nothing: every list begins with it.
func (l EpochList) OpenedBefore(t time.Time) bool {
	return slices.ContainsFunc(l, func(e EpochRange) bool {
		if e.Epoch >= maxNumber {
			return int64(e.Epoch) < t.UnixMicro()
		}
		return e.Epoch > 1 && int64(e.Epoch) < t.UnixMilli()-numberOrigin.UnixMilli()
	})
}

// StartSample returns a sample without a record, for the offset since which the ledger has read without a reset. Records
// before it have earlier timestamps, unless a producer's clock is ahead by more than a second. isKnown is false if
// the epoch's number may not be a time.
func (l *Ledger) StartSample() (s Sample, isKnown bool) {
	i, _ := l.epochs.find(l.LastReset())
	if l.epochs[i].Epoch == 1 && i+1 < len(l.epochs) {
		i++
	}
	e := l.epochs[i]
	if e.Epoch == l.move.epoch {
		e.Epoch = l.oldestServed()
	}
	opened := numberOrigin.UnixMilli() + int64(e.Epoch)
	return Sample{Offset: e.First, Timestamp: opened + time.Second.Milliseconds()}, e.Epoch > 4*maxNumberStep && e.Epoch < maxNumber
}

// oldestServed returns the epoch since which readers are still owed records after a move. A Kafka to which the cluster
// fails back may have records from that time which the mirror has never had.
func (l *Ledger) oldestServed() port.Epoch {
	m := &l.move
	if m.reason == port.ReasonSeek && l.failover == 0 {
		return m.epoch
	}
	for _, s := range m.segments {
		if s.From.Epoch > 1 {
			return s.From.Epoch
		}
	}
	return m.epoch
}

// HasMovedSince reports whether the ledger's last move may have come after a record's timestamp.
func (l *Ledger) HasMovedSince(timestamp int64) bool {
	return l.move.epoch != 0 && timestamp <= numberOrigin.UnixMilli()+int64(l.move.epoch)
}

// adoptedLeap is by how much the epoch rises after epochs were adopted from commits, if the next
// epoch has no number.
const adoptedLeap = 1000

// SealAdopted appends an empty epoch, numbered by the current time, to the adopted epochs. A ledger
// that gets no epoch number counts on from it. The earlier cluster, or another cluster that adopted
// the same commit, may have opened later epochs. Positions in those epochs must stay unknown, and
// never mean other records.
func SealAdopted(epochs EpochList, now time.Time) EpochList {
	last := epochs.Last()
	epochs = slices.Clone(epochs.shortenedTo(MaxEpochs - 1))
	return append(epochs, EpochRange{Epoch: NextNumber(last.Epoch, now), First: last.End, End: last.End})
}
