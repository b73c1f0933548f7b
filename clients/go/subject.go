package tidewire

import (
	"fmt"
	"iter"
	"strings"
	"unicode"
	"unicode/utf8"
)

// Subject returns the subject of a key in a topic. It escapes what a subject cannot hold, so the key may be any
// text, such as a user's name.
func Subject(topic, key string) string { return "/" + topic + "/" + escapeKey(key) }

// escapeKey follows docs/protocol.md, "key bytes".
func escapeKey(key string) string {
	segments := strings.Split(key, "/")
	for i, segment := range segments {
		var text []byte
		for rest := segment; rest != ""; {
			r, size := utf8.DecodeRuneInString(rest)
			if segment == "*" || r == '%' || unicode.IsControl(r) || r == utf8.RuneError && size == 1 {
				for _, b := range []byte(rest[:size]) {
					text = fmt.Appendf(text, "%%%02X", b)
				}
			} else {
				text = append(text, rest[:size]...)
			}
			rest = rest[size:]
		}
		segments[i] = string(text)
	}
	return strings.Join(segments, "/")
}

// A pattern is a subject whose last segment is "*". It covers subjects by their text: "/t/*" covers
// "/t" (records without a key) and "/t/…"; "/t/a/*" covers "/t/a/…".

// patternsOver yields the patterns that cover a subject or a pattern, without the pattern itself.
// There are few, so looking them up costs the same for any number of subscriptions.
func patternsOver(subject string) iter.Seq[string] {
	return func(yield func(string) bool) {
		if strings.Count(subject, "/") == 1 {
			yield(subject + "/*")
			return
		}
		for i := 1; i < len(subject); i++ {
			if subject[i] == '/' && subject[i:] != "/*" && !yield(subject[:i+1]+"*") {
				return
			}
		}
	}
}
