package auth

import (
	"fmt"
	"maps"
	"slices"
	"strings"
)

// A permission with ${groups[*]} stands for one permission for each element of the claim.

const (
	eachMark = "[*]"
	// pathsMark is for Keycloak's groups, such as "/support". The operator must ask for it: at other
	// providers "/support" and "support" may be the names of two groups.
	pathsMark = "[/*]"
	// maxElements limits the work for one permission. Entra ID puts at most 200 groups into a token.
	maxElements = 1000
)

// eachClaim is a placeholder such as ${groups[*]} or ${organization[*].id}.
type eachClaim struct {
	name  string // of the claim that has the elements
	field string // of each element; empty: the element itself
	paths bool   // the values begin with a slash, which is left out
}

// parseEach reads what is between the braces of a placeholder. It returns nil if that has no mark.
func parseEach(text string) (_ *eachClaim, ok bool) {
	name, rest, found := strings.Cut(strings.Replace(text, pathsMark, eachMark, 1), eachMark)
	if !found {
		return nil, true
	}
	field, dotted := strings.CutPrefix(rest, ".")
	ok = name != "" && dotted == (field != "") && countMarks(text) == 1
	return &eachClaim{name: name, field: field, paths: strings.Contains(text, pathsMark)}, ok
}

func countMarks(text string) int {
	return strings.Count(text, eachMark) + strings.Count(text, pathsMark)
}

// path returns the name of the values without the mark, as if there were only one.
func (e *eachClaim) path() string { return strings.TrimSuffix(e.name+"."+e.field, ".") }

// elements returns the elements of the claim, or why it has none.
func (e *eachClaim) elements(claims map[string]any) (all []any, why string) {
	switch claim := Claim(claims, e.name).(type) {
	case nil:
		return nil, "is missing"
	case []any:
		all = claim
	case map[string]any:
		// Keycloak writes {"acme":{"id":"7"}} once organisations have ids or attributes. The names in other
		// objects, as in {"id":"7"} or {"admin":false}, are nothing that the user is a member of.
		for _, name := range slices.Sorted(maps.Keys(claim)) {
			inner, isObject := claim[name].(map[string]any)
			switch {
			case !isObject:
				return nil, "is an object with other values than objects: name one of its fields"
			case e.field == "":
				all = append(all, name)
			default:
				all = append(all, inner)
			}
		}
	default: // many providers write a single value without an array
		all = []any{claim}
	}
	switch {
	case len(all) == 0:
		return nil, "has no elements"
	case len(all) > maxElements:
		return nil, fmt.Sprintf("has more than %d elements", maxElements)
	}
	return all, ""
}

// segmentOf returns what an element becomes in a key, or why it gives no permission.
func (e *eachClaim) segmentOf(element any, unverified Unverified) (value, why string) {
	const prefix = "has an element that "
	object, _ := element.(map[string]any)
	if e.field != "" {
		element = Claim(object, e.field)
	}
	if text, isText := element.(string); isText {
		rest, isPath := strings.CutPrefix(text, "/")
		switch {
		case isPath && !e.paths:
			return "", prefix + "begins with a slash: for Keycloak's groups write " + pathsMark
		case !isPath && e.paths:
			return "", prefix + "does not begin with a slash: write " + eachMark
		}
		element = rest
	}
	value, why = segment(element)
	switch {
	case why != "" && e.field != "":
		return "", fmt.Sprintf("has an element whose %.100q %s", e.field, why)
	case why != "":
		return "", prefix + why
	case unverified.Has(e.path(), value), FindUnverified(object).Has(e.field, value):
		return "", prefix + notVerified
	}
	return value, ""
}
