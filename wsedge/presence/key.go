package presence

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"strconv"
	"strings"

	"github.com/tidewire/tidewire/bridge"
)

const (
	// HeartbeatKey is the record key of all node heartbeats. It cannot collide with a held key, because those
	// end with an incarnation id.
	HeartbeatKey = "tidewire-beat"
	// BeatKey is the former name of HeartbeatKey.
	//
	// Deprecated: Use HeartbeatKey.
	BeatKey = HeartbeatKey
	// heartbeatHeader names the record header whose value is "<incarnation>.<sequence number>".
	heartbeatHeader = "tidewire-beat"

	incarnationDigits = 16
)

// An incarnation identifies one run of a node process, from start to exit. It is a random number in
// hexadecimal.
type incarnation string

func newIncarnation() incarnation {
	return incarnation(fmt.Sprintf("%0*x", incarnationDigits, rand.Uint64()))
}

// key returns the Kafka key for a hold: "<subject's key>/<incarnation>.<connection>".
func (id incarnation) key(subjectKey []byte, connection string) string {
	return string(subjectKey) + "/" + string(id) + "." + connection
}

// ownerOf returns the incarnation that holds a key. It returns false for a key in any other format: another
// producer has written that, and nodes never delete it.
func ownerOf(key []byte) (incarnation, bool) {
	slash := bytes.LastIndexByte(key, '/')
	if slash < 0 {
		return "", false
	}
	id, _, ok := cutIncarnation(string(key[slash+1:]))
	return id, ok
}

// cutIncarnation parses "<incarnation>.<rest>".
func cutIncarnation(text string) (id incarnation, rest string, ok bool) {
	name, rest, _ := strings.Cut(text, ".")
	if len(name) != incarnationDigits || rest == "" || strings.Trim(name, "0123456789abcdef") != "" {
		return "", "", false
	}
	return incarnation(name), rest, true
}

// A heartbeat shows that an incarnation is alive. Each incarnation numbers its heartbeats from 1.
type heartbeat struct {
	sender incarnation
	number uint64
}

func (h heartbeat) headers() []bridge.Header {
	value := strconv.AppendUint([]byte(h.sender+"."), h.number, 10)
	return []bridge.Header{{Key: heartbeatHeader, Value: value}}
}

// parseHeartbeat decodes a heartbeat record. It returns false for any other record.
func parseHeartbeat(record *bridge.Record) (heartbeat, bool) {
	if string(record.Key) != HeartbeatKey {
		return heartbeat{}, false
	}
	for _, h := range record.Headers {
		if h.Key == heartbeatHeader {
			id, digits, ok := cutIncarnation(string(h.Value))
			number, err := strconv.ParseUint(digits, 10, 64)
			return heartbeat{id, number}, ok && err == nil
		}
	}
	return heartbeat{}, false
}
