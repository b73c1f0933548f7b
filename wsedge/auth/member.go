package auth

import (
	"fmt"
	"slices"

	"github.com/tidewire/tidewire/wsedge/internal/removals"
	"github.com/tidewire/tidewire/wsedge/subject"
)

// Tables has the keys of the permission tables, which are the topics and mappings that conditions name. Any
// goroutine may call it.
type Tables interface {
	// Keys calls visit with a key if it exists in a table, or with each key that has a prefix, until visit returns
	// false. If an unreadable record may have added or removed a key, visit gets that key with certain false.
	// visit must not keep the key or call Keys.
	//
	// Keys returns how many keys it has read, which may include tombstones. It stops as soon as that number exceeds
	// limit. An error means that the table is stale or not loaded. Keys never waits.
	Keys(topic string, key []byte, prefix bool, limit int, visit func(key []byte, certain bool) bool) (seen int, err error)
}

// A LimitObserver is a Tables that wants to know when a rule exceeds MaxVisits, to tell the operator.
type LimitObserver interface {
	// RuleExceededLimit is called for each request that is denied for this reason. It must not wait.
	RuleExceededLimit(rule *Rule)
}

// MaxVisits is how many keys one rule may go through for one request. Checking a further condition for one of
// these keys does not count again.
const MaxVisits = 1024

// A Verdict is the result of evaluating rules for a subject. If rules have different verdicts, the greatest wins.
type Verdict uint8

const (
	Denied        Verdict = iota
	OverLimit             // A rule would have to go through more than MaxVisits keys.
	Indeterminate         // The answer depends on a stale table, or on a key that an unreadable record may have changed.
	Allowed
)

// Dependencies has the hashes of the keys by which a rule allows something, one for each condition. The
// permission lasts for as long as these keys exist. The zero value has no keys.
type Dependencies = removals.Dependencies

// A Member evaluates the rules for one user, with the claims of that user's token. It never changes. The zero
// value is allowed nothing.
type Member struct {
	rules  *Rules
	claims []claimValue // The values are in the order of rules.claims.
}

type claimValue struct {
	value []byte
	why   string // why is the reason why the claim cannot be used, or empty if it can.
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

// rulesFor returns the rules for ActionSub or ActionPub.
func (m Member) rulesFor(action string) []*Rule {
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

// whyUnusable returns why the user's token lacks a valid claim that a rule needs, or "" if it has them all.
func (m Member) whyUnusable(r *Rule) string {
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

// Dropped returns why a rule for a topic was ignored for this user, or "" if none was. The text never contains
// the value of a claim.
func (m Member) Dropped(action, topic string) string {
	for _, r := range m.rulesFor(action) {
		if why := m.whyUnusable(r); r.target.topic == topic && why != "" {
			return "a rule was ignored because " + why
		}
	}
	return ""
}

// Evaluate returns whether a rule allows ActionSub or ActionPub for a subject, or for all that a pattern matches.
// If so, it also returns the keys on which that permission depends.
func (m Member) Evaluate(tables Tables, action string, s subject.Subject) (Verdict, Dependencies) {
	return m.evaluate(tables, action, s, nil)
}

func (m Member) evaluate(tables Tables, action string, s subject.Subject, findings *[]Finding) (Verdict, Dependencies) {
	verdict := Denied
	var overLimit *Rule
	for _, r := range m.rulesFor(action) {
		if r.target.topic != s.Topic {
			continue
		}
		e := evaluation{member: m, rule: r, tables: tables, budget: MaxVisits, explaining: findings != nil}
		result := Denied
		if why := m.whyUnusable(r); why != "" {
			e.facts = []string{why}
		} else if e.covers(s) {
			result = e.satisfy(1<<len(r.conditions) - 1)
		} else {
			continue
		}
		if findings != nil {
			*findings = append(*findings, Finding{r.text, result, e.facts[max(0, len(e.facts)-maxFacts):]})
		}
		if result == Allowed {
			return Allowed, e.dependencies
		}
		if result == OverLimit {
			overLimit = r
		}
		verdict = max(verdict, result)
	}
	if observer, ok := tables.(LimitObserver); ok && verdict == OverLimit {
		observer.RuleExceededLimit(overLimit)
	}
	return verdict, Dependencies{}
}

// Targets returns the targets in a topic, as the rules spell them, that this user may have access to for some values
// of their names. It checks only that each condition with a claim has a matching key, because the tables cannot be
// searched for more. The verdict is Indeterminate if a target is left out because its table is stale.
func (m Member) Targets(tables Tables, action, topic string) (targets []string, verdict Verdict) {
	for _, r := range m.rulesFor(action) {
		if r.target.topic != topic || m.whyUnusable(r) != "" {
			continue
		}
		result := Allowed
		for i := range r.conditions {
			e := evaluation{member: m, rule: r, tables: tables}
			result = min(result, e.satisfyAny(&r.conditions[i]))
		}
		if result == Allowed {
			targets = append(targets, r.target.text)
		} else {
			verdict = max(verdict, result)
		}
	}
	return targets, verdict
}

// satisfyAny returns whether a condition has a matching key for any values of its names.
func (e *evaluation) satisfyAny(c *template) Verdict {
	isClaim := func(s templateSegment) bool { return s.claim != "" }
	known, prefix := c.segments, c.prefix
	if i := slices.IndexFunc(known, func(s templateSegment) bool { return s.name != "" }); i >= 0 {
		if !slices.ContainsFunc(c.segments, isClaim) {
			return Allowed
		}
		known, prefix = known[:i], true
	}
	verdict := Denied
	_, err := e.tables.Keys(c.topic, e.keyOf(known, prefix), prefix, MaxVisits, func(key []byte, certain bool) bool {
		clear(e.values[:])
		switch {
		case !e.match(c.segments, c.prefix, key), c.isAmbiguous(key):
		case certain:
			verdict = Allowed
		default:
			verdict = Indeterminate
		}
		return verdict != Allowed
	})
	if err != nil {
		return Indeterminate
	}
	return verdict
}
