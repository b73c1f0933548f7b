package keytree

import "bytes"

// Keys are often UUIDs, and so are parts of the values in a mapping's index. A UUID takes 36 bytes as text, and 17 when
// it is packed. Packed bytes are a sequence of pieces, each of which begins with a tag byte:
//
//	0nnnnnnn   n+1 literal bytes follow
//	1unnnnnn   the last n characters of a UUID follow, two hex digits to a byte and without dashes; u means upper case
//
// The format can pack the end of a UUID without its start, because prefix compression removes the start of most keys.

const (
	uuidChars = 36
	// lastGroupChars is the length of a UUID's last dash and the 12 digits after it. A shorter suffix is not packed.
	lastGroupChars = 13

	tagUUID         = 0x80
	tagUpper        = 0x40
	maxLiteralBytes = 0x80 // This is the most bytes in one literal piece.
)

// encodedBytes is a key suffix or a value as a leaf stores it: either plain, or with its UUIDs packed.
type encodedBytes struct {
	b      []byte
	packed bool
}

// pack returns plain with its UUIDs packed, appended to scratch. If packing saves nothing, it returns plain itself.
func pack(scratch, plain []byte) encodedBytes {
	done := 0 // done is how many bytes of plain have been encoded into scratch.
	for at := 0; at+lastGroupChars <= len(plain); {
		dash := bytes.IndexByte(plain[at:len(plain)-lastGroupChars+1], '-')
		if dash < 0 {
			break
		}
		end := at + dash + lastGroupChars
		at += dash + 1
		if plain[at+4] == '-' { // Another dash follows four digits later, so this cannot be the last dash of a UUID.
			continue
		}
		n := min(end-done, uuidChars)
		pairs, seen := parseUUIDSuffix(plain[end-n : end])
		if seen >= isLower|isUpper {
			// The n characters are not all part of one UUID, so the suffix is measured character by character. That is
			// slower, but it is rare that other text directly precedes a partial UUID.
			n = uuidSuffixLen(plain[done:end])
			if n < lastGroupChars {
				continue
			}
			pairs, seen = parseUUIDSuffix(plain[end-n : end])
		}
		tag := tagUUID | byte(n)
		if seen == isUpper {
			tag |= tagUpper
		}
		scratch = appendLiteral(scratch, plain[done:end-n])
		scratch = append(append(scratch, tag), pairs[len(pairs)-packedLen(n):]...)
		done = end
		at = end
	}
	if done == 0 {
		return encodedBytes{b: plain}
	}
	scratch = appendLiteral(scratch, plain[done:])
	if len(scratch) >= len(plain) {
		return encodedBytes{b: plain}
	}
	return encodedBytes{b: scratch, packed: true}
}

// isDash reports whether the character before the last n characters of a UUID is a dash.
func isDash(n int) bool { return (1<<12|1<<17|1<<22|1<<27)>>uint(n)&1 != 0 }

// hexDigitsIn returns how many of a UUID's last n characters are hex digits. n is at least lastGroupChars.
func hexDigitsIn(n int) int { return n - min((n-lastGroupChars)/5+1, 4) }

// packedLen returns how many bytes the last n characters of a UUID take when packed. If the number of digits is odd,
// only the low half of the first byte is used.
func packedLen(n int) int { return (hexDigitsIn(n) + 1) / 2 }

// These flags classify characters in charClasses. For a hex digit, the low four bits of its entry are its value.
const (
	isLower = 0x10 << iota
	isUpper
	isNotHex
)

const (
	lowerDigits = "0123456789abcdef"
	upperDigits = "0123456789ABCDEF"
)

var charClasses = func() (all [256]byte) {
	for c := range all {
		all[c] = isNotHex
	}
	for value := range byte(16) {
		if value < 10 {
			all[lowerDigits[value]] = value
			continue
		}
		all[lowerDigits[value]] = value | isLower
		all[upperDigits[value]] = value | isUpper
	}
	return all
}()

// uuidSuffixLen returns the length of the longest suffix of b that is also the suffix of a UUID with all letters in the
// same case.
func uuidSuffixLen(b []byte) (n int) {
	var seen byte
	for ; n < min(len(b), uuidChars); n++ {
		c := b[len(b)-1-n]
		if isDash(n) {
			if c != '-' {
				break
			}
			continue
		}
		with := seen | charClasses[c]&^0xf
		if with >= isLower|isUpper {
			break
		}
		seen = with
	}
	return n
}

func appendLiteral(b, plain []byte) []byte {
	for len(plain) > 0 {
		n := min(len(plain), maxLiteralBytes)
		b = append(append(b, byte(n-1)), plain[:n]...)
		plain = plain[n:]
	}
	return b
}

// parseUUIDSuffix returns the 16 bytes of the UUID that ends with the given characters and has zeros before them. seen
// combines the class flags of the characters. It includes isNotHex if they are not the suffix of a UUID.
func parseUUIDSuffix(end []byte) (pairs [16]byte, seen byte) {
	uuid := [uuidChars]byte([]byte("00000000-0000-0000-0000-000000000000"))
	copy(uuid[uuidChars-len(end):], end)
	if uuid[8] != '-' || uuid[13] != '-' || uuid[18] != '-' || uuid[23] != '-' {
		return pairs, isNotHex
	}
	for i, at := range hexPairOffsets {
		high, low := charClasses[uuid[at]], charClasses[uuid[at+1]]
		pairs[i] = high<<4 | low&0xf
		seen |= high | low
	}
	return pairs, seen &^ 0xf
}

// parseUUIDTag returns how many characters a packed UUID suffix stands for, and the hex digits in its letter case.
func parseUUIDTag(tag byte) (n int, digits string) {
	n = int(tag &^ (tagUUID | tagUpper))
	if tag&tagUpper != 0 {
		return n, upperDigits
	}
	return n, lowerDigits
}

// hexPairOffsets has, for each of a UUID's 16 bytes, the offset of its two hex digits in the text.
var hexPairOffsets = [16]uint8{0, 2, 4, 6, 9, 11, 14, 16, 19, 21, 24, 26, 28, 30, 32, 34}

// appendTo appends the decoded bytes to b.
func (t encodedBytes) appendTo(b []byte) []byte {
	if !t.packed {
		return append(b, t.b...)
	}
	for rest := t.b; len(rest) > 0; {
		if rest[0] < tagUUID {
			end := 2 + int(rest[0])
			b = append(b, rest[1:end]...)
			rest = rest[end:]
			continue
		}
		n, digits := parseUUIDTag(rest[0])
		pairs := rest[1 : 1+packedLen(n)]
		uuid := [uuidChars]byte{8: '-', 13: '-', 18: '-', 23: '-'}
		for i, at := range hexPairOffsets[len(hexPairOffsets)-len(pairs):] {
			uuid[at] = digits[pairs[i]>>4]
			uuid[at+1] = digits[pairs[i]&0xf]
		}
		b = append(b, uuid[uuidChars-n:]...)
		rest = rest[1+len(pairs):]
	}
	return b
}

// decode returns the decoded bytes. If they are packed, it unpacks them into scratch.
func (t encodedBytes) decode(scratch []byte) []byte {
	if !t.packed {
		return t.b
	}
	return t.appendTo(scratch[:0])
}

// firstByte returns the first decoded byte without unpacking the others. t must not be empty.
func (t encodedBytes) firstByte() byte {
	if !t.packed {
		return t.b[0]
	}
	if t.b[0] < tagUUID {
		return t.b[1]
	}
	n, digits := parseUUIDTag(t.b[0])
	switch {
	case isDash(n - 1):
		return '-'
	case hexDigitsIn(n)%2 == 1:
		return digits[t.b[1]&0xf]
	}
	return digits[t.b[1]>>4]
}
