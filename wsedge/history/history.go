// Package history finds and reads the newest records of a subject in the cache. It keeps the names that releases have
// exported; the server uses wsedge/internal/history.
package history

import (
	"github.com/tidewire/tidewire/cache"
	"github.com/tidewire/tidewire/wsedge/filter"
	"github.com/tidewire/tidewire/wsedge/internal/history"
	"github.com/tidewire/tidewire/wsedge/subject"
)

// A Part is the part of a history in one partition: the subject's records from From on.
type Part = history.Part

// A Reader reads a history directly from the cache. It merges the partitions by timestamp, and keeps the order of each.
type Reader = history.Reader

// ErrHole means that records were dropped from the cache before the Reader reached them.
var ErrHole = history.ErrHole

// Newest finds the n newest records of a subject that fit a filter in several logs, by timestamp. Without a filter all
// fit. With a negative n it finds all cached records. The parts are in the order of logs.
func Newest(s *subject.Subject, f *filter.Filter, n int, logs []*cache.Log) []Part {
	return history.Newest(nil, s, f, n, logs)
}

// Read returns a Reader for the n newest records in the parts that Newest has found with the same filter. Later records
// are not included.
func Read(s *subject.Subject, f *filter.Filter, n int, parts []Part) *Reader {
	return history.Read(nil, s, f, n, parts)
}
