package keytree

import "bytes"

// Keys are often UUIDs, and the values of a mapping's index have them too. As text a UUID takes 36 bytes,
// and packed 17. A packed text is a sequence of pieces, each after one byte that describes it:
//
//	0nnnnnnn   n+1 bytes as they are
//	1unnnnnn   the last n characters of a UUID, two digits in a byte and without the dashes; u: in upper case
//
// It must be possible to pack the end of a UUID, because a leaf leaves out the start of most keys.

const (
	uuidChars = 36
	// lastGroupChars is the number of characters of a UUID's last dash and the digits after it. No shorter end is packed.
	lastGroupChars = 13

	tagUUID         = 0x80
	tagUpper        = 0x40
	maxLiteralBytes = 0x80 // bytes in a piece that is no UUID
)

// A encodedBytes is a key's end or a value, as a leaf has it.
type encodedBytes struct {
	b      []byte
	packed bool
}

// pack returns the shorter form of some bytes. That is either plain itself, or is appended to room.
func pack(scratch, plain []byte) encodedBytes {
	done := 0 // how much of plain is in room
	for at := 0; at+lastGroupChars <= len(plain); {
		dash := bytes.IndexByte(plain[at:len(plain)-lastGroupChars+1], '-')
		if dash < 0 {
			break
		}
		end := at + dash + lastGroupChars
		at += dash + 1
		if plain[at+4] == '-' { // as after the first three dashes of a UUID
			continue
		}
		n := min(end-done, uuidChars)
		pairs, seen := parseUUIDSuffix(plain[end-n : end])
		if seen >= isLower|isUpper { // the end of a UUID seldom follows other text, so this is the slower way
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

// isDash reports whether a UUID has a dash before its last n characters.
func isDash(n int) bool { return (1<<12|1<<17|1<<22|1<<27)>>uint(n)&1 != 0 }

// hexDigitsIn returns how many of a UUID's last n characters are digits. n is at least lastGroupChars.
func hexDigitsIn(n int) int { return n - min((n-lastGroupChars)/5+1, 4) }

// packedLen returns how many bytes these digits take. An odd number of them begins with half a byte.
func packedLen(n int) int { return (hexDigitsIn(n) + 1) / 2 }

// The classes of characters. The low four bits of a digit's class are its value.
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

// uuidSuffixLen returns how many of the last bytes of b are the end of a UUID whose letters have one case.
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

// parseUUIDSuffix returns the 16 bytes of a UUID that ends with some characters, and has zeros before them. seen has the
// classes of the characters, and isNotHex if they are not the end of a UUID.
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

// parseUUIDTag returns the length of a UUID's piece in characters, and the digits of its case.
func parseUUIDTag(tag byte) (n int, digits string) {
	n = int(tag &^ (tagUUID | tagUpper))
	if tag&tagUpper != 0 {
		return n, upperDigits
	}
	return n, lowerDigits
}

// hexPairOffsets says where the digits of each of a UUID's 16 bytes are in its text.
var hexPairOffsets = [16]uint8{0, 2, 4, 6, 9, 11, 14, 16, 19, 21, 24, 26, 28, 30, 32, 34}

// appendTo appends the bytes that the text stands for.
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

// decode returns the bytes that the text stands for. It unpacks them into room if it must.
func (t encodedBytes) decode(scratch []byte) []byte {
	if !t.packed {
		return t.b
	}
	return t.appendTo(scratch[:0])
}

// firstByte returns the first byte of a text that is not empty, without unpacking the others.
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
