package protocol

import (
	"slices"
	"strings"
	"unicode"
)

// Warnings tell a client that its request was carried out, but probably not as it was meant. Each is a sentence that
// says what to write instead. The zero value has none. They are kept in one string, so that a copy never changes.
type Warnings struct{ lines string }

// The limits keep an answer small, whatever its request was.
const (
	maxWarnings     = 8
	maxWarningBytes = 400
)

// Add appends a sentence, unless it is empty, a duplicate, or beyond the limit. A sentence may quote the client, and
// may be shown in a terminal or a header, so control characters become spaces.
func (w *Warnings) Add(sentence string) {
	if sentence == "" || w.Full() {
		return
	}
	if len(sentence) > maxWarningBytes {
		sentence = strings.ToValidUTF8(sentence[:maxWarningBytes], "") + "…"
	}
	sentence = strings.Map(func(r rune) rune {
		if unicode.IsControl(r) {
			return ' '
		}
		return r
	}, sentence)
	if !slices.Contains(w.List(), sentence) {
		w.lines += sentence + "\n"
	}
}

// Full reports whether Add drops further sentences.
func (w Warnings) Full() bool { return strings.Count(w.lines, "\n") >= maxWarnings }

// List returns the sentences in the order in which they were added.
func (w Warnings) List() []string {
	if w.lines == "" {
		return nil
	}
	return strings.Split(w.lines[:len(w.lines)-1], "\n")
}

// Explain returns an *Error with the warnings at the end of its message, since they may be its cause. It returns other
// errors, and nil, unchanged.
func (w Warnings) Explain(err error) error {
	oe, ok := err.(*Error)
	if !ok || w.lines == "" {
		return err
	}
	explained := *oe
	explained.Message += ". " + strings.Join(w.List(), " ")
	return &explained
}
