package auth

import (
	"fmt"
	"slices"

	"github.com/tidewire/tidewire/wsedge/subject"
)

// Explain is Evaluate for operators. It also returns each rule that covers the subject, with the keys that exist
// or are missing. The user may not be allowed to read those keys, so the result must not reach the client.
func (m Member) Explain(tables Tables, action string, s subject.Subject) (Verdict, []Finding) {
	var findings []Finding
	verdict, _ := m.evaluate(tables, action, s, &findings)
	return verdict, findings
}

// A Finding has the verdict of one rule for a subject, and the reasons for it.
type Finding struct {
	Rule    string
	Verdict Verdict
	Facts   []string // Each fact describes one lookup, such as "/members/anna/7 is missing".
}

// maxFacts limits the facts of a Finding. The last ones are kept, because they led to the verdict.
const maxFacts = 8

// explainAmbiguous adds the fact that a key was ignored because it has an escape sequence.
func (e *evaluation) explainAmbiguous(c *template, key []byte) {
	if e.explaining {
		s := subject.Subject{Kind: subject.OneKey, Topic: c.topic, Key: key}
		e.facts = append(e.facts, s.String()+" does not count, because ~0 and ~1 stand for other characters there: make a mapping of these columns")
	}
}

// explainLookup adds the facts about one lookup in a table.
func (e *evaluation) explainLookup(c *template, key []byte, prefix bool, candidates []candidate, err error) {
	name := func(key []byte, prefix bool) string {
		s := subject.Subject{Kind: subject.OneKey, Topic: c.topic, Key: key}
		if prefix {
			s.Kind = subject.KeyPrefix
		}
		return s.String()
	}
	switch {
	case err != nil:
		e.facts = append(e.facts, fmt.Sprintf("%s is not known: %v", name(key, prefix), err))
	case e.budget < 0:
		e.facts = append(e.facts, fmt.Sprintf("at %s the rule has gone through more than %d keys", name(key, prefix), MaxVisits))
	case len(candidates) == 0:
		e.facts = append(e.facts, name(key, prefix)+" is missing")
	}
	for _, found := range candidates {
		whole := slices.Concat(key, found.value)
		if found.value != nil && c.prefix {
			whole = append(whole, '/')
		}
		if found.certain {
			e.facts = append(e.facts, name(whole, c.prefix)+" is there")
		} else {
			e.facts = append(e.facts, name(whole, c.prefix)+" is not known: a record that cannot be read may have changed it")
		}
	}
}
