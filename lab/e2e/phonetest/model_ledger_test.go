package phonetest

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
)

// A note is a publish of the model, with what the app was told about it.
type note struct {
	number       int
	mid, subject string
	data         object
	expires      bool
	asks         bool // it is a request
	launch       int  // how often the app had been started when it was published
	blind        bool // reads of the store could fail at that time

	owed      bool   // it was shown as pending and stored, so it must be written or handed back
	unsafe    bool   // the app has heard that it is not stored, and has got its content
	raced     bool   // another tab may have sent it while it was withdrawn
	acked     bool   // it must be in Kafka
	never     string // why it must not be in Kafka; empty: it may
	refusal   string // the code with which it was seen among the refused ones
	kept      bool   // it must still be among them, unless it is taken
	taken     bool   // the store may have deleted it at the app's request
	dismissed bool   // it must not be among the refused ones after a restart
	unordered bool   // its place among those of its subject is not promised
	replied   bool   // the app has got its reply
	mayRepeat bool   // it may get that again
}

// A ledger holds what an app was told about its publishes against the records in Kafka.
type ledger struct {
	author   string
	hasTabs  bool
	mayRace  bool // Its tabs have no Web Locks, so one may withdraw a publish just as another sends it.
	launches int  // of the app, so far
	notes    []*note
}

func (l *ledger) find(mid any) *note {
	if i := slices.IndexFunc(l.notes, func(n *note) bool { return n.mid == mid }); i >= 0 {
		return l.notes[i]
	}
	return nil
}

// letters returns those of the events pending and refusals.
func (e event) letters() []object {
	return event{Fields: object{"records": e.Fields["letters"]}}.records()
}

// hear takes note of an event. A command that is about a note has its mid as its name.
func (l *ledger) hear(e event) error {
	switch n := l.find(e.Name); {
	case e.What == "acked":
		n.acked = true
	case e.What == "replied":
		return l.replied(e)
	case e.What == "withdrawn" && e.Fields["ok"] == true:
		n.never, n.owed, n.raced = "it was withdrawn", false, l.mayRace
	case e.What == "refused" && e.Name == lateReplies:
		return l.reported(e.Fields)
	case e.What == "refused":
		// The caller may hear of a withdrawal before the tab that has asked for it.
		n.raced = n.raced || l.mayRace && e.Fields["code"] == "aborted"
		return n.failed(e.Fields)
	case e.What == "error" && e.Name == "client":
		return l.reported(e.Fields)
	}
	for _, letter := range e.letters() {
		n := l.find(letter["mid"])
		if n == nil {
			return fmt.Errorf("nobody has published %v", letter)
		}
		if err := n.differs(letter); err != nil {
			return err
		}
		if e.What == "pending" {
			n.owed = n.owed || letter["stored"] == true && n.never == ""
			continue
		}
		n.refusal = letter["code"].(string)
		n.kept = n.kept || letter["stored"] != false
		if !n.expires && !n.isGated() && !n.unsafe {
			return fmt.Errorf("%s was handed back with %s, but all its failures were passing", n.mid, n.refusal)
		}
		if err := n.failed(letter); err != nil {
			return err
		}
	}
	return nil
}

// reported takes note of an error of the client.
func (l *ledger) reported(failure object) error {
	n := l.find(failure["mid"])
	switch {
	case n == nil:
		return nil
	case failure["code"] != "storage":
		return n.failed(failure)
	case n.differs(failure) == nil:
		n.owed, n.unsafe = false, true
		n.unordered = n.unordered || l.hasTabs // tabs know of each other's publishes only through the store
	}
	return nil
}

// mustPrecede reports whether a note must be in Kafka before another one. JavaScript sends a publish that
// the store has not taken. If it cannot read the store either, it does not know what earlier starts have left.
func (n *note) mustPrecede(other *note) bool {
	isUnknown := other.unsafe && other.blind && n.launch < other.launch
	return n.subject == other.subject && n.number < other.number && !isUnknown
}

func (n *note) isGated() bool { return strings.HasSuffix(n.subject, "/"+gatedKey) }

func (n *note) differs(letter object) error {
	if letter["subject"] != n.subject || text(letter["data"]) != text(n.data) {
		return fmt.Errorf("%s has lost its content: %s", n.mid, text(letter))
	}
	return nil
}

func (n *note) failed(failure object) error {
	code := failure["code"]
	if code == "stored" { // for the next client
		n.owed = true
		return nil
	}
	if code == "uncertain" {
		// If it has expired, an attempt may still be on its way when the next one goes.
		n.unordered = n.unordered || n.expires
		return nil
	}
	n.never = fmt.Sprint("it has failed with ", code)
	switch {
	case code == "forbidden" && n.isGated(), code == "expired" && n.expires, code == "unauthenticated" && n.unsafe:
		return n.differs(failure)
	case code == "storage", code == "other_user", code == "aborted", code == "closed":
		return nil
	}
	return fmt.Errorf("%s has failed without a cause: %s, %s", n.mid, code, failure["message"])
}

// excuse is for when the store has vanished, and no running client may know what it had.
func (l *ledger) excuse() {
	for _, n := range l.notes {
		n.owed, n.kept = false, false
	}
}

// judge compares the notes with Kafka's records. What is wrong stays so; what is missing may yet come.
func (l *ledger) judge(records []kafkatest.Record) (wrong, missing error) {
	written := map[*note]bool{}
	var ordered []*note // those that are written so far, and whose place is promised
	for _, r := range records {
		headers := map[string]string{}
		for _, h := range r.Headers {
			headers[h.Key] = string(h.Value)
		}
		n := l.find(headers[bridge.HeaderMid])
		switch {
		case n == nil:
			return fmt.Errorf("nobody has published %s with %v", r.Value, headers), nil
		case headers[bridge.HeaderUser] != l.author:
			return fmt.Errorf("%s was written as the user %q", n.mid, headers[bridge.HeaderUser]), nil
		case written[n]:
			return fmt.Errorf("%s was written twice", n.mid), nil
		case n.never != "" && !n.raced:
			return fmt.Errorf("%s was written, although %s", n.mid, n.never), nil
		case "/notes/"+string(r.Key) != n.subject || string(r.Value) != text(n.data) || headers["note"] != n.mid:
			return fmt.Errorf("%s was written as %s: %s with %v", n.mid, r.Key, r.Value, headers), nil
		case n.unordered, n.raced:
		default:
			if i := slices.IndexFunc(ordered, n.mustPrecede); i >= 0 {
				return fmt.Errorf("%s has overtaken %s", ordered[i].mid, n.mid), nil
			}
			ordered = append(ordered, n)
		}
		written[n] = true
	}
	for _, n := range l.notes {
		switch {
		case written[n] && n.asks && n.owed && !n.replied && !n.taken && n.refusal == "":
			missing = errors.Join(missing, fmt.Errorf("%s was written, but has neither its reply nor a refusal", n.mid))
		case written[n]:
		case n.acked:
			missing = errors.Join(missing, fmt.Errorf("%s was acknowledged, but is not in Kafka", n.mid))
		case n.owed && !n.taken && n.refusal == "":
			missing = errors.Join(missing, fmt.Errorf("%s was pending, but is neither written nor handed back", n.mid))
		}
	}
	return nil, missing
}

// judgeRefusals looks at the refused publishes of an app that has just started.
func (l *ledger) judgeRefusals(letters []object) error {
	for _, n := range l.notes {
		has := slices.ContainsFunc(letters, func(letter object) bool { return letter["mid"] == n.mid })
		if n.kept && !n.taken && !has {
			return fmt.Errorf("%s was refused and never dismissed, but is gone", n.mid)
		}
		if n.dismissed && has {
			return fmt.Errorf("%s was dismissed, but is back", n.mid)
		}
	}
	return nil
}
