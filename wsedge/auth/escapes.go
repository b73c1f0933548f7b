package auth

import (
	"bytes"
	"slices"
)

// The formats of tables join a key's columns with slashes, and write ~0 for a ~ in them, and ~1 for a slash.
// The key a~0b/7 then belongs to the user a~b, and must not let in somebody who is called a~0b. To escape the
// claim would not do either: the same formats leave a key of one column as it is, even if it has slashes, and
// its bytes do not show which kind it is. So such keys allow nobody.

// WithEscapes returns the rule for tables that may have escaped columns. plain returns how many segments of a
// table's keys come before those, and false if there are none.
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

// isAmbiguous reports whether a key has an escape in a segment that the condition compares or binds.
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
