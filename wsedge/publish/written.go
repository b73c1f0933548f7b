package publish

import (
	"hash/maphash"
	"time"
)

// A publish with `follows` is written only if the one that it names was the last of its subject to be written. That
// one's answer may be on its way to the client already, so the session must remember it for a round trip. It remembers
// successes and not failures: whatever it has forgotten or never seen then costs a retry, and never the order.

// A generation ends after so many subjects, or after this time. So an entry stays for at least one generation.
const (
	generationSubjects = 1024
	generationTime     = 30 * time.Second
)

var subjectSeed = maphash.MakeSeed()

// lastWritten has the id of each subject's last written publish. It hashes the subjects, because they may be long.
type lastWritten struct {
	current, previous map[uint64]uint64
	began             int64 // The current generation has begun then, as mono.Now counts.
}

func (w *lastWritten) set(subject string, id uint64, now int64) {
	if w.current == nil || len(w.current) >= generationSubjects || time.Duration(now-w.began) > generationTime {
		w.previous, w.current, w.began = w.current, map[uint64]uint64{}, now
	}
	w.current[maphash.String(subjectSeed, subject)] = id
}

// get returns 0 if the id is not known.
func (w *lastWritten) get(subject string) uint64 {
	hash := maphash.String(subjectSeed, subject)
	id, isCurrent := w.current[hash]
	if !isCurrent {
		return w.previous[hash]
	}
	return id
}
