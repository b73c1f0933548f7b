package auth

import (
	"bytes"
	"fmt"
	"slices"

	"github.com/tidewire/tidewire/wsedge/internal/removals"
	"github.com/tidewire/tidewire/wsedge/subject"
)

// Tables has the keys that rules look at. Any goroutine may call it.
type Tables interface {
	// Keys calls visit with a key if it exists in a topic or mapping, or with each that has a prefix, until
	// visit returns false. It also calls it, with sure false, for a key of which it cannot tell whether it
	// exists. visit must not keep the key or call Keys.
	//
	// Keys returns how many keys it has looked at, and may count deleted ones. It stops at the first after
	// most. An error means that the table is not known now. Keys never waits.
	Keys(topic string, key []byte, prefix bool, most int, visit func(key []byte, sure bool) bool) (seen int, err error)
}

// A limitObserver is a Tables that wants to know when a rule exceeds MaxVisits, to tell the operator.
type limitObserver interface {
	// RuleExceededLimit is called for each request that is denied for this reason. It must not wait.
	RuleExceededLimit(rule *Rule)
}

// MaxVisits is how many keys one rule may go through for one request. Checking a further condition for one of
// these keys does not count again.
const MaxVisits = 1024

// A Verdict is what rules say of a subject. Of several, the greatest counts.
type Verdict uint8

const (
	Refused Verdict = iota
	TooWide         // a rule would have to look at more than MaxVisits keys
	InDoubt         // the answer depends on a table or key that is not known now
	Allowed
)

// A Member is a user as rules see them: the rules, with the values of their claims. It never changes.
// The zero value is allowed nothing.
type Member struct {
	rules  *Rules
	claims []claimValue // in the order of rules.claims
}

type claimValue struct {
	value []byte
	why   string // the claim cannot be used; empty if it can
}

// Member returns the user of a verified token. rules may be nil.
func (rules *Rules) Member(claims map[string]any) Member {
	if rules == nil {
		return Member{}
	}
	m := Member{rules: rules, claims: make([]claimValue, len(rules.claims))}
	unverified := FindUnverified(claims)
	for i, name := range rules.claims {
		value, why := segment(Claim(claims, name))
		if why == "" && unverified.Has(name, value) {
			why = "is not verified, as the token says: verify it, and get a new token"
		}
		m.claims[i] = claimValue{[]byte(value), why}
	}
	return m
}

// rulesTo returns the rules for ActionSub or ActionPub.
func (m Member) rulesTo(action string) []*Rule {
	switch {
	case m.rules == nil:
		return nil
	case action == ActionPub:
		return m.rules.Pub
	}
	return m.rules.Sub
}

func (m Member) claim(name string) claimValue {
	i, _ := slices.BinarySearch(m.rules.claims, name)
	return m.claims[i]
}

// unusable says why the member cannot use a rule. Empty: they can.
func (m Member) unusable(r *Rule) string {
	for i := range len(r.conditions) + 1 {
		t := &r.target
		if i > 0 {
			t = &r.conditions[i-1]
		}
		for _, s := range t.segments {
			if s.claim != "" && m.claim(s.claim).why != "" {
				return fmt.Sprintf("the claim %.100q %s", s.claim, m.claim(s.claim).why)
			}
		}
	}
	return ""
}

// Dropped says why a rule for a topic was ignored, without any claim's value. Empty: none was.
func (m Member) Dropped(action, topic string) string {
	for _, r := range m.rulesTo(action) {
		if why := m.unusable(r); r.target.topic == topic && why != "" {
			return "a rule was ignored because " + why
		}
	}
	return ""
}

// Judge says whether a rule allows ActionSub or ActionPub for all of a subject or pattern. The witness is
// zero unless it does.
func (m Member) Judge(tables Tables, action string, s subject.Subject) (Verdict, Witness) {
	return m.judge(tables, action, s, nil)
}

// Explain returns for operators what Judge finds: each rule that covers the subject, and the keys that
// are there or missing. It shows what the member may not read, so it is not for them.
func (m Member) Explain(tables Tables, action string, s subject.Subject) (Verdict, []Finding) {
	var findings []Finding
	verdict, _ := m.judge(tables, action, s, &findings)
	return verdict, findings
}

// A Finding says how one rule judges a subject.
type Finding struct {
	Rule    string
	Verdict Verdict
	Facts   []string // such as "/members/anna/7 is missing"
}

// maxFacts limits the facts of a Finding. The last ones are kept, since they have decided.
const maxFacts = 8

func (m Member) judge(tables Tables, action string, s subject.Subject, findings *[]Finding) (Verdict, Witness) {
	verdict := Refused
	var overLimit *Rule
	for _, r := range m.rulesTo(action) {
		if r.target.topic != s.Topic {
			continue
		}
		t := trial{member: m, rule: r, tables: tables, left: MaxVisits, explains: findings != nil}
		own := Refused
		if why := m.unusable(r); why != "" {
			t.facts = []string{why}
		} else if t.covers(s) {
			own = t.holds(1<<len(r.conditions) - 1)
		} else {
			continue
		}
		if findings != nil {
			*findings = append(*findings, Finding{r.text, own, t.facts[max(0, len(t.facts)-maxFacts):]})
		}
		if own == Allowed {
			return Allowed, t.witness
		}
		if own == TooWide {
			overLimit = r
		}
		verdict = max(verdict, own)
	}
	if observer, ok := tables.(limitObserver); ok && verdict == TooWide {
		observer.RuleExceededLimit(overLimit)
	}
	return verdict, Witness{}
}

// A trial is one rule at work on one question.
type trial struct {
	member Member
	rule   *Rule
	tables Tables
	values [maxNames][]byte // of the names; nil before a name has one
	left   int              // keys that it may still look at
	// witness has the keys of the candidates that are being tried, by condition.
	witness Witness

	explains bool
	facts    []string
}

// valueOf returns the bytes of a segment, or nil for a name that has none yet.
func (t *trial) valueOf(s *slot) []byte {
	switch {
	case s.claim != "":
		return t.member.claim(s.claim).value
	case s.name != "":
		return t.values[s.index]
	}
	return s.fixed
}

// covers reports whether the rule's target covers a subject, and gives its names their values.
func (t *trial) covers(s subject.Subject) bool {
	target := &t.rule.target
	if len(target.segments) == 0 {
		return target.prefix || s.Kind == subject.NullKey
	}
	if s.Key == nil || s.IsPattern() && !target.prefix {
		return false
	}
	return t.match(target.segments, target.prefix, s.Key)
}

// match reports whether a key has these segments, or with prefix begins with them. It gives a value to
// each name that has none.
func (t *trial) match(segments []slot, prefix bool, key []byte) bool {
	for i := range segments {
		segment, rest, more := bytes.Cut(key, []byte("/"))
		if more != (prefix || i < len(segments)-1) || len(segment) == 0 {
			return false
		}
		if want := t.valueOf(&segments[i]); want == nil {
			t.values[segments[i].index] = segment
		} else if !bytes.Equal(want, segment) {
			return false
		}
		key = rest
	}
	return true
}

// keyOf joins segments. With prefix a slash follows the last one too.
func (t *trial) keyOf(segments []slot, prefix bool) []byte {
	key := make([]byte, 0, 96)
	for i := range segments {
		key = append(key, t.valueOf(&segments[i])...)
		if prefix || i < len(segments)-1 {
			key = append(key, '/')
		}
	}
	return key
}

// A candidate is a way in which a condition holds.
type candidate struct {
	value []byte // for the name that the condition binds, if it binds one
	sure  bool
	hash  uint32 // of a key that shows it, a sure one if there is any
}

// A conditionSet has a bit for each condition of a rule.
type conditionSet uint8

// holds evaluates the remaining conditions, with the values that the names have.
func (t *trial) holds(remaining conditionSet) Verdict {
	if remaining == 0 {
		return Allowed
	}
	i := t.choose(remaining)
	c := &t.rule.conditions[i]
	last := &c.segments[len(c.segments)-1]
	binds := t.valueOf(last) == nil
	candidates, verdict := t.find(c, binds)
	if verdict == InDoubt && !binds {
		candidates = []candidate{{}} // a later condition may refuse all the same
		verdict = Refused
	}
	for _, found := range candidates {
		if binds {
			t.values[last.index] = found.value
		}
		t.witness[i] = found.hash
		own := t.holds(remaining &^ (1 << i))
		if !found.sure {
			own = min(own, InDoubt)
		}
		if verdict = max(verdict, own); verdict == Allowed || t.left < 0 {
			break
		}
	}
	if binds {
		t.values[last.index] = nil
	}
	return verdict
}

// choose returns the remaining condition that is cheapest now: one whose names all have values, or else the
// one that has the fewest keys for its last name. The order of conditions does not change a rule's meaning.
func (t *trial) choose(remaining conditionSet) int {
	open := make([]int, 0, maxConditions) // These conditions lack a value only in their last segment.
	for i := range t.rule.conditions {
		if remaining&(1<<i) == 0 {
			continue
		}
		segments := t.rule.conditions[i].segments
		switch slices.IndexFunc(segments, func(s slot) bool { return t.valueOf(&s) == nil }) {
		case -1:
			return i
		case len(segments) - 1:
			open = append(open, i)
		}
	}
	// The parser ensures that the first remaining condition is among them. They are counted up to a limit that
	// grows, so that the work is proportional to the smallest number of keys.
	for limit := 4; len(open) > 1 && limit <= MaxVisits; limit *= 4 {
		for _, i := range open {
			c := &t.rule.conditions[i]
			prefix := t.keyOf(c.segments[:len(c.segments)-1], true)
			seen, err := t.tables.Keys(c.topic, prefix, true, limit, func([]byte, bool) bool { return true })
			if err == nil && seen <= limit {
				return i
			}
		}
	}
	return open[0]
}

// find returns the ways in which a condition holds, and the verdict if none of them leads further. binds means
// that the condition's last segment is a name without a value.
func (t *trial) find(c *template, binds bool) (candidates []candidate, otherwise Verdict) {
	known, prefix := c.segments, c.prefix
	if binds {
		known, prefix = known[:len(known)-1], true
	} else {
		t.left++ // The first key of a mere check is free.
	}
	key := t.keyOf(known, prefix)
	seen, err := t.tables.Keys(c.topic, key, prefix, t.left, func(found []byte, sure bool) bool {
		if c.isAmbiguous(found) {
			t.noteAmbiguous(c, found)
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
		if last := &candidates[len(candidates)-1]; sure && !last.sure {
			last.sure, last.hash = true, removals.Hash(c.topic, found)
		}
		return binds || !sure
	})
	t.left -= max(seen, 1)
	switch {
	case err != nil:
		otherwise = InDoubt
	case t.left < 0:
		candidates, otherwise = nil, TooWide
	}
	if t.explains {
		t.note(c, key, prefix, candidates, err)
	}
	return candidates, otherwise
}

// noteAmbiguous adds the fact that a key was passed over.
func (t *trial) noteAmbiguous(c *template, key []byte) {
	if t.explains {
		s := subject.Subject{Kind: subject.OneKey, Topic: c.topic, Key: key}
		t.facts = append(t.facts, s.String()+" does not count, because ~0 and ~1 stand for other characters there: make a mapping of these columns")
	}
}

// note adds the facts about one look at a table.
func (t *trial) note(c *template, key []byte, prefix bool, candidates []candidate, err error) {
	name := func(key []byte, prefix bool) string {
		s := subject.Subject{Kind: subject.OneKey, Topic: c.topic, Key: key}
		if prefix {
			s.Kind = subject.KeyPrefix
		}
		return s.String()
	}
	switch {
	case err != nil:
		t.facts = append(t.facts, fmt.Sprintf("%s is not known: %v", name(key, prefix), err))
	case t.left < 0:
		t.facts = append(t.facts, fmt.Sprintf("at %s the rule has looked at more than %d keys", name(key, prefix), MaxVisits))
	case len(candidates) == 0:
		t.facts = append(t.facts, name(key, prefix)+" is missing")
	}
	for _, found := range candidates {
		whole := slices.Concat(key, found.value)
		if found.value != nil && c.prefix {
			whole = append(whole, '/')
		}
		if found.sure {
			t.facts = append(t.facts, name(whole, c.prefix)+" is there")
		} else {
			t.facts = append(t.facts, name(whole, c.prefix)+" is not known: a record that cannot be read may have changed it")
		}
	}
}

// Targets returns the targets in a topic, as they are written, that rules may allow to the member for some
// values of their names: each condition that names the member has a key. Tables cannot be searched for
// more than that. The verdict is InDoubt if a target is left out because a table is not known.
func (m Member) Targets(tables Tables, action, topic string) (targets []string, verdict Verdict) {
	for _, r := range m.rulesTo(action) {
		if r.target.topic != topic || m.unusable(r) != "" {
			continue
		}
		own := Allowed
		for i := range r.conditions {
			t := trial{member: m, rule: r, tables: tables}
			own = min(own, t.mayHold(&r.conditions[i]))
		}
		if own == Allowed {
			targets = append(targets, r.target.text)
		} else {
			verdict = max(verdict, own)
		}
	}
	return targets, verdict
}

// mayHold judges a condition for any values of its names.
func (t *trial) mayHold(c *template) Verdict {
	isClaim := func(s slot) bool { return s.claim != "" }
	known, prefix := c.segments, c.prefix
	if i := slices.IndexFunc(known, func(s slot) bool { return s.name != "" }); i >= 0 {
		if !slices.ContainsFunc(c.segments, isClaim) {
			return Allowed
		}
		known, prefix = known[:i], true
	}
	verdict := Refused
	_, err := t.tables.Keys(c.topic, t.keyOf(known, prefix), prefix, MaxVisits, func(key []byte, sure bool) bool {
		clear(t.values[:])
		switch {
		case !t.match(c.segments, c.prefix, key), c.isAmbiguous(key):
		case sure:
			verdict = Allowed
		default:
			verdict = InDoubt
		}
		return verdict != Allowed
	})
	if err != nil {
		return InDoubt
	}
	return verdict
}
