package jsontext

import (
	"encoding/binary"
	"math/bits"
)

// Every value from Kafka and every op of a client is checked for valid JSON. The standard library of Go 1.27 takes 1.2
// to 2.7 times as long for that, and twice as long to quote a string, so this package does both itself. Valid gives the
// same result (a fuzz test compares the two), but handles eight bytes of a string at a time.

const (
	// maxNesting is how deeply values may be nested, as in encoding/json.
	maxNesting = 10_000
	// smallNesting is the depth up to which 32 bytes are enough to store the kind of each level.
	smallNesting = 256
)

// Valid returns the same as json.Valid: whether b is one JSON value (RFC 8259, section 2), nested
// at most 10,000 deep. Strings may contain bytes that are not UTF-8. It does not recurse.
func Valid(b []byte) bool {
	end, ok := ValidValue(b, 0)
	return ok && SkipSpace(b, end) == len(b)
}

// ValidValue checks the value at b[i] as Valid does, and returns the index after it. White space may come
// before the value, and anything after it.
func ValidValue(b []byte, i int) (end int, valid bool) {
	var small [smallNesting / 64]uint64
	objects := small[:] // one bit for each level: 1 for an object, 0 for an array
	depth := 0
	closing := byte(0) // of the innermost level
	name := false      // a name comes next
	for {
		// A value or a name.
		if i = SkipSpace(b, i); i >= len(b) {
			return 0, false
		}
		ok := true
		switch c := b[i]; {
		case c == '"':
			// Most strings are short and plain, and a call costs as much as they do.
			for i++; i+8 <= len(b); i += 8 {
				if found := notPlain(binary.LittleEndian.Uint64(b[i:])); found != 0 {
					i += bits.TrailingZeros64(found) / 8
					break
				}
			}
			if i < len(b) && b[i] == '"' {
				i++
			} else {
				i, ok = validString(b, i)
			}
			if name {
				if i = SkipSpace(b, i); !ok || i >= len(b) || b[i] != ':' {
					return 0, false
				}
				i, name = i+1, false
				continue
			}
		case name:
			return 0, false
		case c == '{' || c == '[':
			if depth == maxNesting {
				return 0, false
			}
			if depth == 64*len(objects) {
				objects = append(objects, make([]uint64, (maxNesting-smallNesting+63)/64)...)
			}
			word, bit := &objects[depth/64], uint64(1)<<(depth%64)
			depth++
			closing = ']'
			if *word &^= bit; c == '{' {
				*word |= bit
				closing = '}'
			}
			if i = SkipSpace(b, i+1); i < len(b) && b[i] == closing {
				break // it is empty: continue as after a value
			}
			name = c == '{'
			continue
		case c == '-' || '0' <= c && c <= '9':
			i, ok = validNumber(b, i)
		case c == 't':
			i, ok = validWord(b, i, "true")
		case c == 'f':
			i, ok = validWord(b, i, "false")
		case c == 'n':
			i, ok = validWord(b, i, "null")
		default:
			return 0, false
		}
		if !ok {
			return 0, false
		}
		// After a value: the ends of the values around it, or the next value.
		for {
			if depth == 0 {
				return i, true
			}
			if i = SkipSpace(b, i); i >= len(b) {
				return 0, false
			}
			c := b[i]
			if i++; c == ',' {
				name = closing == '}'
				break
			}
			if c != closing {
				return 0, false
			}
			depth--
			if closing = ']'; depth > 0 && objects[(depth-1)/64]>>((depth-1)%64)&1 != 0 {
				closing = '}'
			}
		}
	}
}

// validString returns the index after the string that goes on at b[i].
func validString(b []byte, i int) (end int, ok bool) {
	for i = endOfPlain(b, i); i < len(b); i = endOfPlain(b, i) {
		switch b[i] {
		case '"':
			return i + 1, true
		case '\\':
			if i++; i == len(b) {
				return i, false
			}
			switch b[i] {
			case '"', '\\', '/', 'b', 'f', 'n', 'r', 't':
				i++
			case 'u':
				if len(b)-i < 5 {
					return i, false
				}
				for _, c := range b[i+1 : i+5] {
					if lower := c | 0x20; (c < '0' || c > '9') && (lower < 'a' || lower > 'f') {
						return i, false
					}
				}
				i += 5
			default:
				return i, false
			}
		default: // a control character
			return i, false
		}
	}
	return i, false
}

// validNumber returns the index after the number that starts at b[i].
func validNumber(b []byte, i int) (end int, ok bool) {
	if b[i] == '-' {
		i++
	}
	if i < len(b) && b[i] == '0' { // only a fraction or an exponent may follow
		i++
	} else if i, ok = digits(b, i); !ok {
		return i, false
	}
	if i < len(b) && b[i] == '.' {
		if i, ok = digits(b, i+1); !ok {
			return i, false
		}
	}
	if i < len(b) && b[i]|0x20 == 'e' {
		if i++; i < len(b) && (b[i] == '+' || b[i] == '-') {
			i++
		}
		if i, ok = digits(b, i); !ok {
			return i, false
		}
	}
	return i, true
}

// digits returns the index after the digits that start at b[i]. ok is false if there are none.
func digits(b []byte, i int) (end int, ok bool) {
	from := i
	for i < len(b) && '0' <= b[i] && b[i] <= '9' {
		i++
	}
	return i, i > from
}

func validWord(b []byte, i int, word string) (end int, ok bool) {
	if len(b)-i < len(word) || string(b[i:i+len(word)]) != word {
		return i, false
	}
	return i + len(word), true
}

// endOfPlain returns the index of the first byte from b[i] on that is a quote, a backslash or a
// control character, or len(b).
func endOfPlain(b []byte, i int) int {
	for ; i+8 <= len(b); i += 8 {
		if found := notPlain(binary.LittleEndian.Uint64(b[i:])); found != 0 {
			return i + bits.TrailingZeros64(found)/8
		}
	}
	for ; i < len(b); i++ {
		if c := b[i]; c == '"' || c == '\\' || c < 0x20 {
			break
		}
	}
	return i
}

// notPlain returns the top bit of each of eight bytes that is a quote, a backslash or a control character.
// Bytes after the first of them may be wrong, because a subtraction borrows from the following byte.
func notPlain(w uint64) uint64 {
	const ones, tops = 0x0101010101010101, 0x8080808080808080
	// To flip the second bit makes a quote the next byte after the control characters.
	return (((w ^ ones*2) - ones*0x21) | ((w ^ ones*'\\') - ones)) &^ w & tops
}

// BeginsAsText reports whether a value begins with white space that no object or array follows. Such a value is text
// even if it is valid JSON, because a parser would drop the space of a word such as " 12" or " true".
func BeginsAsText(b []byte) bool {
	i := SkipSpace(b, 0)
	return i > 0 && (i == len(b) || b[i] != '{' && b[i] != '[')
}
