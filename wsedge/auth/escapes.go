package auth

import (
	"bytes"
	"slices"
)

// The formats for database tables, such as Debezium's, join the columns of a key with slashes. Within a column
// they escape ~ as ~0 and a slash as ~1. So the key a~0b/7 belongs to the user a~b, and must not admit a user who
// is called a~0b. Escaping the claim in the same way would not be safe either: these formats leave a key of one
// column unescaped, even if it has slashes, and a key's bytes do not show which kind it is. So a key with an
// escape sequence allows nobody.

// WithEscapes returns a copy of the rule that ignores keys with escape sequences. plain reports whether a table's
// keys have escaped columns, and how many unescaped segments come before those.
func (r *Rule) WithEscapes(plain func(table string) (segments int, escapes bool)) *Rule {
	with := *r
	with.conditions = slices.Clone(r.conditions)
	for i := range with.conditions {
		c := &with.conditions[i]
		before, escapes := plain(c.topic)
		isOneColumn := !c.prefix && len(c.segments) == before+1
		if escapes && !isOneColumn {
			c.escaped = max(0, len(c.segments)-before)
		}
	}
	return &with
}

// isAmbiguous reports whether a key has an escape sequence in a segment that the condition compares or binds.
func (c *template) isAmbiguous(key []byte) bool {
	if c.escaped == 0 {
		return false
	}
	for i := range c.segments {
		segment, rest, _ := bytes.Cut(key, []byte("/"))
		hasEscape := bytes.Contains(segment, []byte("~0")) || bytes.Contains(segment, []byte("~1"))
		if hasEscape && i >= len(c.segments)-c.escaped {
			return true
		}
		key = rest
	}
	return false
}
