// Package wsframe reads and writes WebSocket frames (RFC 6455, section 5.2). A Reader puts the
// messages of a client together from its frames.
package wsframe

import "encoding/binary"

// A frame's header has FIN and the opcode, then the length in 1, 3 or 9 bytes.
const (
	Text      = 0x81
	Binary    = 0x82
	Close     = 0x88
	Ping      = 0x89
	Pong      = 0x8a
	headGuess = 4 // length of the header of a frame with 126 to 65535 bytes
)

// Begin reserves room for the header of a text frame, and returns its index. End fills it in. If
// the payload is so short or long that the header has another length, End also moves the payload.
func Begin(dst []byte) ([]byte, int) {
	return append(dst, Text, 0, 0, 0), len(dst)
}

// End completes the frame that Begin started at an index.
func End(dst []byte, at int) []byte {
	n := len(dst) - at - headGuess
	switch {
	case n < 126:
		copy(dst[at+2:], dst[at+headGuess:])
		dst[at+1] = byte(n)
		return dst[:len(dst)-2]
	case n <= 0xffff:
		dst[at+1] = 126
		binary.BigEndian.PutUint16(dst[at+2:], uint16(n))
		return dst
	default:
		dst = append(dst, 0, 0, 0, 0, 0, 0)
		copy(dst[at+10:], dst[at+headGuess:at+headGuess+n])
		dst[at+1] = 127
		binary.BigEndian.PutUint64(dst[at+2:], uint64(n))
		return dst
	}
}

// AppendHead appends the header of a frame with a payload of n bytes, which must follow. kind is
// Text, Binary or another constant above.
func AppendHead(dst []byte, kind byte, n int) []byte {
	switch {
	case n < 126:
		return append(dst, kind, byte(n))
	case n <= 0xffff:
		return binary.BigEndian.AppendUint16(append(dst, kind, 126), uint16(n))
	}
	return binary.BigEndian.AppendUint64(append(dst, kind, 127), uint64(n))
}

// Len returns the length of the unmasked frame at the start of b, including the header.
func Len(b []byte) int {
	switch b[1] {
	case 127:
		return 10 + int(binary.BigEndian.Uint64(b[2:]))
	case 126:
		return 4 + int(binary.BigEndian.Uint16(b[2:]))
	default:
		return 2 + int(b[1])
	}
}

// Payload returns the payload of an unmasked frame.
func Payload(frame []byte) []byte {
	switch frame[1] {
	case 127:
		return frame[10:]
	case 126:
		return frame[4:]
	default:
		return frame[2:]
	}
}

// Whole returns as many of the frames in buf as fit into room, but at least one, and their number.
func Whole(buf []byte, room int) ([]byte, int) {
	n, count := 0, 0
	for n < len(buf) {
		l := Len(buf[n:])
		if count > 0 && n+l > room {
			break
		}
		n, count = n+l, count+1
	}
	return buf[:n], count
}

// EndOf returns the end of the frame that has byte k-1, and the number of frames up to there.
func EndOf(buf []byte, k int) (end, count int) {
	for end < k {
		end, count = end+Len(buf[end:]), count+1
	}
	return end, count
}

// maxCloseText is the longest reason: a control frame has 125 bytes, two of them for the code.
const maxCloseText = 123

// AppendClose appends a close frame. With code 0 the frame has neither code nor reason.
func AppendClose(dst []byte, code int, reason string) []byte {
	if code == 0 {
		return append(dst, Close, 0)
	}
	reason = reason[:min(len(reason), maxCloseText)]
	dst = append(dst, Close, byte(2+len(reason)), byte(code>>8), byte(code))
	return append(dst, reason...)
}
