package config

import (
	"slices"
	"strings"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/fields"
	"github.com/tidewire/tidewire/internal/userid"
	"github.com/tidewire/tidewire/wsedge/auth"
	"github.com/tidewire/tidewire/wsedge/jwtauth"
)

// This file reads the rules that give permissions from tables.

const (
	memberSub = "TIDEWIRE_MEMBER_SUB"
	memberPub = "TIDEWIRE_MEMBER_PUB"
)

// Rules returns the rules that give permissions from tables, or nil.
func (c *Config) Rules() *auth.Rules {
	if c.Auth == nil {
		return nil
	}
	return c.Auth.Rules
}

// eachRule yields the rules with the names of their variables.
func (c *Config) eachRule(yield func(variable string, rule *auth.Rule) bool) {
	rules := c.Rules()
	if rules == nil {
		return
	}
	for i, rule := range slices.Concat(rules.Sub, rules.Pub) {
		variable := memberSub
		if i >= len(rules.Sub) {
			variable = memberPub
		}
		if !yield(variable, rule) {
			return
		}
	}
}

func parseRules(s setting, cfg *jwtauth.Config, p *problems) (rules []*auth.Rule) {
	texts := s.list()
	if len(texts) > auth.MaxRules {
		p.refuse(s, "want at most %d rules", auth.MaxRules)
		return nil
	}
	for _, text := range texts {
		rule, err := auth.ParseRule(text)
		if err != nil {
			p.add(s.name, text, "%v. A rule looks like %s", err, auth.RuleExample)
			continue
		}
		if claim := lacksDollar(rule, userid.DefaultClaim, cfg.UserClaim); claim != "" {
			p.add(s.name, text, "{%s} is a name that matches any user, so the rule allows the same to everybody: write ${%[1]s} for the user of the token. "+
				"If it is meant for everybody, choose another name", claim)
		}
		rules = append(rules, rule)
	}
	return rules
}

// lacksDollar returns the user's claim if a rule has it as a name, such as {sub}, and has no claim. Such a rule gives
// each user the permissions of all others, so a warning would not be enough.
func lacksDollar(rule *auth.Rule, userClaims ...string) string {
	for _, claim := range userClaims {
		if strings.Contains(rule.String(), "{"+claim+"}") && !strings.Contains(rule.String(), "${") {
			return claim
		}
	}
	return ""
}

// checkRuleTables refuses conditions that could never hold, and those that clients could make true themselves.
func (e *env) checkRuleTables(c *Config, p *problems) {
	if len(*p) > 0 { // a table may be missing only because its own setting is wrong
		return
	}
	for variable, rule := range c.eachRule {
		for _, condition := range rule.Conditions() {
			table := topicOf(condition)
			source := table
			mapping := c.mappingNamed(table)
			if mapping != nil {
				source = mapping.Source
			}
			switch {
			case c.NoState:
				p.add(variable, rule.String(), "a rule needs the state of %s, and TIDEWIRE_STATE is off", table)
			case mapping != nil && !mapping.HasState():
				p.add(variable, rule.String(), "a rule needs the state of the mapping %s: write %[1]s+state in TIDEWIRE_SUBJECTS", table)
			case mapping == nil && !c.Topics.Match(table, false):
				p.add(variable, rule.String(), "the node does not read %s: add it to TIDEWIRE_KAFKA_TOPICS. No client can read it without a permission", table)
			case source == c.Presence:
				p.add(variable, rule.String(), "clients hold the keys of %s, and so could give themselves permissions: use a table that your backend writes", source)
			case c.PublishTopics.Match(source, false):
				p.add(variable, rule.String(), "clients may publish to %s, and so could give themselves permissions: "+
					"remove it from TIDEWIRE_KAFKA_PUBLISH_TOPICS, and let your backend write it", source)
			}
		}
	}
}

// markEscapes tells the rules which of their tables have escaped keys. The mappings must be parsed.
func (c *Config) markEscapes() {
	rules := c.Rules()
	if rules == nil {
		return
	}
	mark := func(plain []*auth.Rule) (marked []*auth.Rule) {
		for _, rule := range plain {
			marked = append(marked, rule.WithEscapes(c.escapesOf))
		}
		return marked
	}
	c.Auth.Rules = auth.NewRules(mark(rules.Sub), mark(rules.Pub))
}

// addConditionsToMappings tells each mapping which of its segments the rules compare.
func (c *Config) addConditionsToMappings() {
	for _, rule := range c.eachRule {
		for _, condition := range rule.Conditions() {
			if m := c.mappingNamed(topicOf(condition)); m != nil {
				m.AddCondition(condition)
			}
		}
	}
}

// inConditionOperands reports conditions that no row of a mapping can match. A mapping that has seen no rows warns only of these.
func (s *misconfigurations) inConditionOperands(c *Config) {
	for _, m := range c.Mappings {
		for _, warning := range m.SortWarnings() {
			what, remedy, _ := strings.Cut(warning, ". ")
			// againstMapping has already reported a value's field that lacks its direction.
			advice, _, _ := strings.Cut(remedy, " in ")
			isReported := func(m Misconfiguration) bool { return strings.HasPrefix(m.Remedy, advice) }
			if !slices.ContainsFunc(*s, isReported) {
				s.add("TIDEWIRE_SUBJECTS", remedy, "%s", what)
			}
		}
	}
}

// escapesOf returns how many segments of a table's keys precede the first one that is copied from the key in Kafka,
// and whether a format escapes the columns of that key.
func (c *Config) escapesOf(table string) (before int, escapes bool) {
	if m := c.mappingNamed(table); m != nil {
		table = m.Source
		segments := fields.TemplateSegments(m.Template())
		before = slices.IndexFunc(segments, hasKeySegment)
		if before < 0 {
			before = len(segments) - 1
		}
	}
	return before, c.Records.joinsColumns(table)
}

func hasKeySegment(segment fields.TemplateSegment) bool {
	return slices.ContainsFunc(segment.Refs, func(ref fields.Ref) bool { return ref.KeySegment != fields.NoSegment })
}

func topicOf(subject string) string {
	topic, _, _ := strings.Cut(strings.TrimPrefix(subject, "/"), "/")
	return topic
}

func (c *Config) mappingNamed(name string) *bridge.Mapping {
	if i := slices.IndexFunc(c.Mappings, func(m *bridge.Mapping) bool { return m.Name == name }); i >= 0 {
		return c.Mappings[i]
	}
	return nil
}
