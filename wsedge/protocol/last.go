package protocol

import (
	"strconv"

	"github.com/tidewire/tidewire/internal/jsontext"
)

// MaxLast is the most records that `last` or a page before a vector may ask for.
const MaxLast = 1000

// A LastPage has the newest records of a key up to some vector.
type LastPage struct {
	Frames [][]byte // The oldest is first.
	At     Vector   // The page ends here.
	Before Vector   // The next page ends here. This vector omits the partitions that have no earlier records.
	More   bool     // The search can go on.
	// Limited is why the search has stopped before the page was full, or why records of its range are missing.
	Limited string
}

// SetLast decodes last. Call it after Subject, State, Filter, History, Resume and StartTime are set. An empty text
// means none.
func (op *Op) SetLast(text string) error {
	if text == "" || text == "null" || text == "0" {
		return nil
	}
	n, ok := jsontext.Number([]byte(text), MaxLast)
	if !ok {
		return BadRequest("last must be a number of records from 1 to " + strconv.Itoa(MaxLast) + `; to start from a time, write "since":"1h"`)
	}
	switch {
	case op.State:
		op.Warnings.Add("last was ignored, because a state has only the newest record of each key: leave out one of them.")
		return nil
	case op.StartTime.IsSet():
		op.Warnings.Add("last was ignored, because since says where to start: leave out one of them.")
		return nil
	}
	if err := op.CheckOneKey("last"); err != nil || len(op.Resume) > 0 {
		return err
	}
	if op.History != 0 {
		op.Warnings.Add("history was ignored, because last says where to start: leave out one of them.")
	}
	// An empty vector is that of a client which has received nothing yet.
	op.Last, op.History, op.Resumed = int(n), 0, false
	return nil
}

// CheckOneKey refuses the pattern or filter of an op that has a parameter for the earlier records of one key.
func (op *Op) CheckOneKey(parameter string) error {
	if op.Subject.IsPattern() {
		return BadRequest(parameter + " needs the subject of one key, as in /topic/key: for a pattern, use history or since, or have the operator map its records to one key")
	}
	if op.Filter != nil {
		return BadRequest(parameter + " takes no filter: leave it out, or use history or since")
	}
	return nil
}

// StartsInKafka reports whether the node may have to ask Kafka where a sub starts.
func (op *Op) StartsInKafka() bool { return op.StartTime.IsSet() || op.Last > 0 }
