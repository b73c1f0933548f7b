package ledger

import "github.com/tidewire/tidewire/bridge/port"

// When a majority of the voters loses power, the cluster may lose the last batches that it has delivered. Only batches
// that neither open an epoch nor begin a leader epoch of Kafka may go unsynced. So the lost records lie in the ledger's
// last epoch and last leader epoch, and they get the same positions again if that epoch continues over them.

// RecoverOp says that the ledgers of a group may have lost their last batches.
type RecoverOp struct{}

func (*RecoverOp) AppendTo(b []byte) []byte { return append(b, kindRecover) }

// recovery says whether a ledger has had a RecoverOp.
type recovery uint8

const (
	neverRecovered recovery = iota
	recovering              // no epoch was opened since
	recovered
)

// Recover applies a RecoverOp. From now on a batch of any term continues the last epoch, until one has a number or
// another leader epoch. It returns false if the ledger has no epoch that unsynced batches could have continued.
func (l *Ledger) Recover() bool {
	if !l.Started() || l.Adopted() {
		return false
	}
	l.recovery, l.numbered = recovering, true
	return true
}

// IsRecovering reports whether clients may have positions after the ledger's head.
func (l *Ledger) IsRecovering() bool { return l.recovery == recovering }

// NeedsRecovery reports whether the ledger has had a RecoverOp.
func (l *Ledger) NeedsRecovery() bool { return l.recovery != neverRecovered }

// IsLastLeader reports whether the last batch had this leader epoch of Kafka. Then no truncation lies between that
// batch and the later records of the leader epoch.
func (l *Ledger) IsLastLeader(leader port.LeaderEpoch) bool {
	return leader != port.NoLeaderEpoch && leader == l.leaders.Last()
}

// beginBatch opens an epoch if a batch with new records needs one.
func (l *Ledger) beginBatch(term port.Term, op *BatchOp) {
	switch {
	case l.recovery == recovering && op.Number == 0 && l.IsLastLeader(op.Leader):
		// Disks from a backup look like disks that have lost power, and their last epoch may continue over epochs that
		// they do not know. So it counts as extended from here on, as after an adoption.
		if last := l.epochs.Last(); l.confirmed.Epoch != last.Epoch {
			l.confirmed = epochEnd{last.Epoch, last.End}
		}
	case l.recovery == recovering || term != l.term:
		l.open(term, op.Number, l.Next())
	}
}
