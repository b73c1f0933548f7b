package cache

import "cmp"

// Epoch numbers the epochs of one partition, from 1. Zero is before every record.
type Epoch uint64

// Seqno counts the offsets of one epoch from 1. Zero is before the epoch's first record, so that a
// position can also say that nothing of the epoch was delivered yet.
type Seqno uint64

// Position identifies one record of one partition. Positions are ordered by epoch, then by sequence
// number. A client's position means that it has everything up to and including this record. The
// zero Position is before every record.
type Position struct {
	Epoch Epoch
	Seqno Seqno
}

// Compare returns a negative number if p is before q, zero if they are equal, and a positive number
// if p is after q.
func (p Position) Compare(q Position) int {
	if c := cmp.Compare(p.Epoch, q.Epoch); c != 0 {
		return c
	}
	return cmp.Compare(p.Seqno, q.Seqno)
}

// After reports whether p is after q.
func (p Position) After(q Position) bool { return p.Compare(q) > 0 }

// Max returns the later one of p and q.
func (p Position) Max(q Position) Position {
	if q.After(p) {
		return q
	}
	return p
}
