package cache

import (
	"math"
	"slices"
)

// endOfLog is after every index that a log can have.
const endOfLog = Index(math.MaxUint64)

// NewestAll locates the last n records of the log, oldest first, or all of them if n is negative.
// Gaps are skipped. The result has an item for each record, so a caller that may need many goes
// back in steps, with the Older methods. Any goroutine may call it.
func (l *Log) NewestAll(n int) []Item { return l.OlderAll(endOfLog, n) }

// NewestPrefix is NewestAll for the keys that begin with a prefix. The null key has no prefix.
func (l *Log) NewestPrefix(prefix []byte, n int) []Item { return l.OlderPrefix(endOfLog, prefix, n) }

// NewestKey is NewestAll for one key. A nil key means the null key. The cost is the number of
// records returned.
func (l *Log) NewestKey(key []byte, n int) []Item { return l.OlderKey(endOfLog, key, n) }

// OlderAll locates the last n records before an index, oldest first. Fewer than n mean that there
// are no more.
func (l *Log) OlderAll(before Index, n int) []Item {
	return l.olderWhere(0, before, n, noMark, func(_ *segment, e *entry) bool { return e.key != keyGap })
}

// OlderPrefix is OlderAll for the keys that begin with a prefix.
func (l *Log) OlderPrefix(before Index, prefix []byte, n int) []Item {
	return l.PrefixBetween(0, before, prefix, n)
}

// PrefixBetween is OlderPrefix for the entries from an index on. So the caller can limit the search for a prefix that
// has no records, which otherwise visits the whole log.
func (l *Log) PrefixBetween(from, before Index, prefix []byte, n int) []Item {
	return l.olderWhere(from, before, n, markOf(prefix), func(s *segment, e *entry) bool { return s.hasPrefix(e, prefix) })
}

// OlderKey is OlderAll for one key. The cost is the number of records returned if the entry at the
// index has the key. If not, the key's later entries are visited too.
func (l *Log) OlderKey(before Index, key []byte, n int) []Item {
	if n == 0 {
		return nil
	}
	hash := l.hash(key)
	var items []Item
	l.rw.RLock()
	defer l.rw.RUnlock()
	i, found := l.newest(key, hash)
	if before > l.start && before < l.end {
		if s := locate(l.segs, before); s.hasKey(s.at(before), key, hash) {
			i, found = before, true
		}
	}
	for steps := 1; found && i >= l.start; steps++ {
		s := locate(l.segs, i)
		if i < before {
			items = append(items, s.location(i))
		}
		back := Index(s.at(i).prev)
		if back == 0 || back > i || len(items) == n {
			break
		}
		i -= back
		if steps%lockStep == 0 {
			l.pause()
		}
	}
	slices.Reverse(items)
	return items
}

// Previous returns the index of the record before entry i that has the same key. It returns false
// if the log does not know it: the record or entry i has left the log, or there is a gap between
// them.
func (l *Log) Previous(i Index) (before Index, ok bool) {
	l.rw.RLock()
	defer l.rw.RUnlock()
	if i < l.start || i >= l.end {
		return 0, false
	}
	back := Index(locate(l.segs, i).at(i).prev)
	if back == 0 || back > i || i-back < l.start {
		return 0, false
	}
	if at, _ := l.gapFrom(i - back); at < i {
		return 0, false
	}
	return i - back, true
}

// olderWhere returns up to n matching records in [from, before). Unless mark is noMark, it skips
// blocks that have no key with that prefix.
func (l *Log) olderWhere(from, before Index, n int, mark prefixMark, match func(*segment, *entry) bool) []Item {
	if n == 0 {
		return nil
	}
	var items []Item
	l.rw.RLock()
	defer l.rw.RUnlock()
	var s *segment
	for i, steps := min(before, l.end), 1; i > max(from, l.start); steps++ {
		if steps >= lockStep {
			steps, s = 0, nil
			l.pause()
			if i <= l.start {
				break
			}
		}
		if i--; s == nil || i < s.base {
			s = locate(l.segs, i)
		}
		if first := i + 1 - blockEntries; i-s.base >= blockEntries-1 && first >= l.start {
			if b := s.blockFrom(first); b != nil && b.lacks(s, first, mark) {
				i, steps = first, steps+blockEntries
				continue
			}
		}
		if match(s, s.at(i)) {
			items = append(items, s.location(i))
			if len(items) == n {
				break
			}
		}
	}
	slices.Reverse(items)
	return items
}
