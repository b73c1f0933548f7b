package keyindex

import (
	"hash/crc32"

	"github.com/tidewire/tidewire/bridge/port"
)

// A userBucket identifies the user whose publish has added a key, for the per-user memory quota. There may be millions
// of users, so they are hashed into 256 buckets, and the users of one bucket share a quota.
type userBucket uint16

const (
	noUser         userBucket = 0
	lastUserBucket userBucket = 256
)

// bytesByUser has, for each user bucket, the size of its keys and their rows before compression. A key stays charged to
// the user who added it, even after it has become a tombstone.
type bytesByUser [lastUserBucket + 1]int64

func userBucketOf(user []byte) userBucket {
	return 1 + userBucket(crc32.ChecksumIEEE(user)%uint32(lastUserBucket))
}

func userBucketOfRecord(r *port.Record) (user userBucket) {
	for _, h := range r.Headers {
		if h.Key == port.HeaderUser {
			user = userBucketOf(h.Value)
		}
	}
	return user
}

// BytesOf estimates how much of the index's memory is used by the keys that a user has added. The estimate is not
// reduced when the index as a whole compresses well, because this user's keys may not.
func (x *Index) BytesOf(user string) int64 {
	all := int64(1)
	for _, n := range x.userBytes {
		all += n
	}
	own := x.userBytes[userBucketOf([]byte(user))]
	return min(x.Bytes(), max(own, int64(float64(own)/float64(all)*float64(x.Bytes()))))
}
