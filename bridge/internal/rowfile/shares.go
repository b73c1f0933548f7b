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

// An admission decides about the records of one Append.
type admission struct {
	file       *File
	used, most int64  // of the directory, before the Append
	own        Shares // of the file
	others     Shares // of the other files together, as far as they were needed
}

func (f *File) newAdmission(own Shares) *admission {
	used, most := f.dir.Usage()
	return &admission{file: f, used: used, most: most, own: own, others: Shares{}}
}

// admit counts a record and returns true, unless its user has too much. So many bytes come before it.
func (a *admission) admit(r *port.Record, before int) bool {
	share, ok := shareOf(r)
	if !ok {
		return true
	}
	if _, known := a.others[share]; !known {
		a.others[share] = a.file.dir.heldBeside(a.file.topic, share)
	}
	bytes := a.own[share] + int64(RecordBytes(r))
	if bytes+a.others[share] > max(a.most-a.used-int64(before), a.most/smallShare) {
		return false
	}
	a.own[share] = bytes
	return true
}

// heldBeside returns how many bytes a share has in the files of all other topics.
func (d *Dir) heldBeside(topic string, share uint8) (bytes int64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for other, shares := range d.shares {
		if other != topic {
			bytes += shares[share]
		}
	}
	return bytes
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
