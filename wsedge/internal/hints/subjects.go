package hints

import (
	"bytes"
	"regexp"
	"slices"
	"strings"

	"github.com/tidewire/tidewire/wsedge/subject"
)

// Any text may be a key, and a correct program may wait for a key's first record. Above all, keys contain the ids of users:
// auth0|5f7c, CN=Anna,OU=R&D, a URL, or base64 with / and + anywhere. So a hint needs a spelling that such keys do not
// have, or other keys of the topic that show what was meant.

var (
	// parameter matches one of ours after a key, and any after a wildcard.
	parameter = regexp.MustCompile(`[?&](subject|state|history|since|last|before|filter|left|limit|order|resume|conflate_ms|ack|mid|token)=|\*[?&]\w+=`)
	// secondSubject matches the start of a further subject: after a wildcard, or with a topic and a key.
	secondSubject = regexp.MustCompile(`\*[,|; ]+/|[,|; ]/[\w.-]+/`)
	base64Run     = regexp.MustCompile(`[A-Za-z0-9+/]{20,}`)
	digits        = regexp.MustCompile(`[0-9]+`)
)

// Spelling explains a subject to read that is valid, but looks like a pattern, a list or a typing error. Any text may
// be a key, so the caller should drop the hint if the subject has records.
func Spelling(s *subject.Subject) string {
	if s.Key == nil || isPlain(s.Key) {
		return ""
	}
	key := string(s.Key)
	switch {
	case secondSubject.MatchString(key) && !hasBase64(key):
		return named(s) + " is one subject, not a list: send a sub for each subject, or repeat the parameter, as in /sse?subject=/a/*&subject=/b/*."
	case hasParameter(key):
		return Written(s)
	case strings.TrimSpace(key) == "" || s.Kind == subject.OneKey && lacksLastSegment(key):
		return named(s) + " names a single key, which is blank or ends with a slash: for all keys below it, write " + patternBefore(s.Topic, key, len(key)) + "."
	case strings.TrimSpace(key) != key:
		return Written(s)
	case key == "/":
		return doubleSlash(s)
	}
	at := wildcardIn(key)
	if at >= 0 {
		return named(s) + " is taken literally, because the only wildcard is a last segment that is exactly *: write " + patternBefore(s.Topic, key, at) +
			", and narrow it with a filter such as key^=" + prefixExample(key[:at]) + "."
	}
	return placeholder(s, key)
}

// Written explains the subject of a publish whose key was probably put together wrongly.
func Written(s *subject.Subject) string {
	if s.Key == nil || isPlain(s.Key) {
		return ""
	}
	key := string(s.Key)
	switch {
	case hasParameter(key):
		return named(s) + " has a parameter in its key: in a URL, write ? before the first parameter and & before each other; in an op, send it as a field."
	case strings.TrimSpace(key) != key:
		return named(s) + " has a space at an end of its key: remove it, or write %2B if it was a + in a URL."
	case key == "" || lacksLastSegment(key):
		return named(s) + " has a key that is empty or ends with a slash: write /topic/key, or /topic for a record without a key."
	}
	return placeholder(s, key)
}

func doubleSlash(s *subject.Subject) string {
	return named(s) + " has a key that begins with a slash: write a single slash after the topic."
}

// lacksLastSegment reports whether a key ends with a slash, and is none of those that may: a path, a URL or base64.
func lacksLastSegment(key string) bool {
	return strings.HasSuffix(key, "/") && (key == "/" || key[0] != '/') && !isURL(key) && !hasBase64(key)
}

func isURL(key string) bool { return strings.Contains(key, "://") }

// hasBase64 reports whether a key has a long run of characters that is too irregular for words between slashes.
func hasBase64(key string) bool {
	return slices.ContainsFunc(base64Run.FindAllString(key, 8), func(run string) bool {
		capitals := 0 // These are within a word, or after a digit.
		for i := 1; i < len(run); i++ {
			if 'A' <= run[i] && run[i] <= 'Z' && run[i-1] != '/' {
				capitals++
			}
		}
		return capitals >= 2
	})
}

// isPlain recognises most keys that need no hint in one pass, because each publish is examined.
func isPlain(key []byte) bool {
	for _, c := range key {
		isLetter := 'a' <= c|0x20 && c|0x20 <= 'z'
		isDigitOrSeparator := '-' <= c && c <= ':' || c == '_' // The range is - . / 0 to 9 and :.
		if !isLetter && !isDigitOrSeparator {
			return false
		}
	}
	return len(key) > 0 && key[0] != '/' && key[len(key)-1] != '/' && !bytes.Contains(key, []byte("undefined"))
}

func placeholder(s *subject.Subject, key string) string {
	for segment := range strings.SplitSeq(key, "/") {
		inBraces := strings.HasPrefix(strings.TrimPrefix(segment, "$"), "{") && strings.HasSuffix(segment, "}") && !strings.ContainsAny(segment, `"-=`)
		if inBraces || segment == "undefined" || segment == "[object Object]" {
			return named(s) + " seems to have a variable that was not filled in: write its value."
		}
	}
	return ""
}

func named(s *subject.Subject) string { return "The subject " + Quote(s.String()) }

func hasParameter(key string) bool { return parameter.MatchString(key) && !isURL(key) }

// wildcardIn returns the index of the first wildcard of a shell, MQTT or NATS, or -1. A + in a URL arrives as a space.
func wildcardIn(key string) int {
	at, mayBePlus := 0, !hasBase64(key)
	for segment := range strings.SplitSeq(key, "/") {
		switch {
		case segment == "#", segment == "+" && mayBePlus, segment == ">", segment == " ", segment == ".*":
			return at
		case segment != "*" && strings.Contains(segment, "*"): // A lone * was written as %2A, so it is meant literally.
			return at + strings.IndexByte(segment, '*')
		case strings.HasSuffix(segment, ".>"), strings.HasSuffix(segment, ".#"), strings.HasSuffix(segment, "?") && !strings.Contains(segment, " "):
			return at + len(segment) - 1
		}
		at += len(segment) + 1
	}
	return -1
}

// patternBefore returns the narrowest pattern that covers the keys which begin with key[:end].
func patternBefore(topic, key string, end int) string {
	prefix := key[:strings.LastIndexByte(key[:end], '/')+1]
	return "/" + topic + "/" + shorten(string(subject.AppendKey(nil, []byte(prefix)))) + "*"
}

func prefixExample(prefix string) string {
	if prefix == "" || strings.HasSuffix(prefix, "/") {
		prefix += "abc"
	}
	return shorten(prefix)
}

// Keyless explains a subject without a key in a topic whose records have keys.
func Keyless(s *subject.Subject) string {
	return named(s) + " selects only records without a key, and those of this topic have keys: write /" + s.Topic + "/* for all records."
}

// Unlike explains a subject whose key has another form than all of a sample of its topic's keys. The sentence may
// quote one of those. exists reports whether a subject has records, and is called only if the forms differ.
func Unlike(s *subject.Subject, sample [][]byte, exists func(*subject.Subject) bool) string {
	all := func(test func(key []byte) bool) bool {
		return len(sample) > 0 && !slices.ContainsFunc(sample, func(key []byte) bool { return !test(key) })
	}
	onlyTheyBeginWith := func(c byte) bool {
		begins := func(key []byte) bool { return len(key) > 0 && key[0] == c }
		return !begins(s.Key) && all(begins)
	}
	example := func(i int) string {
		return shorten(subject.Subject{Kind: subject.OneKey, Topic: s.Topic, Key: sample[i]}.String())
	}
	// This is a key that the pattern would cover if a colon or a dot counted as its slash.
	divided := slices.IndexFunc(sample, func(key []byte) bool {
		rest, ok := bytes.CutPrefix(key, bytes.TrimSuffix(s.Key, []byte("/")))
		return ok && len(rest) > 0 && (rest[0] == ':' || rest[0] == '.')
	})
	other := *s
	switch {
	case s.Kind == subject.NullKey && all(func(key []byte) bool { return key != nil }):
		return Keyless(s)
	case s.Key == nil:
		return ""
	case onlyTheyBeginWith('"'):
		other.Key = slices.Concat([]byte(`"`), s.Key)
		if s.Kind == subject.OneKey {
			other.Key = append(other.Key, '"')
		}
		return "The keys of this topic have JSON quotes, which are part of their subjects: write " + shorten(other.String()) + ", or let the producer write its keys as plain strings."
	case onlyTheyBeginWith('{'), onlyTheyBeginWith(0):
		return "The keys of this topic are JSON objects or binary, with subjects such as " + example(0) + "; write yours in that form, or see TIDEWIRE_KAFKA_FORMATS."
	case s.Kind == subject.KeyPrefix && divided >= 0 && all(func(key []byte) bool { return segments(key) == 1 }):
		return "A pattern divides keys only at slashes, and this topic has subjects such as " + example(divided) + "; write /" + s.Topic + "/* with a filter such as key^=" +
			prefixExample(string(s.Key[:len(s.Key)-1])) + "."
	case all(func(key []byte) bool { return !bytes.ContainsAny(key, ",|") }) && isList(s, exists):
		return named(s) + " names a single key, not a list: for several keys, subscribe to each, or to /" + s.Topic + "/* with a filter such as key=a|b."
	case bytes.HasPrefix(s.Key, []byte("/")) && !hasBase64(string(s.Key)) && all(func(key []byte) bool { return !bytes.HasPrefix(key, []byte("/")) }):
		return doubleSlash(s)
	case s.Kind == subject.OneKey && all(func(key []byte) bool { return segments(key) > segments(s.Key) }):
		other.Kind, other.Key = subject.KeyPrefix, slices.Concat(s.Key, []byte("/"))
	case hasLowerCase(s.Key) && all(func(key []byte) bool { return !hasLowerCase(key) }):
		other.Key = bytes.ToUpper(s.Key)
	default:
		return ""
	}
	if !exists(&other) {
		return ""
	}
	return named(s) + " has no recent records, but a similar one has: write " + shorten(other.String()) + " if you mean that."
}

// isList reports whether a key is two or more with a comma or a bar between them: the first exists, or the second differs
// from it only in digits.
func isList(s *subject.Subject, exists func(*subject.Subject) bool) bool {
	end := bytes.IndexAny(s.Key, ",|")
	if end <= 0 {
		return false
	}
	first := *s
	first.Key = s.Key[:end]
	own := first.Key[bytes.LastIndexByte(first.Key, '/')+1:]
	second := s.Key[end+1:]
	if next := bytes.IndexAny(second, ",|/"); next >= 0 {
		second = second[:next]
	}
	if s.Kind == subject.KeyPrefix {
		first.Key = slices.Concat(first.Key, []byte("/"))
	}
	return bytes.Equal(digits.ReplaceAll(own, []byte("0")), digits.ReplaceAll(second, []byte("0"))) || exists(&first)
}

func segments(key []byte) int { return bytes.Count(key, []byte("/")) + 1 }

func hasLowerCase(key []byte) bool {
	return slices.ContainsFunc(key, func(c byte) bool { return 'a' <= c && c <= 'z' })
}
