package rowfile

import (
	"errors"
	"hash/crc32"
	"maps"
	"slices"

	"github.com/tidewire/tidewire/bridge/port"
)

// One user's publishes must not fill the directory, which would cost everybody the copy. So a user's rows
// are left out once they take more than is free, and only those are read from Kafka. If other rows
// need that room later, the file is written again, and from then on each user has only a small share.

// UserBytes has the bytes of the records that users have published. Users are not listed, because there may
// be millions: those with the same hash count as one.
type UserBytes map[uint8]int64

// A user may always have 1/minQuotaDivisor of the directory's limit.
const minQuotaDivisor = 64

// ErrRowsMissing means that Scan cannot emit all records.
var ErrRowsMissing = errors.New("it has no saved index, and has left out records to save space")

// ErrUsersFillDisk means that the files are too large, and that this one must be written again with less of a
// user's records.
var ErrUsersFillDisk = errors.New("the disk for states is full, and a user has published much of it: for now each gets a 64th. Raise TIDEWIRE_STATE_DISK_BYTES")

// userBucket returns whose share a record counts for, if a user has published it.
func userBucket(r *port.Record) (bucket uint8, ok bool) {
	for _, h := range r.Headers {
		if h.Key == port.HeaderUser {
			bucket = uint8(crc32.ChecksumIEEE(h.Value))
			ok = true
		}
	}
	return bucket, ok
}

// isPublished reports whether a user has published a record. Such records are not packed, so that a share
// counts what the disk has.
func isPublished(r *port.Record) bool {
	_, ok := userBucket(r)
	return ok
}

// isPublishedEncoded is isPublished for a record as AppendRecord writes it.
func isPublishedEncoded(record []byte) bool {
	r, _, _ := ReadRecord(record)
	return isPublished(&r)
}

// An quotaCheck decides about the records of one Append.
type quotaCheck struct {
	file        *File
	used, most  int64 // of the directory, before the Append
	strictQuota bool
	own         UserBytes // of the file
	others      UserBytes // of the other files together, as far as they were needed
}

func (f *File) newQuotaCheck(own UserBytes) *quotaCheck {
	used, limit := f.dir.Usage()
	return &quotaCheck{file: f, used: used, most: limit, strictQuota: f.dir.strictQuota.Load(), own: own, others: UserBytes{}}
}

// admit counts a record and returns true, unless its user has too much. before is how many bytes the same
// Append adds ahead of this record.
func (a *quotaCheck) admit(r *port.Record, before int) bool {
	bucket, ok := userBucket(r)
	if !ok {
		return true
	}
	if _, known := a.others[bucket]; !known {
		a.others[bucket] = a.file.dir.bytesInOtherTopics(a.file.topic, bucket)
	}
	bytes := a.own[bucket] + int64(RecordBytes(r))
	if all := bytes + a.others[bucket]; all > a.most/minQuotaDivisor && (a.strictQuota || all > a.most-a.used-int64(before)) {
		return false
	}
	a.own[bucket] = bytes
	return true
}

// bytesInOtherTopics returns how many bytes a share has in the files of all other topics.
func (d *Dir) bytesInOtherTopics(topic string, bucket uint8) (bytes int64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for other, userBytes := range d.userBytes {
		if other != topic {
			bytes += userBytes[bucket]
		}
	}
	return bytes
}

// MaxUserBytes returns the most bytes that a user has in the file. At least so many must be free for that
// user's next row.
func (f *File) MaxUserBytes() (bytes int64) {
	for _, has := range f.Header().UserBytes {
		bytes = max(bytes, has)
	}
	return bytes
}

// topicFilledByUsers returns the topic whose file has the most bytes of one large share. found is true if the large
// shares together take more than an eighth of the limit most; otherwise users are not why the directory is
// full. A share is large above twice the small share. The limit moves with the disk's free space, and without
// that margin a file could be rewritten again and again. The caller holds mu.
func (d *Dir) topicFilledByUsers(limit int64) (topic string, found bool) {
	all := UserBytes{}
	for _, userBytes := range d.userBytes {
		for bucket, bytes := range userBytes {
			all[bucket] += bytes
		}
	}
	var largest, together int64
	for _, name := range slices.Sorted(maps.Keys(d.userBytes)) { // all files must find the same one
		for bucket, bytes := range d.userBytes[name] {
			if all[bucket] <= 2*(limit/minQuotaDivisor) {
				continue
			}
			together += bytes
			if bytes > largest {
				topic, largest = name, bytes
			}
		}
	}
	return topic, together > limit/8
}

// subtract takes back what admit has counted for a row.
func (s UserBytes) subtract(record []byte) {
	r, _, _ := ReadRecord(record)
	if bucket, ok := userBucket(&r); ok {
		s[bucket] -= int64(RecordBytes(&r))
		if s[bucket] <= 0 {
			delete(s, bucket)
		}
	}
}
