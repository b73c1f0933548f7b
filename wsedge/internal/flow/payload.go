package flow

import (
	"encoding/binary"
	"encoding/hex"
)

// PayloadSize is the length of a ping's payload. That is hexadecimal, because some libraries give pings to a program
// that reads each message as text.
const PayloadSize = 2 * rawPayloadSize

const rawPayloadSize = 16

// A payload describes the moment at which a ping was sent, so that a Window need not remember its pings.
type payload struct {
	sent     int64  // bytes of records before the ping
	inFlight uint32 // those of them that were unacknowledged; 0: the ping measures no rate
	time     uint32 // wraps around after 49 days
}

func (p payload) append(dst []byte) []byte {
	var raw [rawPayloadSize]byte
	binary.BigEndian.PutUint64(raw[:], uint64(p.sent))
	binary.BigEndian.PutUint32(raw[8:], p.inFlight)
	binary.BigEndian.PutUint32(raw[12:], p.time)
	return hex.AppendEncode(dst, raw[:])
}

func parsePayload(text []byte) (p payload, ok bool) {
	if len(text) != PayloadSize {
		return payload{}, false
	}
	var raw [rawPayloadSize]byte
	if _, err := hex.Decode(raw[:], text); err != nil {
		return payload{}, false
	}
	return payload{
		sent:     int64(binary.BigEndian.Uint64(raw[:])),
		inFlight: binary.BigEndian.Uint32(raw[8:]),
		time:     binary.BigEndian.Uint32(raw[12:]),
	}, true
}
