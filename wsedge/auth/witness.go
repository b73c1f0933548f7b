package auth

import "github.com/tidewire/tidewire/wsedge/internal/removals"

// A Witness has the hashes of the keys by which a rule has allowed something, one for each condition. The
// permission holds for as long as these keys exist. The zero value has no keys.
type Witness = removals.Dependencies

// Losses has keys that tables have lost. The zero value has none. Its owner guards it.
type Losses struct {
	all    bool
	hashes map[uint32]struct{}
}

// maxLosses limits the keys of Losses. With more, any key counts as lost.
const maxLosses = 1 << 16

// AnyLoss returns Losses for which every permission must be checked.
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

// Touch reports whether a permission with this witness may have ended.
func (l *Losses) Touch(w Witness) bool {
	if l.all || w == (Witness{}) {
		return true
	}
	for _, hash := range w {
		if _, lost := l.hashes[hash]; lost {
			return true
		}
	}
	return false
}
