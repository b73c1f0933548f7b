package auth

import (
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"unicode/utf8"

	"github.com/tidewire/tidewire/wsedge/subject"
)

// maxPath limits the name of a nested claim, in bytes: each of its dots costs a look-up.
const maxPath = 256

// Claim returns the value of a claim, or nil. Dots in the name lead into objects, as in
// app_metadata.customer. Names may have dots of their own, as Auth0's addresses do, so at each
// level the longest name counts.
func Claim(claims map[string]any, name string) any {
	return findClaim(claims, name, func(string) {})
}

// ClaimPath returns the names of the members that lead to a claim which exists, the outermost first. Unlike a name
// with dots, a path has only one meaning.
func ClaimPath(claims map[string]any, name string) (path []string) {
	findClaim(claims, name, func(member string) { path = append(path, member) })
	return path
}

// findClaim returns the value of a claim, or nil, and calls visit for each member on the way to it.
func findClaim(claims map[string]any, name string, visit func(member string)) any {
	for {
		if value, there := claims[name]; there || len(name) > maxPath {
			visit(name)
			return value
		}
		var inner map[string]any
		dot := len(name)
		for inner == nil {
			if dot = strings.LastIndexByte(name[:dot], '.'); dot < 0 {
				return nil
			}
			inner, _ = claims[name[:dot]].(map[string]any)
		}
		visit(name[:dot])
		claims, name = inner, name[dot+1:]
	}
}

// segment returns the value of a claim as a segment of a key, or why it is not one. A value with a
// slash would span several segments, and so give rights to the keys of others. An empty value
// identifies no user. U+FFFD is what a JSON decoder makes from invalid UTF-8: different values
// would become equal.
func segment(claim any) (value, why string) {
	switch c := claim.(type) {
	case nil:
		return "", "is missing"
	case string:
		value = c
	case json.Number:
		value = c.String()
	default:
		return "", "is neither a string nor a number"
	}
	switch {
	case value == "":
		return "", "is empty"
	case len(value) > maxClaim:
		return "", fmt.Sprintf("has more than %d bytes", maxClaim)
	case strings.Contains(value, "/"):
		return "", "has a slash"
	case strings.Contains(value, string(utf8.RuneError)):
		return "", "is not valid UTF-8"
	}
	return value, ""
}

// CheckTemplate checks a permission that an operator gives to all tokens, and returns the names of
// its claims. It is stricter than NewRights, because nobody reviews the values that it will meet.
func CheckTemplate(text string) (claims []string, err error) {
	claims, err = checkTemplate(text)
	return claims, explainNegation(text, err)
}

func checkTemplate(text string) (claims []string, err error) {
	plain, parts, ok := split(text)
	if !ok && countMarks(text) > 0 {
		return nil, errors.New("want [*] once, after the name of a claim: /queue/${groups[*]}/* or /queue/${organization[*].id}/*")
	}
	if !ok || strings.ContainsRune(text, utf8.RuneError) {
		return nil, errors.New("a claim is written ${name}, and only after the topic")
	}
	if _, err := subject.Parse(plain); err != nil {
		return nil, err
	}
	if strings.Contains(plain, "//") || strings.HasSuffix(plain, "/") {
		return nil, errors.New("a segment is empty: if a shell has replaced ${…}, use single quotes; in a Compose file write $${…}")
	}
	if strings.Contains(plain, "$") {
		return nil, errors.New("a claim is written ${name}, with one $")
	}
	taken := false // the segment has a claim
	for _, p := range parts {
		switch {
		case p.claim == "":
			taken = taken && !strings.Contains(p.text, "/")
		case taken:
			return nil, fmt.Errorf("want a / before ${%s}: with two claims in one segment, different users can get the same key", p.claim)
		case p.each != nil:
			claims, taken = append(claims, p.each.path()), true
		default:
			claims, taken = append(claims, p.claim), true
		}
	}
	return claims, nil
}
