package keyindex

import (
	"hash/crc32"

	"github.com/tidewire/tidewire/bridge/port"
)

// A userBucket stands for the user who has added a key by publishing. Users are not listed, because there may be
// millions: those with the same hash count as one.
type userBucket uint16

const (
	noUser         userBucket = 0
	lastUserBucket userBucket = 256
)

// bytesByUser has the bytes of the keys that an index holds for each share, with their rows and before
// compression. A key stays with the share that has added it, also as a mark.
type bytesByUser [lastUserBucket + 1]int64

func bucketOfUser(user []byte) userBucket {
	return 1 + userBucket(crc32.ChecksumIEEE(user)%uint32(lastUserBucket))
}

func bucketOfRecord(r *port.Record) (user userBucket) {
	for _, h := range r.Headers {
		if h.Key == port.HeaderUser {
			user = bucketOfUser(h.Value)
		}
	}
	return user
}

// BytesOf estimates how much of the index's memory is for the keys that a user has added. The estimate is not
// lowered when the index as a whole compresses well, because this user's keys may not.
func (x *Index) BytesOf(user string) int64 {
	all := int64(1)
	for _, n := range x.userBytes {
		all += n
	}
	own := x.userBytes[bucketOfUser([]byte(user))]
	return min(x.Bytes(), max(own, int64(float64(own)/float64(all)*float64(x.Bytes()))))
}
