package main

import (
	"encoding/json"
	"io"
	"strings"

	"github.com/tidewire/tidewire/internal/jsontext"
)

// maxLineWarnings keeps a long input from flooding the terminal.
const maxLineWarnings = 10

// A lineChecker warns of values from standard input that probably do not become the records that were meant. A log may
// have brackets, so text is suspicious only if it begins like an object or if the input also has objects or arrays.
type lineChecker struct {
	out       io.Writer
	hasJSON   bool // An object or array has been read.
	firstText int  // It is the first line of text before that, or 0. It caused no warning when it was read.
	warnings  int
}

// check takes a value and the number of its last line.
func (c *lineChecker) check(line int, value string) {
	text := strings.TrimSpace(value)
	isJSON := json.Valid([]byte(text)) && !jsontext.BeginsAsText([]byte(value))
	switch {
	case isJSON && text == "null":
		c.warn(`line %d: the value "null" is not a tombstone: pub --null deletes a key`, line)
	case isJSON && (text[0] == '{' || text[0] == '['):
		if !c.hasJSON && c.firstText > 0 {
			c.warn("line %d is JSON, but line %d was not, and was published as text: correct it, or confirm it with --text", line, c.firstText)
		}
		c.hasJSON = true
	case isJSON:
	case c.hasJSON && json.Valid([]byte(text)):
		c.warn("line %d begins with white space, so it is published as text: --json publishes it as JSON, and --text confirms it", line)
	case c.hasJSON || strings.HasPrefix(text, "{") || strings.HasPrefix(text, "[{"):
		c.warn("line %d is not valid JSON, so it is published as text: --json stops at such a line, and --text confirms it", line)
	case c.firstText == 0 && text != "":
		c.firstText = line
	}
}

func (c *lineChecker) warn(format string, args ...any) {
	c.warnings++
	if c.warnings <= maxLineWarnings {
		warn(c.out, format, args...)
	}
}

// end says how many warnings were left out.
func (c *lineChecker) end() {
	if c.warnings > maxLineWarnings {
		warn(c.out, "only the first %d of %d warnings about lines are shown", maxLineWarnings, c.warnings)
	}
}
