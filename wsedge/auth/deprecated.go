package auth

import (
	"github.com/tidewire/tidewire/wsedge/internal/removals"
	"github.com/tidewire/tidewire/wsedge/subject"
)

// This file has names of earlier releases, for programs that use them.

// Witness is the former name of Dependencies.
//
// Deprecated: use Dependencies.
type Witness = Dependencies

// These are the former names of verdicts.
const (
	// Deprecated: use Denied.
	Refused = Denied
	// Deprecated: use OverLimit.
	TooWide = OverLimit
	// Deprecated: use Indeterminate.
	InDoubt = Indeterminate
)

// Judge calls Evaluate.
//
// Deprecated: use Evaluate.
func (m Member) Judge(tables Tables, action string, s subject.Subject) (Verdict, Dependencies) {
	return m.Evaluate(tables, action, s)
}

// Losses is a set of keys that were removed from tables. The zero value is empty. It is not safe for concurrent use.
//
// Deprecated: a wsedge.Server tracks the removals that its method KeyLost reports.
type Losses struct {
	all    bool
	hashes map[uint32]struct{}
}

// maxLosses limits the keys of Losses. With more, any key counts as lost.
const maxLosses = 1 << 16

// AnyLoss returns Losses for which every permission must be checked.
//
// Deprecated: see Losses.
func AnyLoss() *Losses { return &Losses{all: true} }

// Add notes that a table has lost a key. nil stands for any key of any table.
func (l *Losses) Add(topic string, key []byte) {
	switch {
	case l.all:
	case key == nil || len(l.hashes) == maxLosses:
		*l = Losses{all: true}
	case l.hashes == nil:
		l.hashes = map[uint32]struct{}{removals.Hash(topic, key): {}}
	default:
		l.hashes[removals.Hash(topic, key)] = struct{}{}
	}
}

// Touch reports whether a permission with these dependencies may have ended.
func (l *Losses) Touch(w Dependencies) bool {
	if l.all || w == (Dependencies{}) {
		return true
	}
	for _, hash := range w {
		if _, lost := l.hashes[hash]; lost {
			return true
		}
	}
	return false
}
