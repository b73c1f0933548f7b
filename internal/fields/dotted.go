package fields

import (
	"regexp"
	"strings"
)

// quotedStep matches a step of a path whose name has dots, such as "log.level". Other quotes are part of a name.
var quotedStep = regexp.MustCompile(`^"([^".]+(?:\.[^".]+)+)"((?:\[\*\])*)(\.|$)`)

// splitSteps splits a path at the dots that are not in quotes, and removes those quotes.
func splitSteps(path string) (steps []string) {
	for {
		step, rest, more := strings.Cut(path, ".")
		match := quotedStep.FindStringSubmatch(path)
		if match != nil {
			step, rest, more = match[1]+match[2], path[len(match[0]):], match[3] != ""
		}
		steps, path = append(steps, step), rest
		if !more {
			return steps
		}
	}
}

// WithoutQuotes removes the quotes of a path's steps. Filters need none, because they find a field either way.
func WithoutQuotes(path string) string { return strings.Join(splitSteps(path), ".") }

// QuoteStep returns the name of a field as a path writes it.
func QuoteStep(name string) string {
	if strings.Contains(name, ".") {
		return `"` + name + `"`
	}
	return name
}

// shows reports whether a filter can see something at a path, in which any steps may be one name with dots.
func (b *branch) shows(path []string) bool {
	if b.whole || len(path) == 0 {
		return true
	}
	for i := range path {
		next := b.below(strings.Join(path[:i+1], "."))
		if next != nil && next.shows(path[i+1:]) {
			return true
		}
	}
	return false
}
