// Package sse is the protocol of event streams (Server-Sent Events), and of their resume tokens.
// The events hold the same JSON objects as the frames of package native.
package sse

import (
	"hash/crc32"
	"hash/fnv"
	"math"
	"strings"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/wsedge/protocol"
)

// A resume token has the vectors of all subscriptions of an SSE connection. The client returns it
// in Last-Event-ID or ?resume=:
//
//	token   = "1" { "." subject { partition epoch seqno } } check
//	subject = 8 characters: 48 bits of the FNV-1a hash of the subject's text
//	check   = 6 characters: the CRC-32C of everything before them
//
// The alphabet is that of base64url, which needs no escaping in URLs and headers. Each character of
// a number has five bits of it, the lowest first. The sixth bit means that another character
// follows. Each number can be written in only one way. Most positions need eight to twelve
// characters, and a token is written in one pass.
//
// The check detects accidents: a token that was cut off would look like one with fewer partitions,
// and records would be lost or repeated without notice. It does not prevent forged tokens, and need
// not: a token is trusted no more than the vector of a `sub`.
const (
	// Version is the first character of a token.
	Version     = '1'
	tokenDigits = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_"
	hashChars   = 8
	checkChars  = 6

	// MaxPositions and MaxSubjects limit the positions and subjects of an SSE connection, because
	// the token must fit into the headers of a request.
	MaxPositions = 256
	MaxSubjects  = 64
	// maxToken is longer than a token with MaxPositions positions of the greatest length.
	maxToken = 10 << 10
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// tokenDigit has the value of each character of the alphabet, plus one. 0: not in the alphabet.
var tokenDigit = func() (t [256]byte) {
	for i := range len(tokenDigits) {
		t[tokenDigits[i]] = byte(i + 1)
	}
	return t
}()

// Hash returns the number that stands for a subject in a token.
func Hash(text string) uint64 {
	h := fnv.New64a()
	_, _ = h.Write([]byte(text))
	return h.Sum64() >> 16
}

func appendChars(dst []byte, v uint64, n int) []byte {
	for range n {
		dst = append(dst, tokenDigits[v&63])
		v >>= 6
	}
	return dst
}

func appendTokenNumber(dst []byte, v uint64) []byte {
	for ; v > 31; v >>= 5 {
		dst = append(dst, tokenDigits[v&31|32])
	}
	return append(dst, tokenDigits[v])
}

// AppendSubject starts the vector of a subject. AppendPosition adds its entries.
func AppendSubject(dst []byte, hash uint64) []byte {
	return appendChars(append(dst, '.'), hash, hashChars)
}

// AppendPosition appends one entry of a vector.
func AppendPosition(dst []byte, partition int32, p bridge.Position) []byte {
	dst = appendTokenNumber(dst, uint64(partition))
	dst = appendTokenNumber(dst, uint64(p.Epoch))
	return appendTokenNumber(dst, uint64(p.Seqno))
}

// End appends the checksum of the token that starts at dst[at].
func End(dst []byte, at int) []byte {
	return appendChars(dst, uint64(crc32.Checksum(dst[at:], castagnoli)), checkChars)
}

// Token has the vectors of a token that was parsed.
type Token map[uint64]protocol.Vector // by Hash

var errToken = protocol.BadRequest("the resume token (Last-Event-ID or ?resume=) is invalid or incomplete: send the whole id of the last event that you got, or connect without it")

// Parse decodes a token. The text may be anything that a client sends.
func Parse(text string) (Token, error) {
	if len(text) < 1+checkChars || len(text) > maxToken || text[0] != Version {
		return nil, errToken
	}
	body, check := text[:len(text)-checkChars], text[len(text)-checkChars:]
	if check != string(appendChars(nil, uint64(crc32.Checksum([]byte(body), castagnoli)), checkChars)) {
		return nil, errToken
	}
	token := make(Token)
	positions := 0
	for body = body[1:]; body != ""; {
		if len(body) < 1+hashChars || body[0] != '.' || len(token) == MaxSubjects {
			return nil, errToken
		}
		var hash uint64
		for i := hashChars; i > 0; i-- {
			d := tokenDigit[body[i]]
			if d == 0 {
				return nil, errToken
			}
			hash = hash<<6 | uint64(d-1)
		}
		if _, twice := token[hash]; twice {
			return nil, errToken
		}
		list := body[1+hashChars:]
		if i := strings.IndexByte(list, '.'); i >= 0 {
			list, body = list[:i], list[i:]
		} else {
			body = ""
		}
		vector := protocol.Vector{}
		for list != "" {
			if positions++; positions > MaxPositions {
				return nil, errToken
			}
			var n [3]uint64
			for i, limit := range [3]uint64{math.MaxInt32, protocol.MaxSeqno, protocol.MaxSeqno} {
				var ok bool
				if n[i], list, ok = tokenNumber(list, limit); !ok {
					return nil, errToken
				}
			}
			vector = append(vector, protocol.PartitionPosition{Partition: int32(n[0]), Position: bridge.Position{Epoch: bridge.Epoch(n[1]), Seqno: bridge.Seqno(n[2])}})
		}
		if protocol.SortVector(vector) >= 0 {
			return nil, errToken
		}
		token[hash] = vector
	}
	return token, nil
}

// tokenNumber splits a number from the start of a text.
func tokenNumber(text string, limit uint64) (n uint64, rest string, ok bool) {
	for i := 0; i < len(text) && i < 13; i++ {
		d := uint64(tokenDigit[text[i]])
		if d == 0 {
			return 0, "", false
		}
		d--
		if i == 12 && d > 7 {
			return 0, "", false // more than 63 bits
		}
		n |= d & 31 << (5 * i)
		if d < 32 {
			return n, text[i+1:], n <= limit && (d != 0 || i == 0)
		}
	}
	return 0, "", false
}
