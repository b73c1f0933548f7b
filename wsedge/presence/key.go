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
	// BeatKey is the key of all beats. No connection can hold it, as it has no run at its end.
	BeatKey = "tidewire-beat"
	// beatHeader has the run that wrote a beat, a dot, and the beat's number.
	beatHeader = "tidewire-beat"

	runDigits = 16
)

// A run names a node from one start to its end, in runDigits hexadecimal digits.
type run string

func newRun() run { return run(fmt.Sprintf("%0*x", runDigits, rand.Uint64())) }

// key returns the key in Kafka that a connection gets for the key of a subject.
func (r run) key(subjectKey []byte, connection string) string {
	return string(subjectKey) + "/" + string(r) + "." + connection
}

// runOf returns the run that holds a key. It returns false for keys that somebody else has written to
// the topic, which are left alone.
func runOf(key []byte) (run, bool) {
	slash := bytes.LastIndexByte(key, '/')
	if slash < 0 {
		return "", false
	}
	r, _, ok := cutRun(string(key[slash+1:]))
	return r, ok
}

// cutRun splits a text into a run and what follows the dot after it.
func cutRun(text string) (r run, rest string, ok bool) {
	name, rest, _ := strings.Cut(text, ".")
	if len(name) != runDigits || rest == "" || strings.Trim(name, "0123456789abcdef") != "" {
		return "", "", false
	}
	return run(name), rest, true
}

// A beat says that a run is alive. The beats of a run are numbered from 1.
type beat struct {
	run    run
	number uint64
}

func (b beat) headers() []bridge.Header {
	value := strconv.AppendUint([]byte(b.run+"."), b.number, 10)
	return []bridge.Header{{Key: beatHeader, Value: value}}
}

// beatOf returns the beat that a record is, or false if it is none.
func beatOf(record *bridge.Record) (beat, bool) {
	if string(record.Key) != BeatKey {
		return beat{}, false
	}
	for _, h := range record.Headers {
		if h.Key == beatHeader {
			r, digits, ok := cutRun(string(h.Value))
			number, err := strconv.ParseUint(digits, 10, 64)
			return beat{r, number}, ok && err == nil
		}
	}
	return beat{}, false
}
