package format

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
)

// numbers read what Kafka's serializers of numbers write: the highest byte first.
var numbers = map[string]func([]byte) ([]byte, error){
	"int":    sized(4, func(b []byte) []byte { return strconv.AppendInt(nil, int64(int32(binary.BigEndian.Uint32(b))), 10) }),
	"long":   sized(8, func(b []byte) []byte { return strconv.AppendInt(nil, int64(binary.BigEndian.Uint64(b)), 10) }),
	"double": sized(8, func(b []byte) []byte { return doubleJSON(math.Float64frombits(binary.BigEndian.Uint64(b))) }),
}

func sized(size int, json func([]byte) []byte) func([]byte) ([]byte, error) {
	return func(b []byte) ([]byte, error) {
		if len(b) != size {
			return nil, fmt.Errorf("it has %d bytes, and such a number has %d: correct TIDEWIRE_KAFKA_FORMATS", len(b), size)
		}
		return json(b), nil
	}
}

// doubleJSON gives a number the form of Avro's doubles.
func doubleJSON(v float64) []byte {
	switch abs := math.Abs(v); {
	case math.IsNaN(v):
		return []byte(`"NaN"`)
	case math.IsInf(v, 1):
		return []byte(`"Infinity"`)
	case math.IsInf(v, -1):
		return []byte(`"-Infinity"`)
	case abs != 0 && (abs < 1e-6 || abs >= 1e21):
		return strconv.AppendFloat(nil, v, 'e', -1, 64)
	}
	return strconv.AppendFloat(nil, v, 'f', -1, 64)
}

// How many bytes Kafka Streams appends to a key. Times have eight, and are in milliseconds.
const (
	timeWindow      = 8  // the start
	changelogWindow = 12 // the start, and a number that tells the records of a join's store apart
	sessionWindow   = 16 // the end, and the start
)

var windows = map[string]int{"windowed": timeWindow, "windowed-changelog": changelogWindow, "session": sessionWindow}

var errNoWindow = errors.New("it does not end with such a window: in TIDEWIRE_KAFKA_FORMATS, write windowed for time windows, " +
	"windowed-changelog for the changelog of their store, and session for sessions")

// readKey returns the text of a key, followed by its window.
func (c *conversion) readKey(key []byte, find finder) (text []byte, err error) {
	if len(key) < c.window {
		return nil, fmt.Errorf("it has %d bytes, too few for a window: correct TIDEWIRE_KAFKA_FORMATS", len(key))
	}
	text = key[:len(key)-c.window]
	window, ok := windowOf(key[len(text):])
	if !ok || c.key == "" && c.window == timeWindow && endsWithSession(key) {
		c.revise()
		return nil, errNoWindow
	}
	switch c.key {
	case "", Text:
	case Connect:
		text, err = c.columns(text, find)
	default:
		if number := numbers[c.key]; number != nil {
			text, err = number(text)
		} else if c.files.Key != nil {
			text, err = c.byFile(c.files.Key, text, registryKeys)
		} else {
			text, err = c.bySchema(text, find, false)
		}
		if err == nil {
			text, err = c.keyText(text)
		}
	}
	if err == nil && len(text) > 0 && text[0] <= 1 { // it would pass for a key with a schema
		err = fmt.Errorf("%w: name its type in TIDEWIRE_KAFKA_FORMATS", errKeyText)
	}
	for _, n := range window {
		text = strconv.AppendUint(append(slices.Clip(text), '/'), n, 10)
	}
	return text, err
}

// windowOf returns the numbers that a subject shows of a window. ok is false if no window has such times.
func windowOf(b []byte) (shown []uint64, ok bool) {
	const year10000 = 253_402_300_800_000
	if len(b) == 0 {
		return nil, true
	}
	first := binary.BigEndian.Uint64(b)
	ok = first < year10000
	switch {
	case len(b) == sessionWindow:
		// A session that grows is a new key, and the old one is deleted. Without the end that deletion
		// could remove the new one.
		start := binary.BigEndian.Uint64(b[8:])
		return []uint64{start, first}, ok && start <= first
	case len(b) == changelogWindow && binary.BigEndian.Uint32(b[8:]) != 0:
		return []uint64{first, uint64(binary.BigEndian.Uint32(b[8:]))}, ok
	}
	return []uint64{first}, ok
}

// endsWithSession reports whether a key ends with a session that is shorter than a year. No text ends with
// a time, which begins with two zero bytes.
func endsWithSession(key []byte) bool {
	const year = 365 * 24 * 3600 * 1000
	if len(key) <= sessionWindow {
		return false
	}
	times, ok := windowOf(key[len(key)-sessionWindow:])
	return ok && times[1]-times[0] < year
}
