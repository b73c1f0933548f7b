package fields

import (
	"maps"
	"slices"
	"sync"
)

// Projections says which List applies to a topic or mapping (TIDEWIRE_FIELDS). A nil value projects nothing. Any
// goroutine may use it.
type Projections struct {
	named    map[string]*List
	patterns []Pattern
	matched  sync.Map // It caches the *List of each other topic, because each record needs it.
}

// A Pattern gives a List to the topics that a regular expression selects.
type Pattern struct {
	Text    string // It has the slashes.
	Matches func(topic string) bool
	List    *List
}

// NewProjections returns the projections of topics and mappings. A topic shows only what its own list and all matching
// patterns name. The patterns do not apply to mappings, and a mapping without a list inherits that of its source.
// sources has the source of each mapping.
func NewProjections(lists map[string]*List, patterns []Pattern, sources map[string]string) *Projections {
	p := &Projections{named: make(map[string]*List), patterns: patterns}
	for name, list := range lists {
		p.named[name] = p.narrow(name, list)
	}
	for mapping, source := range sources {
		if p.named[mapping] = lists[mapping]; lists[mapping] == nil {
			p.named[mapping] = p.narrow(source, lists[source]).clone()
		}
	}
	return p
}

// narrow returns what list, which may be nil, and the patterns that match a topic have in common.
func (p *Projections) narrow(topic string, list *List) *List {
	for _, pattern := range p.patterns {
		switch {
		case !pattern.Matches(topic):
		case list == nil:
			list = pattern.List.clone()
		default:
			list = list.intersect(pattern.List)
		}
	}
	return list
}

// Of returns the list of a topic or mapping, or nil if clients see all of it. It remembers the name, so for a name
// that a client has chosen, use Has.
func (p *Projections) Of(topic string) *List {
	if p == nil {
		return nil
	}
	if list, isNamed := p.named[topic]; isNamed || len(p.patterns) == 0 {
		return list
	}
	list, isKnown := p.matched.Load(topic)
	if !isKnown {
		list, _ = p.matched.LoadOrStore(topic, p.narrow(topic, nil))
	}
	return list.(*List)
}

// Has reports whether a topic or mapping is projected.
func (p *Projections) Has(topic string) bool {
	if p == nil {
		return false
	}
	if list, isNamed := p.named[topic]; isNamed {
		return list != nil
	}
	return slices.ContainsFunc(p.patterns, func(pattern Pattern) bool { return pattern.Matches(topic) })
}

// CutsValues reports whether a topic or mapping has a projection that hides a part of its values.
func (p *Projections) CutsValues(topic string) bool {
	if p == nil {
		return false
	}
	if list, isNamed := p.named[topic]; isNamed {
		return list != nil && list.CutsValues()
	}
	return slices.ContainsFunc(p.patterns, func(pattern Pattern) bool { return pattern.List.CutsValues() && pattern.Matches(topic) })
}

// Names returns the topics that are projected by name and the projected mappings, sorted.
func (p *Projections) Names() []string {
	if p == nil {
		return nil
	}
	return slices.DeleteFunc(slices.Sorted(maps.Keys(p.named)), func(name string) bool { return p.named[name] == nil })
}

// Patterns returns the regular expressions with their lists.
func (p *Projections) Patterns() []Pattern {
	if p == nil {
		return nil
	}
	return p.patterns
}

// String is empty without projections. Nodes of all releases compare its hash, so its format must not change.
func (p *Projections) String() (text string) {
	entry := func(name string, list *List) string { return " " + name + "=" + list.String() + list.Revision() + "," }
	for _, name := range p.Names() {
		text += entry(name, p.named[name])
	}
	var patterns []string
	for _, pattern := range p.Patterns() {
		patterns = append(patterns, entry(pattern.Text, pattern.List))
	}
	for _, pattern := range slices.Sorted(slices.Values(patterns)) {
		text += pattern
	}
	return text
}
