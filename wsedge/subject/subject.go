// Package subject is the grammar of subjects, patterns and the text of keys. It has no state, and
// does not know which topics exist.
package subject

import (
	"bytes"
	"errors"
	"strings"
	"unicode"
	"unicode/utf8"
)

// A Subject is what clients subscribe and publish to: `/topic` for records with a null key,
// `/topic/key` for those with a key. A pattern has `*` as its last segment and matches many keys.
//
// A key is bytes. In a subject it is written as UTF-8. Some bytes must be written as %XX, with
// capital digits: invalid UTF-8, control characters (Unicode's category Cc), `%` itself, and a
// segment that is exactly `*`. Others must not. So every key has exactly one text, and every text
// one key.
type Subject struct {
	Kind  Kind
	Topic string
	// Key is the key of a OneKey (never nil, but perhaps empty), or the prefix of a KeyPrefix,
	// including its slash. Otherwise it is nil.
	Key []byte
}

// Kind is the kind of a subject or pattern.
type Kind uint8

const (
	NullKey    Kind = iota // `/topic`: the records with a null key
	OneKey                 // `/topic/key`; `/topic/` is the empty key
	WholeTopic             // `/topic/*`: every record
	KeyPrefix              // `/topic/a/*`: every key that starts with `a/`
)

// IsPattern reports whether the subject is a pattern.
func (s Subject) IsPattern() bool { return s.Kind == WholeTopic || s.Kind == KeyPrefix }

// Matches reports whether a record with this key, in the subject's topic, belongs to the subject.
// nil is the null key.
func (s Subject) Matches(key []byte) bool {
	switch s.Kind {
	case NullKey:
		return key == nil
	case OneKey:
		return key != nil && bytes.Equal(key, s.Key)
	case WholeTopic:
		return true
	default:
		return key != nil && bytes.HasPrefix(key, s.Key)
	}
}

// String returns the subject's text, which Parse accepts.
func (s Subject) String() string {
	switch s.Kind {
	case NullKey:
		return "/" + s.Topic
	case WholeTopic:
		return "/" + s.Topic + "/*"
	case KeyPrefix:
		return string(append(AppendKey([]byte("/"+s.Topic+"/"), s.Key), '*'))
	default:
		return string(AppendKey([]byte("/"+s.Topic+"/"), s.Key))
	}
}

// maxTopicLen is Kafka's limit for the name of a topic.
const maxTopicLen = 249

// maxKeyText limits the text of a key, because answers repeat the subject.
const maxKeyText = 64 << 10

// Parse parses a subject or pattern. The error says what would be right.
func Parse(text string) (Subject, error) {
	if len(text) == 0 || text[0] != '/' {
		return Subject{}, errors.New("a subject must begin with a slash: /topic or /topic/key")
	}
	topic, rest, keyed := strings.Cut(text[1:], "/")
	if !validTopic(topic) {
		return Subject{}, errors.New("a topic must have 1 to 249 of the characters a-z A-Z 0-9 . _ - and must be neither . nor .. itself")
	}
	if !keyed {
		return Subject{Kind: NullKey, Topic: topic}, nil
	}
	if rest == "*" {
		return Subject{Kind: WholeTopic, Topic: topic}, nil
	}
	if len(rest) > maxKeyText {
		return Subject{}, errors.New("the key of a subject must have at most 65536 bytes")
	}
	kind := OneKey
	if strings.HasSuffix(rest, "/*") {
		kind, rest = KeyPrefix, rest[:len(rest)-1]
	}
	key, err := parseKeyText(rest)
	if err != nil {
		return Subject{}, err
	}
	return Subject{Kind: kind, Topic: topic, Key: key}, nil
}

func validTopic(name string) bool {
	if len(name) == 0 || len(name) > maxTopicLen || name == "." || name == ".." {
		return false
	}
	for i := 0; i < len(name); i++ {
		c := name[i]
		isAlphanumeric := 'a' <= c|0x20 && c|0x20 <= 'z' || '0' <= c && c <= '9'
		if !isAlphanumeric && c != '.' && c != '_' && c != '-' {
			return false
		}
	}
	return true
}

// parseKeyText returns the bytes of a key's text. To refuse a second text for the same key, it
// encodes the bytes again and compares: only AppendKey's result is valid.
func parseKeyText(text string) ([]byte, error) {
	key := make([]byte, 0, len(text))
	for i := 0; i < len(text); i++ {
		if text[i] != '%' {
			key = append(key, text[i])
			continue
		}
		if i+2 >= len(text) {
			return nil, errors.New("a % in a key must be written %25, or come before two digits 0-9 A-F")
		}
		hi, lo := unhex(text[i+1]), unhex(text[i+2])
		if hi < 0 || lo < 0 {
			return nil, errors.New("a % in a key must be written %25, or come before two digits 0-9 A-F")
		}
		key = append(key, byte(hi<<4|lo))
		i += 2
	}
	if canonical := AppendKey(make([]byte, 0, len(text)), key); string(canonical) != text {
		if strings.Contains("/"+text, "/*/") {
			return nil, errors.New("a segment * is a pattern at the end, and nowhere else (a key that really has this segment is written with %2A)")
		}
		if len(canonical) > 200 {
			return nil, errors.New("the key is not written correctly: write invalid UTF-8, control characters, % and a segment that is exactly * as %XX, and nothing else")
		}
		return nil, errors.New("the key is not written correctly: want " + string(canonical) +
			" (a segment * is a pattern at the end, and %2A in a key)")
	}
	return key, nil
}

func unhex(c byte) int {
	switch {
	case '0' <= c && c <= '9':
		return int(c - '0')
	case 'A' <= c && c <= 'F':
		return int(c-'A') + 10
	}
	return -1
}

// AppendKey appends the only valid text of a key.
func AppendKey(dst, key []byte) []byte {
	for i := 0; i < len(key); {
		c := key[i]
		switch {
		case c == '*' && (i == 0 || key[i-1] == '/') && (i+1 == len(key) || key[i+1] == '/'):
			dst, i = append(dst, '%', '2', 'A'), i+1
		case c == '%' || c < 0x20 || c == 0x7f:
			dst, i = appendEscaped(dst, c), i+1
		case c < utf8.RuneSelf:
			dst, i = append(dst, c), i+1
		default:
			r, n := utf8.DecodeRune(key[i:])
			if r == utf8.RuneError && n == 1 || unicode.IsControl(r) {
				for _, b := range key[i : i+n] {
					dst = appendEscaped(dst, b)
				}
			} else {
				dst = append(dst, key[i:i+n]...)
			}
			i += n
		}
	}
	return dst
}

func appendEscaped(dst []byte, c byte) []byte {
	const digits = "0123456789ABCDEF"
	return append(dst, '%', digits[c>>4], digits[c&15])
}
