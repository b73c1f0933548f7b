package rowfile

import (
	"errors"
	"hash/crc32"

	"github.com/tidewire/tidewire/bridge/port"
)

// One user's publishes must not fill the directory, which would cost everybody the copy. So a user's rows
// are left out once they take more than is free, and only those are read from Kafka.

// Shares has the bytes of the records that users have published. Users are not listed, because there may
// be millions: those with the same hash count as one.
type Shares map[uint8]int64

// smallShare is the part of the directory that a user may have in any case.
const smallShare = 64

// ErrLeftOut means that Scan cannot emit all records.
var ErrLeftOut = errors.New("it lacks records of a user who has published more than a share of the disk")

// shareOf returns whose share a record counts for, if a user has published it.
func shareOf(r *port.Record) (share uint8, ok bool) {
	for _, h := range r.Headers {
		if h.Key == port.HeaderUser {
			share, ok = uint8(crc32.ChecksumIEEE(h.Value)), true
		}
	}
	return share, ok
}

// admit counts a record and returns true, unless its user has too much. The directory may have most
// bytes, of which some are free.
func (s Shares) admit(r *port.Record, free, most int64) bool {
	share, ok := shareOf(r)
	if !ok {
		return true
	}
	bytes := s[share] + int64(RecordBytes(r))
	if bytes > max(free, most/smallShare) {
		return false
	}
	s[share] = bytes
	return true
}

// release takes back what admit has counted for a row.
func (s Shares) release(record []byte) {
	r, _, _ := ReadRecord(record)
	if share, ok := shareOf(&r); ok {
		if s[share] -= int64(RecordBytes(&r)); s[share] <= 0 {
			delete(s, share)
		}
	}
}
