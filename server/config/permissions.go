package config

import (
	"regexp"
	"slices"
	"strings"
)

// A permission is a subject or pattern of the settings, split for the checks that compare it with
// mappings and with other permissions. It may also be the target or a condition of a rule.
type permission struct {
	variable string
	text     string
	topic    string
	// segments are those of the key, without the * of a pattern. Each claim, and in a rule each name, is
	// replaced by hole.
	segments []string
	// placeholders has for each segment the claims and names that it contains, as they are written.
	placeholders []string
	isPattern    bool
	publishes    bool // false if it allows reading
	isCondition  bool // It is a condition of a rule, and so allows nothing by itself.
}

// ruleSlots matches the claims and names of a rule.
var ruleSlots = regexp.MustCompile(`\$?\{[^}]*\}`)

// splitPermission splits a text that the parser of its variable has accepted.
func splitPermission(variable, text string) permission {
	slots := placeholders
	if variable == memberSub || variable == memberPub {
		slots = ruleSlots
	}
	p := permission{variable: variable, text: text, topic: topicOf(text), publishes: strings.HasSuffix(variable, "_PUB")}
	p.segments = strings.Split(slots.ReplaceAllString(text, hole), "/")[2:]
	p.isPattern = strings.HasSuffix(text, "/*")
	if p.isPattern {
		p.segments = p.segments[:len(p.segments)-1]
	}
	written := slots.FindAllString(text, -1)
	for _, segment := range p.segments {
		n := min(strings.Count(segment, hole), len(written))
		p.placeholders = append(p.placeholders, strings.Join(written[:n], ""))
		written = written[n:]
	}
	return p
}

// permissions returns what the settings allow: to every user, to anonymous clients, and by rules. The
// permissions in tokens are not known before a client connects.
func (e *env) permissions(c *Config) (all []permission) {
	for _, s := range []setting{e.UserSub, e.UserPub, e.AnonymousSub, e.AnonymousPub} {
		for _, text := range s.list() {
			all = append(all, splitPermission(s.name, text))
		}
	}
	for variable, rule := range c.eachRule {
		target, _ := rule.Target()
		all = append(all, splitPermission(variable, target))
	}
	return all
}

// permissionTopics returns Config.PermissionTopics.
func (e *env) permissionTopics(c *Config) []string {
	topics := c.Rules().Tables()
	for _, p := range e.permissions(c) {
		topics = append(topics, p.topic)
	}
	topics = slices.DeleteFunc(topics, func(topic string) bool { return c.mappingNamed(topic) != nil })
	slices.Sort(topics)
	return slices.Compact(topics)
}
