package keyoffsets

import (
	"cmp"
	"errors"
	"maps"
	"os"
	"slices"
	"time"

	"github.com/tidewire/tidewire/bridge/port"
)

// A topic has the files of a keyspace, and exists only while it has any or is limited. Index.mu guards it.
type topic struct {
	keyspace
	files      []*file // The oldest is first. The list is replaced, and never changed.
	bytes      int64
	isObsolete bool // The settings have changed, so only a return to the earlier ones would use the files.
	// ends has the series that have ended, each with the offset below which it is still live, or 0. The map is
	// replaced, and never changed.
	ends map[seriesID]port.Offset

	isLimited bool // The index is full, and would evict the topic's oldest file for more of its records.
	// floors is nil until the limited topic loses entries. It has the offset below which a series is not backfilled.
	floors map[seriesID]port.Offset
	// evicted is the size of the last file that it has lost. Among many topics, one file can exceed its share.
	evicted int64
}

// startTime returns the time of the oldest file, or the present if there is none.
func (t *topic) startTime() int64 {
	if len(t.files) == 0 {
		return time.Now().UnixMilli()
	}
	return t.files[0].time
}

// allFiles returns the files. A nil topic has none.
func (t *topic) allFiles() []*file {
	if t == nil {
		return nil
	}
	return t.files
}

// timeOf returns the time of a backfilled range whose newest record has a timestamp, or 0. Timestamps may be wrong or
// all equal, so the offsets decide where they can: the range is older than the files with later offsets of its
// partition, and a hole is only just older.
func (t *topic) timeOf(partition int32, r Range, timestamp int64) int64 {
	next, isHole := time.Now().UnixMilli(), false
	for _, f := range t.allFiles() {
		for _, s := range t.liveSpans(f.spansOf(partition)) {
			isHole = isHole || s.From < r.From
			if s.To > r.To {
				next = min(next, f.time)
			}
		}
	}
	if isHole || timestamp == 0 {
		return next - 1
	}
	return min(timestamp, next-1)
}

// sortedTopics returns copies of the topics, in an order that lets a run be reproduced.
func (x *Index) sortedTopics() []topic {
	x.mu.Lock()
	topics := make([]topic, 0, len(x.topics))
	for t := range maps.Values(x.topics) {
		topics = append(topics, *t)
	}
	x.mu.Unlock()
	slices.SortFunc(topics, func(a, b topic) int { return a.compare(b.keyspace) })
	return topics
}

// replace exchanges files of one keyspace for another, of which either may be missing, and removes them from the disk.
// If one of them is gone already, it removes the new one instead, and returns false.
func (x *Index) replace(old []*file, f *file) bool {
	k := cmp.Or(f, cmp.Or(old...)).keyspace
	isObsolete := x.keyspaceOf(k.Topic) != k
	x.mu.Lock()
	t := cmp.Or(x.topics[k], &topic{keyspace: k, isObsolete: isObsolete})
	files := slices.DeleteFunc(slices.Clone(t.files), func(kept *file) bool { return slices.Contains(old, kept) })
	if len(files)+len(old) != len(t.files) {
		x.mu.Unlock()
		removeFiles(f)
		return false
	}
	if f != nil {
		at, _ := slices.BinarySearchFunc(files, f, func(a, b *file) int {
			return cmp.Or(cmp.Compare(a.time, b.time), cmp.Compare(a.number, b.number))
		})
		files = slices.Insert(files, at, f)
	}
	size := sizeOf(files)
	x.fileBytes += size - t.bytes
	t.files, t.bytes, x.topics[k] = files, size, t
	if len(files) == 0 && t.floors == nil {
		delete(x.topics, k)
	}
	x.mu.Unlock()
	removeFiles(old...)
	return true
}

func sizeOf(files []*file) (bytes int64) {
	for _, f := range files {
		bytes += f.size
	}
	return bytes
}

func removeFiles(files ...*file) {
	for _, f := range files {
		if f != nil {
			_ = os.Remove(f.path) // If it stays, the next start finds it again.
		}
	}
}

// delete removes a file, and reports whether the index still had it.
func (x *Index) delete(f *file) bool { return x.replace([]*file{f}, nil) }

// deleteIfLost reports whether an error is a lostFileError, after which the index no longer has the file.
func (x *Index) deleteIfLost(err error) bool {
	lost, isLost := errors.AsType[lostFileError](err)
	if isLost && x.delete(lost.file) {
		x.warn(err, lost.file.path)
	}
	return isLost
}
