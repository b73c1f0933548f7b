// Package jsontext reads and writes JSON text without reflection. Valid reports whether a text is
// JSON. All other functions that read need a text that Valid has accepted, because then counting
// brackets is enough to find the end of a value. Nothing recurses, and the time is linear in the
// input.
package jsontext

import (
	"bytes"
	"unicode/utf16"
	"unicode/utf8"
)

func isSpace(c byte) bool { return c <= ' ' && (c == ' ' || c == '\t' || c == '\n' || c == '\r') }

// SkipSpace returns the index of the first byte from b[i] on that is not white space, or len(b).
func SkipSpace(b []byte, i int) int {
	for i < len(b) && isSpace(b[i]) {
		i++
	}
	return i
}

// EndOfBrackets returns the index after the object or array that starts at b[i], or false if it
// does not end in b. It checks only strings and the number of brackets.
func EndOfBrackets(b []byte, i int) (int, bool) {
	depth := 0
	for i < len(b) {
		switch b[i] {
		case '{', '[':
			depth++
		case '}', ']':
			if depth--; depth == 0 {
				return i + 1, true
			}
		case '"':
			end, ok := EndOfString(b, i)
			if !ok {
				return 0, false
			}
			i = end
			continue
		}
		i++
	}
	return 0, false
}

// EndOfString returns the index after the string that starts at b[i].
func EndOfString(b []byte, i int) (int, bool) {
	for i = endOfPlain(b, i+1); i < len(b); i = endOfPlain(b, i) {
		switch b[i] {
		case '"':
			return i + 1, true
		case '\\':
			i++
		}
		i++
	}
	return 0, false
}

// EndOfValue returns the index after the value that starts at b[i] in a valid text.
func EndOfValue(b []byte, i int) int {
	switch b[i] {
	case '{', '[':
		end, _ := EndOfBrackets(b, i)
		return end
	case '"':
		end, _ := EndOfString(b, i)
		return end
	}
	for i < len(b) && !isSpace(b[i]) && b[i] != ',' && b[i] != '}' && b[i] != ']' {
		i++
	}
	return i
}

// EachField calls f with the text of each name (including its quotes) and value of a valid object,
// until f returns an error.
func EachField(obj []byte, f func(name, value []byte) error) error {
	i := SkipSpace(obj, 1)
	for obj[i] != '}' {
		end, _ := EndOfString(obj, i)
		name := obj[i:end]
		i = SkipSpace(obj, end)
		i = SkipSpace(obj, i+1) // the colon
		end = EndOfValue(obj, i)
		if err := f(name, obj[i:end]); err != nil {
			return err
		}
		if i = SkipSpace(obj, end); obj[i] == ',' {
			i = SkipSpace(obj, i+1)
		}
	}
	return nil
}

// EachElement calls f with the text of each element of a valid array, until f returns an error.
func EachElement(arr []byte, f func(value []byte) error) error {
	i := SkipSpace(arr, 1)
	for arr[i] != ']' {
		end := EndOfValue(arr, i)
		if err := f(arr[i:end]); err != nil {
			return err
		}
		if i = SkipSpace(arr, end); arr[i] == ',' {
			i = SkipSpace(arr, i+1)
		}
	}
	return nil
}

// Unquote returns the string that a valid JSON string represents. ok is false if it has half of a
// surrogate pair, which is not a character. encoding/json would replace it with U+FFFD, so that two
// different subjects or values became the same.
func Unquote(text []byte) (s string, ok bool) {
	if bytes.IndexByte(text, '\\') < 0 {
		return string(text[1 : len(text)-1]), true
	}
	b, ok := AppendUnquoted(make([]byte, 0, len(text)), text)
	return string(b), ok
}

// AppendUnquoted appends what Unquote returns, or nothing if ok is false.
func AppendUnquoted(dst, text []byte) (_ []byte, ok bool) {
	text = text[1 : len(text)-1]
	if bytes.IndexByte(text, '\\') < 0 {
		return append(dst, text...), true
	}
	from := len(dst)
	for i := 0; i < len(text); {
		switch c := text[i]; {
		case c == '\\' && text[i+1] == 'u':
			r := rune(hex4(text[i+2:]))
			if i += 6; utf16.IsSurrogate(r) {
				if len(text)-i < 6 || text[i] != '\\' || text[i+1] != 'u' {
					return dst[:from], false
				}
				if r = utf16.DecodeRune(r, rune(hex4(text[i+2:]))); r == utf8.RuneError {
					return dst[:from], false
				}
				i += 6
			}
			dst = utf8.AppendRune(dst, r)
		case c == '\\':
			dst = append(dst, unescaped(text[i+1]))
			i += 2
		case c < utf8.RuneSelf:
			dst = append(dst, c)
			i++
		default: // invalid UTF-8 becomes U+FFFD, as in encoding/json
			r, n := utf8.DecodeRune(text[i:])
			dst = utf8.AppendRune(dst, r)
			i += n
		}
	}
	return dst, true
}

// unescaped returns the character for the letter after a backslash.
func unescaped(c byte) byte {
	switch c {
	case 'b':
		return '\b'
	case 'f':
		return '\f'
	case 'n':
		return '\n'
	case 'r':
		return '\r'
	case 't':
		return '\t'
	}
	return c
}

func hex4(b []byte) (u int) {
	for _, c := range b[:4] {
		u <<= 4
		switch {
		case c <= '9':
			u |= int(c - '0')
		default:
			u |= int(c|0x20-'a') + 10
		}
	}
	return u
}

// Number parses a non-negative integer of plain digits up to limit.
func Number(text []byte, limit uint64) (n uint64, ok bool) {
	if len(text) == 0 || len(text) > 20 {
		return 0, false
	}
	for _, c := range text {
		d := uint64(c - '0')
		if c < '0' || c > '9' || n > (limit-d)/10 {
			return 0, false
		}
		n = n*10 + d
	}
	return n, true
}

// AppendQuoted appends s as a JSON string. Invalid UTF-8 becomes U+FFFD.
func AppendQuoted[T ~string | ~[]byte](dst []byte, s T) []byte {
	const digits = "0123456789abcdef"
	dst = append(dst, '"')
	from := 0
	for i := 0; i < len(s); {
		c := s[i]
		if c < utf8.RuneSelf {
			if c >= 0x20 && c != '"' && c != '\\' {
				i++
				continue
			}
			dst = append(dst, s[from:i]...)
			switch c {
			case '"', '\\':
				dst = append(dst, '\\', c)
			case '\n':
				dst = append(dst, '\\', 'n')
			case '\r':
				dst = append(dst, '\\', 'r')
			case '\t':
				dst = append(dst, '\\', 't')
			default:
				dst = append(dst, '\\', 'u', '0', '0', digits[c>>4], digits[c&15])
			}
			i++
			from = i
			continue
		}
		r, n := utf8.DecodeRuneInString(string(s[i:min(len(s), i+utf8.UTFMax)]))
		if r == utf8.RuneError && n == 1 {
			dst = append(dst, s[from:i]...)
			dst = append(dst, "\ufffd"...)
			from = i + 1
		}
		i += n
	}
	dst = append(dst, s[from:]...)
	return append(dst, '"')
}

// HasBreaks reports whether a text has line breaks. In valid JSON they are only between tokens.
func HasBreaks(text []byte) bool {
	return bytes.IndexByte(text, '\n') >= 0 || bytes.IndexByte(text, '\r') >= 0
}

// OneLine returns JSON with its line breaks replaced by spaces. It does not change text, and
// returns it if there are none.
func OneLine(text []byte) []byte {
	if !HasBreaks(text) {
		return text
	}
	text = bytes.Clone(text)
	for i, c := range text {
		if c == '\n' || c == '\r' {
			text[i] = ' '
		}
	}
	return text
}
