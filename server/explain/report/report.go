// Package report has the answer to GET /explain, which package explain writes and tidectl merges and
// prints. It is a package of its own so that tidectl does not link the server.
package report

import (
	"fmt"
	"slices"
	"strings"
	"unicode"

	"github.com/tidewire/tidewire/wsedge/limits"
)

// A Report is the answer to GET /explain. Its texts are for people, and have no control characters.
type Report struct {
	Record   []Fact   `json:"record"`   // where it is, what it decodes to, its subjects
	Sessions []Fact   `json:"sessions"` // with their rights, filters and positions
	Nodes    []string `json:"nodes"`    // that were asked for sessions
	Found    int      `json:"found"`    // sessions
	Cause    Cause    `json:"cause"`
	Sentence string   `json:"sentence"` // names the cause
	// Unchecked has the reasons why a worse cause may have gone unnoticed. Sentence begins with them.
	Unchecked []string `json:"unchecked,omitempty"`
}

// A Fact is a line of a report.
type Fact struct {
	About string `json:"about"`
	Text  string `json:"text"`
}

// A Cause is the kind of a report's sentence.
type Cause string

// The causes.
const (
	NoTopic       Cause = "no_topic"
	NotFound      Cause = "not_found"
	NotRead       Cause = "not_read"
	Deleted       Cause = "deleted"
	NoSubject     Cause = "no_subject"
	Unreadable    Cause = "unreadable"
	Filtered      Cause = "filter"
	Late          Cause = "late"
	Behind        Cause = "behind"
	Sent          Cause = "sent"
	Elsewhere     Cause = "other_subject"
	Refused       Cause = "refused"
	Forbidden     Cause = "forbidden"
	NotSubscribed Cause = "not_subscribed"
	NoSession     Cause = "no_session"
)

// precedence decides between the causes of several sessions. Of those that lack the record, one that has asked for it
// says more than one that has not, which may have another page open. Sent holds only if no session lacks the record.
var precedence = []Cause{
	NoTopic, NotFound, NotRead, Deleted, Unreadable,
	Refused, Filtered, Late, Behind,
	NoSubject, Elsewhere, Forbidden, NotSubscribed,
	Sent, NoSession, "",
}

// Outranks reports whether c says more than other. Every cause outranks the empty one.
func (c Cause) Outranks(other Cause) bool {
	return slices.Index(precedence, c) < slices.Index(precedence, other)
}

// Conclude sets the cause, unless the report has one that says more.
func (r *Report) Conclude(c Cause, format string, args ...any) {
	if c.Outranks(r.Cause) {
		r.Cause = c
		r.Sentence = r.caveat() + printable(fmt.Sprintf(format, args...))
	}
}

// NoteUnchecked adds a clause that says what could not be checked. The sentence keeps it, whatever the cause.
func (r *Report) NoteUnchecked(format string, args ...any) {
	clause, finding := printable(fmt.Sprintf(format, args...)), r.finding()
	if !slices.Contains(r.Unchecked, clause) {
		r.Unchecked = append(r.Unchecked, clause)
		r.Sentence = r.caveat() + finding
	}
}

func (r *Report) caveat() string {
	if len(r.Unchecked) == 0 {
		return ""
	}
	return "This answer is incomplete: " + strings.Join(r.Unchecked, "; ") + ". "
}

func (r *Report) finding() string { return strings.TrimPrefix(r.Sentence, r.caveat()) }

// Merge adds the sessions of nodes that only another report has.
func (r *Report) Merge(other *Report) {
	r.Sessions = append(r.Sessions, other.Sessions...)
	r.Nodes = append(r.Nodes, other.Nodes...)
	r.Found += other.Found
	if other.Found > 0 {
		r.Conclude(other.Cause, "%s", other.finding())
	}
	for _, clause := range other.Unchecked {
		r.NoteUnchecked("%s", clause)
	}
}

// Factf returns a fact whose text is formatted, shortened and safe to print.
func Factf(about, format string, args ...any) Fact {
	return Fact{about, printable(fmt.Sprintf(format, args...))}
}

// maxText limits a line, in bytes.
const maxText = 2000

// printable keeps what producers and clients have written from controlling a terminal.
func printable(text string) string {
	return strings.Map(func(r rune) rune {
		switch {
		case unicode.IsSpace(r):
			return ' '
		case !unicode.IsPrint(r):
			return unicode.ReplacementChar
		}
		return r
	}, limits.Shorten(text, maxText))
}
