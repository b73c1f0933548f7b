package config

import (
	"regexp"
	"slices"
	"strings"

	"github.com/tidewire/tidewire/internal/fields"
	"github.com/tidewire/tidewire/internal/usertext"
)

// This file finds permissions and rules that parse, but give nothing or something else than was meant.
// Operators follow a remedy literally, so none may lead to a permission that is wider than the intended one.

var (
	// missingComma matches two subjects with something else than a comma between them.
	missingComma = regexp.MustCompile(`[\s\pZ;|，、]/`)
	// recordPlaceholder matches a placeholder of a mapping.
	recordPlaceholder = regexp.MustCompile(`\$\{(key[}\[]|(value|key|header)\.)`)
	// oddClaim matches the name of a claim with spaces, quotes, a prefix, or syntax of a shell or template engine.
	oddClaim = regexp.MustCompile(`[\s\pZ\pC"'` + "`" + `${|*()\[\]]|^[.#]|\.$|\.\.|:[-?=+]|^(claims?|token|jwt)\.`)
	// strayCharacter matches a segment with a space that is not between two words, an invisible character,
	// or punctuation of another syntax.
	strayCharacter = regexp.MustCompile(`(^|[^\pL\pN.]) | ($|[^\pL\pN(])|[^\PZ ]|\p{Cf}|^["'“‘]|["'”’;|\\]$`)
	// elementMarks removes what may follow the name of a claim that is an array.
	elementMarks = strings.NewReplacer("[*]", "", "[/*]", "")
)

// inPermission reports the first misconfiguration of a permission, or of a rule's target or condition.
func (s *misconfigurations) inPermission(c *Config, p permission) {
	anySegment := func(is func(string) bool) bool { return slices.ContainsFunc(p.segments, is) }
	claim := misspeltClaim(p.text)
	switch {
	case usertext.HasNegation(p.text), anySegment(isNegated):
		s.add(p.variable, "Nothing can be excluded: name only what is allowed", "%q has fixed text that looks like a negation", p.text)
	case strings.Contains(p.text, " if /"):
		s.add(p.variable, "Move it to "+memberSub+" or "+memberPub, "%q looks like a rule, but is read as one subject", p.text)
	case missingComma.MatchString(p.text):
		s.add(p.variable, "Write a comma between two permissions, and no space before a slash", "%q is read as one subject", p.text)
	case anySegment(foreignPlaceholder.MatchString):
		s.add(p.variable, "Write a claim as ${name}", "%s has fixed text that looks like a placeholder, and is the same for all users", p.text)
	case recordPlaceholder.MatchString(p.text):
		s.add(p.variable, "Write the name of a claim, such as ${sub}. Only mappings take fields of records", "%s is filled from the token, which hardly has such a claim", p.text)
	case claim != "":
		s.add(p.variable, "Write only the claim's name between the braces, as the token spells it: ${sub}, ${app_metadata.customer} or ${groups[*]}",
			"%q gives nothing unless the token has a claim that is named exactly %q", p.text, claim)
	case anySegment(isWildcard):
		s.add(p.variable, "The only wildcard is /* at the end. It allows every key that begins with the segments before it, so keep the claims among those",
			"%s has fixed text that looks like a wildcard", p.text)
	case slices.Contains(p.segments, ""):
		s.add(p.variable, "Remove the slash, or write the segment that is missing", "%s has an empty segment", p.text)
	case anySegment(strayCharacter.MatchString):
		s.add(p.variable, "Remove it, unless the keys have it too", "%q has a space, a quote or another stray character, which counts as part of the key", p.text)
	default:
		s.againstMapping(c, p)
	}
}

func isNegated(segment string) bool { return strings.HasPrefix(segment, "!") }

func isWildcard(segment string) bool {
	return strings.Contains(segment, "*") || slices.Contains([]string{"+", "#", ">", "...", "…"}, segment)
}

// misspeltClaim returns the name of a claim in a text that hardly any token has, or nothing.
func misspeltClaim(text string) string {
	for _, placeholder := range placeholders.FindAllString(text, -1) {
		name := placeholder[len("${") : len(placeholder)-1]
		if oddClaim.MatchString(elementMarks.Replace(name)) || name != "sub" && strings.EqualFold(name, "sub") {
			return name
		}
	}
	return ""
}

// againstMapping reports a permission for a mapping that matches none of its subjects.
func (s *misconfigurations) againstMapping(c *Config, p permission) {
	m := c.mappingNamed(p.topic)
	if m == nil {
		return
	}
	shape := shapeOf(m.Template())
	if !shape.mayMatch(p.segments, p.isPattern) {
		s.add(p.variable, "Give it the segments of the mapping, in their order. Keep those that restrict it, and write /* for the ones after them",
			"%s matches no subject of %s, which look like /%[2]s/%s", p.text, p.topic, shown(strings.Join(shape.segments, "/")))
		return
	}
	template := fields.TemplateSegments(m.Template())
	for i, segment := range p.segments[:min(len(p.segments), len(template))] {
		refs := template[i].Refs
		if len(refs) != 1 {
			continue
		}
		isSorted, isFixed := refs[0].Direction != "", p.placeholders[i] == ""
		switch {
		case !p.isCondition && refs[0].In == fields.Value && (segment == fields.NullSegment || isSorted && isFixed):
			s.add(p.variable, "Give every row a field that says who may see it, such as a boolean, and map that field without a direction",
				"%s cannot select rows by %s: a direction encodes values, and gives arrays, objects and missing fields the segment null too. "+
					"Without a direction, a null gives no subject", p.text, refs[0].Text)
		case isSorted && isFixed && segment != fields.NullSegment:
			s.add(p.variable, "Only null, in lower case, matches there. For another value, give the field no direction in the mapping",
				"%s has the segment %s, but %s encodes the values of %s to sort them", p.text, segment, m.Name, refs[0].Text)
		case !isSorted && segment == fields.NullSegment && refs[0].In == fields.Value:
			s.add(p.variable, "Write ${"+refs[0].Text+"[asc]} in the mapping",
				"%s has the segment null, but a row whose %s is null has no subject in %s", p.text, refs[0].Text, m.Name)
		}
	}
}

// inRules reports misconfigurations in the conditions of rules, and rules that the permissions of all users make useless.
func (s *misconfigurations) inRules(c *Config, forAll []string) {
	for variable, rule := range c.eachRule {
		for _, condition := range rule.Conditions() {
			p := splitPermission(variable, condition)
			p.isCondition = true
			s.inPermission(c, p)
		}
		if name := claimAsName(rule.String(), c.Auth.UserClaim); name != "" {
			s.add(variable, "Write ${"+name+"} for the claim of the token. If any user is meant, choose another name",
				"in %s, %s is not the claim, and so does not stand for the user who asks", rule, name)
		}
		target, topic := rule.Target()
		open := []string{"/" + topic + "/*"}
		if m := c.mappingNamed(topic); m != nil && !c.Fields.CutsValues(m.Source) { // a source that is cut may be public
			open = append(open, "/"+m.Source+"/*")
		}
		for _, all := range open {
			if variable == memberSub && slices.Contains(forAll, all) {
				s.add(variable, "Remove "+all+", unless the rows are public", "%s is for members, but %s gives all users all rows", target, all)
			}
		}
	}
}

// userClaimSegment matches a name or fixed segment that is spelt like a claim that identifies the user.
var userClaimSegment = regexp.MustCompile(`(?i)/(?:\{(sub|uid|oid|email|preferred_username)\}|(sub))(?:/| |$)`)

// claimAsName returns a claim that a rule has without its $, or nothing. In a rule that has other claims, a name
// such as {email} may well stand for a teammate, so only {sub} and the user's claim count there.
func claimAsName(rule, userClaim string) string {
	if strings.Contains(rule, "/{"+userClaim+"}") {
		return userClaim
	}
	hasClaims := strings.Contains(rule, "${")
	for _, found := range userClaimSegment.FindAllStringSubmatch(rule, -1) {
		if !hasClaims || found[1] == "sub" {
			return strings.ToLower(found[1] + found[2])
		}
	}
	return ""
}
