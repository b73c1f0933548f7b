package tidewire

import (
	"cmp"
	"maps"
	"slices"
	"strings"
)

// In a sorted mapping a row moves as a null at its old subject and a record at its new one. The end of the
// subject, its own key, stays. Two rules keep the row in the state exactly once: a null waits for the next at op,
// and of two rows with one own key only the later stays. See "Show a row that moves once" in clients/README.md.

// setKeyAt notes where own keys begin, as subbed has said.
func (k *keys) setKeyAt(keyAt int) {
	if keyAt == k.keyAt {
		return
	}
	k.keyAt, k.subjects = keyAt, map[string]string{}
	for _, r := range k.all {
		k.put(r)
	}
}

func (k *keys) ownKey(subject string) string {
	_, key, _ := strings.Cut(strings.TrimPrefix(subject, "/"), "/")
	segments := strings.Split(key, "/")
	return strings.Join(segments[min(k.keyAt, len(segments)):], "/")
}

func (k *keys) put(r newest) {
	k.all[r.Subject] = r
	if k.keyAt > 0 {
		k.subjects[k.ownKey(r.Subject)] = r.Subject
	}
}

func (k *keys) remove(subject string) {
	if _, ok := k.all[subject]; ok && k.keyAt > 0 {
		delete(k.subjects, k.ownKey(subject))
	}
	delete(k.all, subject)
}

// twinOf returns the row that has a record's own key at another subject. Its Record is nil if there is none.
func (k *keys) twinOf(r newest) newest {
	if k.keyAt <= 0 || r.Null {
		return newest{}
	}
	subject, ok := k.subjects[k.ownKey(r.Subject)]
	if !ok || subject == r.Subject {
		return newest{}
	}
	return k.all[subject]
}

// isLater reports whether a record is a later change of a row than another.
func isLater(r, than newest) bool {
	if r.Position.Partition == than.Position.Partition {
		return r.Position.After(than.Position)
	}
	return byTime(r, than) > 0
}

// endMoves applies the changes that have waited since a null, in the order of their arrival.
func (k *keys) endMoves() {
	changes := slices.SortedFunc(maps.Values(k.coming), func(a, b newest) int { return cmp.Compare(a.order, b.order) })
	clear(k.coming)
	for _, r := range changes {
		k.change(r)
	}
}
