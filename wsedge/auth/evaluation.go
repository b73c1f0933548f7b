package auth

import (
	"bytes"
	"slices"

	"github.com/tidewire/tidewire/wsedge/internal/removals"
	"github.com/tidewire/tidewire/wsedge/subject"
)

// An evaluation is the state of a backtracking search for keys that satisfy all conditions of one rule.
type evaluation struct {
	member Member
	rule   *Rule
	tables Tables
	// values has the value of each name, such as {team}, or nil while the name is unbound.
	values [maxNames][]byte
	// budget is how many more keys the search may read. It is negative once the limit is exceeded.
	budget int
	// dependencies has, for each condition, the hash of the key that the search is trying.
	dependencies Dependencies

	explaining bool
	facts      []string // Facts are collected only while explaining.
}

// valueOf returns the bytes that a segment stands for, or nil if it is an unbound name.
func (e *evaluation) valueOf(s *templateSegment) []byte {
	switch {
	case s.claim != "":
		return e.member.claim(s.claim).value
	case s.name != "":
		return e.values[s.index]
	}
	return s.fixed
}

// covers reports whether the rule's target covers a subject. It binds the target's names to the subject's segments.
func (e *evaluation) covers(s subject.Subject) bool {
	target := &e.rule.target
	if len(target.segments) == 0 {
		return target.prefix || s.Kind == subject.NullKey
	}
	if s.Key == nil || s.IsPattern() && !target.prefix {
		return false
	}
	return e.match(target.segments, target.prefix, s.Key)
}

// match reports whether a key consists of these segments or, with prefix, begins with them. It binds each
// unbound name to its segment of the key.
func (e *evaluation) match(segments []templateSegment, prefix bool, key []byte) bool {
	for i := range segments {
		segment, rest, more := bytes.Cut(key, []byte("/"))
		if more != (prefix || i < len(segments)-1) || len(segment) == 0 {
			return false
		}
		if want := e.valueOf(&segments[i]); want == nil {
			e.values[segments[i].index] = segment
		} else if !bytes.Equal(want, segment) {
			return false
		}
		key = rest
	}
	return true
}

// keyOf joins the values of segments with slashes. With prefix a slash follows the last one too.
func (e *evaluation) keyOf(segments []templateSegment, prefix bool) []byte {
	key := make([]byte, 0, 96)
	for i := range segments {
		key = append(key, e.valueOf(&segments[i])...)
		if prefix || i < len(segments)-1 {
			key = append(key, '/')
		}
	}
	return key
}

// A candidate is one way to satisfy a condition.
type candidate struct {
	value   []byte // value is what the condition binds its last name to, or nil if it binds none.
	certain bool   // At least one key with this value certainly exists.
	hash    uint32 // hash identifies that key.
}

// A conditionSet has a bit for each condition of a rule.
type conditionSet uint8

// satisfy searches for keys that satisfy the remaining conditions, given the names that are bound so far.
func (e *evaluation) satisfy(remaining conditionSet) Verdict {
	if remaining == 0 {
		return Allowed
	}
	i := e.choose(remaining)
	c := &e.rule.conditions[i]
	last := &c.segments[len(c.segments)-1]
	binds := e.valueOf(last) == nil
	candidates, verdict := e.lookUp(c, binds)
	if verdict == Indeterminate && !binds {
		candidates = []candidate{{}} // The table is stale, but another condition may still deny.
		verdict = Denied
	}
	for _, found := range candidates {
		if binds {
			e.values[last.index] = found.value
		}
		e.dependencies[i] = found.hash
		result := e.satisfy(remaining &^ (1 << i))
		if !found.certain {
			result = min(result, Indeterminate)
		}
		if verdict = max(verdict, result); verdict == Allowed || e.budget < 0 {
			break
		}
	}
	if binds {
		e.values[last.index] = nil
	}
	return verdict
}

// choose returns the remaining condition that is cheapest to evaluate next: one whose names are all bound, or else
// the one that has the fewest keys for its last name. The order of conditions does not change a rule's meaning.
func (e *evaluation) choose(remaining conditionSet) int {
	open := make([]int, 0, maxConditions) // These conditions lack a value only in their last segment.
	for i := range e.rule.conditions {
		if remaining&(1<<i) == 0 {
			continue
		}
		segments := e.rule.conditions[i].segments
		switch slices.IndexFunc(segments, func(s templateSegment) bool { return e.valueOf(&s) == nil }) {
		case -1:
			return i
		case len(segments) - 1:
			open = append(open, i)
		}
	}
	// The parser ensures that the first remaining condition is among them. They are counted up to a limit that
	// grows, so that the work is proportional to the smallest number of keys.
	chosen := open[0]
	for limit := 4; len(open) > 1 && limit <= MaxVisits; limit *= 4 {
		for _, i := range open {
			c := &e.rule.conditions[i]
			prefix := e.keyOf(c.segments[:len(c.segments)-1], true)
			seen, err := e.tables.Keys(c.topic, prefix, true, limit, func([]byte, bool) bool { return true })
			if err != nil {
				chosen = i // The stale table may be the one with few keys, so the rule must not count as over its limit.
			} else if seen <= limit {
				return i
			}
		}
	}
	return chosen
}

// lookUp reads the candidates for a condition from its table. fallback is the verdict if none of them satisfies
// the other conditions. binds means that the condition's last segment is an unbound name.
func (e *evaluation) lookUp(c *template, binds bool) (candidates []candidate, fallback Verdict) {
	known, prefix := c.segments, c.prefix
	if binds {
		known, prefix = known[:len(known)-1], true
	} else {
		e.budget++ // A lookup that binds nothing does not pay for its first key.
	}
	key := e.keyOf(known, prefix)
	seen, err := e.tables.Keys(c.topic, key, prefix, e.budget, func(found []byte, certain bool) bool {
		if c.isAmbiguous(found) {
			e.explainAmbiguous(c, found)
			return true
		}
		var value []byte
		if binds {
			var more bool
			if value, _, more = bytes.Cut(found[len(key):], []byte("/")); more != c.prefix || len(value) == 0 {
				return true
			}
		}
		// Keys come in order, so those with the same value follow each other.
		if last := len(candidates) - 1; last < 0 || !bytes.Equal(candidates[last].value, value) {
			candidates = append(candidates, candidate{value: bytes.Clone(value)})
		}
		if last := &candidates[len(candidates)-1]; certain && !last.certain {
			last.certain, last.hash = true, removals.Hash(c.topic, found)
		}
		return binds || !certain
	})
	e.budget -= max(seen, 1)
	switch {
	case err != nil:
		fallback = Indeterminate
	case e.budget < 0:
		candidates, fallback = nil, OverLimit
	}
	if e.explaining {
		e.explainLookup(c, key, prefix, candidates, err)
	}
	return candidates, fallback
}
