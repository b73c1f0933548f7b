package rowfile

import (
	"errors"
	"hash/crc32"
	"maps"
	"slices"

	"github.com/tidewire/tidewire/bridge/port"
)

// This file enforces a per-user disk quota, so that one user's publishes cannot fill the directory and leave everybody
// without the disk store. Once a user's rows take more space than is still free, Append skips that user's further
// records, and readers fetch those from Kafka. If other rows later need the space, the affected file is rebuilt, and
// from then on each user gets only the minimum quota.

// UserBytes has the size of the stored records that users have published, by a hash of the user. There may be millions
// of users, so those with the same hash share a quota.
type UserBytes map[uint8]int64

// minQuotaDivisor defines the minimum quota: a user may always use 1/minQuotaDivisor of the directory's limit.
const minQuotaDivisor = 64

// ErrRowsMissing means that Scan was asked for offsets at which the file may lack rows. See PartitionInfo.CompleteFrom.
var ErrRowsMissing = errors.New("it has no saved index, and lacks records that were skipped or compacted to save space")

// ErrUsersFillDisk means that the directory is over its limit because of users' publishes. The file must be removed and
// rebuilt, which then happens under the minimum quota.
var ErrUsersFillDisk = errors.New("the disk for states is full, and a user has published much of it: for now each user's quota is 1/64 of it. Raise TIDEWIRE_STATE_DISK_BYTES")

// userBucket returns the hash of the user who has published a record. ok is false if the record names no user, as when
// a backend has produced it.
func userBucket(r *port.Record) (bucket uint8, ok bool) {
	for _, h := range r.Headers {
		if h.Key == port.HeaderUser {
			bucket = uint8(crc32.ChecksumIEEE(h.Value))
			ok = true
		}
	}
	return bucket, ok
}

// isPublished reports whether a user has published a record. Such records are not compressed, so that the quota counts
// the bytes that are really on disk.
func isPublished(r *port.Record) bool {
	_, ok := userBucket(r)
	return ok
}

// isPublishedEncoded is like isPublished, for a record that AppendRecord has encoded.
func isPublishedEncoded(record []byte) bool {
	r, _, _ := ReadRecord(record)
	return isPublished(&r)
}

// A quotaCheck applies the per-user quota to the records of one Append.
type quotaCheck struct {
	file        *File
	used, limit int64 // These are the directory's size and limit before the Append.
	strictQuota bool
	own         UserBytes // own has the users' bytes in this file. admit updates it.
	others      UserBytes // others caches the users' bytes in all other files, filled on demand.
}

func (f *File) newQuotaCheck(own UserBytes) *quotaCheck {
	used, limit := f.dir.Usage()
	return &quotaCheck{file: f, used: used, limit: limit, strictQuota: f.dir.strictQuota.Load(), own: own, others: UserBytes{}}
}

// admit charges a record to its user and returns true, or returns false if the user would exceed the quota. before is
// how many bytes the same Append has already added.
func (a *quotaCheck) admit(r *port.Record, before int) bool {
	bucket, ok := userBucket(r)
	if !ok {
		return true
	}
	if _, known := a.others[bucket]; !known {
		a.others[bucket] = a.file.dir.bytesInOtherTopics(a.file.topic, bucket)
	}
	bytes := a.own[bucket] + int64(RecordBytes(r))
	if all := bytes + a.others[bucket]; all > a.limit/minQuotaDivisor && (a.strictQuota || all > a.limit-a.used-int64(before)) {
		return false
	}
	a.own[bucket] = bytes
	return true
}

// bytesInOtherTopics returns how many bytes a user bucket has in the files of all other topics.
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

// MaxUserBytes returns the most bytes that any one user has in the file. At least that much space must be free for that
// user's next row to be stored.
func (f *File) MaxUserBytes() (bytes int64) {
	for _, has := range f.Header().UserBytes {
		bytes = max(bytes, has)
	}
	return bytes
}

// topicFilledByUsers returns the topic whose file has the most bytes of one heavy user. found is true if the heavy
// users together take more than an eighth of limit. Otherwise users are not the reason why the directory is full. The
// caller holds mu.
//
// A user is heavy above twice the minimum quota. That margin is needed because the limit varies with the disk's free
// space, and a file could otherwise be rebuilt again and again.
func (d *Dir) topicFilledByUsers(limit int64) (topic string, found bool) {
	all := UserBytes{}
	for _, userBytes := range d.userBytes {
		for bucket, bytes := range userBytes {
			all[bucket] += bytes
		}
	}
	var largest, together int64
	// The order is fixed, so that every caller picks the same topic.
	for _, name := range slices.Sorted(maps.Keys(d.userBytes)) {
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

// subtract undoes the charge that admit has made for an encoded record.
func (s UserBytes) subtract(record []byte) {
	r, _, _ := ReadRecord(record)
	if bucket, ok := userBucket(&r); ok {
		s[bucket] -= int64(RecordBytes(&r))
		if s[bucket] <= 0 {
			delete(s, bucket)
		}
	}
}
