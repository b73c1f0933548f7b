package main

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/bits"
	"strings"
)

// A joiner makes values from lines. While the input has only JSON objects and arrays, one of them may span
// lines, and empty lines after it are no values: the last piece of a file would become its key's state.
// After anything else each line is a value, so a log with a stray brace does not hold up its next lines.
type joiner struct {
	plain   bool   // each line is a value
	begun   bool   // there has been an object or array
	pending []byte // the lines of one that is not complete
	depth   int    // how many of its brackets are open
	lines   int    // how many lines have been added
	start   int    // the number of the first line in pending
}

var errBrokenJSON = errors.New("malformed or incomplete, and nothing from there on was published: correct it, or publish each line as it is with --text")

func (j *joiner) broken() error {
	return fmt.Errorf("the JSON that begins in line %d is %w", j.start, errBrokenJSON)
}

// isIncomplete reports whether more text could make JSON of text.
func isIncomplete(text []byte) bool {
	return errors.Is(json.NewDecoder(bytes.NewReader(text)).Decode(new(json.RawMessage)), io.ErrUnexpectedEOF)
}

// add takes the next line, and returns a value if that completes one.
func (j *joiner) add(line string) (value string, complete bool, err error) {
	j.lines++
	if j.pending == nil {
		text := strings.TrimSpace(line)
		switch {
		case j.plain:
			return line, true, nil
		case text == "":
			return line, !j.begun, nil
		}
		isOpen := isIncomplete([]byte(text))
		j.begun = (text[0] == '{' || text[0] == '[') && (isOpen || json.Valid([]byte(text)))
		j.plain = !j.begun
		if j.plain || !isOpen {
			return line, true, nil
		}
		j.start = j.lines
	}
	j.pending = append(append(j.pending, line...), '\n')
	if len(j.pending) > maxLine {
		return "", false, fmt.Errorf("a JSON value has more than %d bytes", maxLine)
	}
	j.depth += opened(line)
	if j.depth > 0 {
		// The brackets of a line that was cut off never close. Parsing only when the lines have doubled takes linear time.
		if bits.OnesCount(uint(j.lines-j.start+1)) == 1 && !isIncomplete(j.pending) {
			return "", false, j.broken()
		}
		return "", false, nil
	}
	var compact bytes.Buffer
	if json.Compact(&compact, j.pending) != nil {
		return "", false, j.broken()
	}
	j.pending = nil
	return compact.String(), true, nil
}

// end returns an error if the input has ended within a value.
func (j *joiner) end() error {
	if j.pending != nil {
		return j.broken()
	}
	return nil
}

// opened returns how many more brackets a line of JSON opens than it closes. No string spans lines.
func opened(line string) (depth int) {
	quoted := false
	for i := 0; i < len(line); i++ {
		switch c := line[i]; {
		case c == '\\':
			i++
		case c == '"':
			quoted = !quoted
		case quoted:
		case c == '{' || c == '[':
			depth++
		case c == '}' || c == ']':
			depth--
		}
	}
	return depth
}
