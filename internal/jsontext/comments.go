package jsontext

import "bytes"

// BlankComments replaces the comments that Java's parsers accept in JSON by spaces. The rest keeps its offsets, so that
// an error can name its line in the original.
func BlankComments(text string) []byte {
	out := []byte(text)
	for i := 0; i < len(out); {
		switch rest := out[i:]; {
		case rest[0] == '"':
			length, ok := EndOfString(rest, 0)
			if !ok {
				return out
			}
			i += length
		case bytes.HasPrefix(rest, []byte("//")):
			i += blankComment(rest, "\n")
		case bytes.HasPrefix(rest, []byte("/*")):
			i += blankComment(rest, "*/")
		default:
			i++
		}
	}
	return out
}

// blankComment overwrites the comment with which text starts, and returns its length.
func blankComment(text []byte, end string) int {
	const opening = len("/*")
	if i := bytes.Index(text[opening:], []byte(end)); i >= 0 {
		text = text[:opening+i+len(end)]
	}
	for i := range text {
		text[i] = ' '
	}
	return len(text)
}
