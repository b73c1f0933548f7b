package ledger

import (
	"encoding/binary"

	"github.com/tidewire/tidewire/bridge/port"
)

// The encoding of revocations, in an entry of group 0's log and in its snapshot:
//
//	revocations = count revocation…
//	revocation  = by(1) value at until−at reason
//
// In an entry the proposer's time in unix milliseconds comes first (entry.go). In a snapshot they
// are sorted by key without duplicates, so that the same set gives the same bytes.

// RevokeOp adds revocations, and removes those that have expired at Now. It may have none to add.
type RevokeOp struct {
	Now         int64 // the proposer's clock, unix milliseconds
	Revocations []port.Revocation
}

// minRevocation is the least that a revocation takes. It limits the counts that a decoder accepts.
const minRevocation = 6

func (o *RevokeOp) AppendTo(b []byte) []byte {
	b = binary.AppendUvarint(append(b, kindRevoke), uint64(o.Now))
	return appendRevocations(b, o.Revocations)
}

func appendRevocations(b []byte, list []port.Revocation) []byte {
	b = binary.AppendUvarint(b, uint64(len(list)))
	for i := range list {
		r := &list[i]
		b = appendString(append(b, byte(r.By)), r.Value)
		b = binary.AppendUvarint(b, uint64(r.At))
		b = binary.AppendUvarint(b, uint64(r.Until-r.At))
		b = appendString(b, r.Reason)
	}
	return b
}

func (r *reader) revoke() *RevokeOp {
	return &RevokeOp{Now: r.unixMs(), Revocations: r.revocations()}
}

// unixMs reads a time and refuses impossible ones.
func (r *reader) unixMs() int64 {
	v := r.Uvarint()
	if v > port.MaxUnixMs {
		r.Fail()
		return 0
	}
	return int64(v)
}

func (r *reader) revocations() []port.Revocation {
	n := r.Count(minRevocation)
	if n > port.MaxRevocations {
		r.Fail()
		return nil
	}
	var list []port.Revocation
	for range n {
		v := port.Revocation{By: port.RevokeBy(r.Byte()), Value: r.string(), At: r.unixMs()}
		v.Until = v.At + r.unixMs()
		v.Reason = r.string()
		if !r.Failed() && v.Validate() != nil {
			r.Fail()
		}
		if r.Failed() {
			return nil
		}
		list = append(list, v)
	}
	return list
}

// revocationSet reads the revocations of a snapshot.
func (r *reader) revocationSet() RevocationSet {
	list := r.revocations()
	s := make(RevocationSet, len(list))
	for i := range list {
		v := &list[i]
		if i > 0 && compareRevocations(&list[i-1], v) >= 0 {
			r.Fail()
			return nil
		}
		s[revocationKey{v.By, v.Value}] = revocationTerms{v.At, v.Until, v.Reason}
	}
	return s
}
