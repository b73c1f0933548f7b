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
	// heartbeatHeader names the record header whose value is "<incarnation>.<sequence number>".
	heartbeatHeader = "tidewire-beat"
	// replacedHeader marks the deletion of a key that the client's next connection has replaced.
	replacedHeader = "tidewire-replaced"

	incarnationDigits = 16
	// maxLastSegment limits the "<incarnation>.<connection>" of a key that a client names.
	maxLastSegment = 64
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

// isSameSubject reports whether other is a key that some connection may have got for the subject of key.
func isSameSubject(other, key string) bool {
	last, ok := strings.CutPrefix(other, key[:strings.LastIndexByte(key, '/')+1])
	if !ok || len(last) > maxLastSegment || strings.Contains(last, "/") {
		return false
	}
	_, _, ok = cutIncarnation(last)
	return ok
}

// headerOf returns the value of a record's header, or "" if the record does not have it.
func headerOf(record *bridge.Record, name string) string {
	for _, h := range record.Headers {
		if h.Key == name {
			return string(h.Value)
		}
	}
	return ""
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
	id, digits, ok := cutIncarnation(headerOf(record, heartbeatHeader))
	number, err := strconv.ParseUint(digits, 10, 64)
	return heartbeat{id, number}, ok && err == nil
}
