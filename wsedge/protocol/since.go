package protocol

import (
	"time"

	"github.com/tidewire/tidewire/internal/timetext"
)

// A StartTime is the `since` of a request. The zero value means that it has none.
type StartTime struct {
	// At is the time from which the client wants records, and Asked when it said so, in unix milliseconds.
	At, Asked int64
}

// IsSet reports whether the request starts from a time.
func (t StartTime) IsSet() bool { return t.Asked != 0 }

// Ago returns the time that lies a duration before the request. It is rounded down to a second, so that clients
// that ask for the same duration together share one lookup in Kafka.
func (t StartTime) Ago(d time.Duration) int64 { return max(0, t.Asked-d.Milliseconds()) / 1000 * 1000 }

// A Reach says how far back the answer to a StartTime or to Last goes. The zero value means that neither was applied.
type Reach struct {
	// Last is that of the op. LastMore says that scrolling back may find earlier records. If the search had to stop,
	// LastLimited has the reason.
	Last        int
	LastMore    bool
	LastLimited string

	IsSet bool // The op has a StartTime.
	// Complete is the time from which no record is missing, in unix milliseconds. If that is later than
	// the client has asked for, Limited has the reason.
	Complete int64
	Limited  string
}

// A TimedHistory has the records of a subject from a time on.
type TimedHistory struct {
	Frames [][]byte
	At     Vector // Frames has all records up to here.
	More   bool   // Later records did not fit.
	Reach  Reach
}

// clockSkew is how far a client's clock may be ahead without a warning.
const clockSkew = 5 * time.Second

// SetStartTime decodes since. Call it after State, History and Resume are set. Earlier releases ignored the field,
// so a value that cannot be used causes a warning, not an error.
func (op *Op) SetStartTime(text string, now time.Time) {
	if text == "" || text == "null" || len(op.Resume) > 0 {
		return
	}
	value, err := timetext.Parse(text)
	switch {
	case op.State:
		op.Warnings.Add("since was ignored, because a state has the newest record of each key, however old it is: leave out state to get all records from that time on.")
		return
	case err != nil:
		op.Warnings.Add("since was ignored: " + err.Error() + ".")
		return
	case value.At.After(now.Add(clockSkew)):
		op.Warnings.Add("since is in the future, so the records start now: check the clock and the time zone, and write unix milliseconds or a duration such as 1h.")
	case value.InSeconds:
		op.Warnings.Add("since was read as unix seconds: write milliseconds.")
	}
	if op.History != 0 {
		op.Warnings.Add("history was ignored, because since says where to start: leave out one of them.")
	}
	t := StartTime{Asked: now.UnixMilli()}
	if value.At.IsZero() {
		t.At = t.Ago(value.Ago)
	} else {
		t.At = min(value.At.UnixMilli(), t.Asked)
	}
	// An empty vector is that of a client which has received nothing yet.
	op.StartTime, op.History, op.Resumed = t, 0, false
}
