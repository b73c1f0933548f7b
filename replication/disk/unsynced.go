package disk

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"os"
	"path/filepath"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/tidewire/tidewire/internal/diskfull"
)

// unsyncedFiles hold the entries that are acknowledged and not yet in the log on disk (writebehind.go). They are never
// synced: the page cache keeps them through a crash of the process, which is all that they are for. There are two, so
// that one takes new entries while those of the other are being synced. A file is a run of records, in little-endian:
//
//	offset  size  field
//	0       4     CRC-32C of the rest of the record
//	4       4     length of the data
//	8       8     index
//	16      8     term
//	24      8     when the leader appended the entry, in Unix nanoseconds
//	32      …     data
type unsyncedFiles struct {
	files   [2]*os.File
	current atomic.Int32 // the file that takes new entries
	isFull  atomic.Bool  // the last StoreLogs found no space, and has stored nothing

	// Only StoreLogs uses these.
	buffer []byte
	err    error // A failed write may leave a part of a record, and a replay would not read beyond that.
}

const unsyncedHeader = 32

// entryID identifies an entry in all logs of a group.
type entryID struct{ index, term uint64 }

func unsyncedName(dir string, i int) string { return filepath.Join(dir, fmt.Sprintf("unsynced-%d", i)) }

// createUnsynced creates the files of a group's folder, or empties them.
func createUnsynced(dir string) (*unsyncedFiles, error) {
	u := &unsyncedFiles{}
	for i := range u.files {
		f, err := os.OpenFile(unsyncedName(dir, i), os.O_CREATE|os.O_TRUNC|os.O_WRONLY|os.O_APPEND, 0o600)
		if err != nil {
			u.close()
			return nil, err
		}
		u.files[i] = f
	}
	return u, nil
}

// StoreLogs appends entries to the current file, or sets isFull. One goroutine at a time may call it.
func (u *unsyncedFiles) StoreLogs(logs []*raft.Log) error {
	if u.err != nil {
		return u.err
	}
	b := u.buffer[:0]
	for _, l := range logs {
		b = appendUnsynced(b, l)
	}
	if cap(b) < largeWrite {
		u.buffer = b
	}
	f := u.files[u.current.Load()]
	simulated := diskfull.Check(f.Name())
	if simulated != nil {
		b = b[:len(b)/2]
	}
	written, err := f.Write(b)
	u.err = cmp.Or(err, simulated)
	u.isFull.Store(diskfull.Is(u.err))
	if u.isFull.Load() {
		u.err = cutEnd(f, written)
	}
	return u.err
}

// cutEnd removes the last n bytes of a file.
func cutEnd(f *os.File, n int) error {
	if n == 0 {
		return nil
	}
	info, err := f.Stat()
	if err != nil {
		return err
	}
	return f.Truncate(max(0, info.Size()-int64(n)))
}

// DeleteRange would undo a write that its leader gave up. The entries may stay: that leader appends no others in its
// term, so they conflict with nothing that readUnsynced could continue.
func (u *unsyncedFiles) DeleteRange(_, _ uint64) error { return nil }

// rotate makes the other file the current one, and returns the file that was current.
func (u *unsyncedFiles) rotate() *os.File {
	was := u.current.Load()
	u.current.Store(1 - was)
	return u.files[was]
}

func (u *unsyncedFiles) close() {
	for _, f := range u.files {
		if f != nil {
			_ = f.Close() // nothing depends on their write-back
		}
	}
}

func appendUnsynced(b []byte, l *raft.Log) []byte {
	start := len(b)
	b = binary.LittleEndian.AppendUint32(append(b, 0, 0, 0, 0), uint32(len(l.Data)))
	b = binary.LittleEndian.AppendUint64(b, l.Index)
	b = binary.LittleEndian.AppendUint64(b, l.Term)
	b = binary.LittleEndian.AppendUint64(b, uint64(l.AppendedAt.UnixNano()))
	b = append(b, l.Data...)
	binary.LittleEndian.PutUint32(b[start:], crc32.Checksum(b[start+4:], castagnoli))
	return b
}

// parseUnsynced returns the entries of a file up to the first record that is cut off or damaged.
func parseUnsynced(b []byte) (logs []*raft.Log) {
	for len(b) >= unsyncedHeader {
		end := unsyncedHeader + int64(binary.LittleEndian.Uint32(b[4:]))
		if end > int64(len(b)) || crc32.Checksum(b[4:end], castagnoli) != binary.LittleEndian.Uint32(b) {
			break
		}
		logs = append(logs, &raft.Log{
			Type:       raft.LogCommand,
			Index:      binary.LittleEndian.Uint64(b[8:]),
			Term:       binary.LittleEndian.Uint64(b[16:]),
			AppendedAt: time.Unix(0, int64(binary.LittleEndian.Uint64(b[24:]))),
			Data:       b[unsyncedHeader:end],
		})
		b = b[end:]
	}
	return logs
}

// readUnsynced returns the entries of a folder's files that continue a log which ends with last. An unsynced entry has
// the term of the entry before it, so by Raft's log matching property no entry of another history can be among them.
func readUnsynced(dir string, last entryID) ([]*raft.Log, error) {
	found := map[entryID]*raft.Log{}
	for i := range 2 {
		b, err := os.ReadFile(unsyncedName(dir, i))
		if err != nil && !errors.Is(err, os.ErrNotExist) {
			return nil, err
		}
		for _, l := range parseUnsynced(b) {
			found[entryID{l.Index, l.Term}] = l
		}
	}
	var logs []*raft.Log
	for next := (entryID{last.index + 1, last.term}); found[next] != nil; next.index++ {
		logs = append(logs, found[next])
	}
	return logs, nil
}

// removeUnsynced removes the files of a folder, if it has them.
func removeUnsynced(dir string) error {
	for i := range 2 {
		if err := os.Remove(unsyncedName(dir, i)); err != nil && !errors.Is(err, os.ErrNotExist) {
			return err
		}
	}
	return nil
}

// ReplayUnsynced completes the log of a group with the entries that a crashed process had acknowledged and not synced.
func ReplayUnsynced(dir string, log raft.LogStore) error {
	index, err := log.LastIndex()
	if err != nil {
		return err
	}
	var logs []*raft.Log
	if index > 0 {
		var last raft.Log
		if err := log.GetLog(index, &last); err != nil {
			return err
		}
		if logs, err = readUnsynced(dir, entryID{index, last.Term}); err != nil {
			return err
		}
	}
	if len(logs) > 0 {
		if err := log.StoreLogs(logs); err != nil {
			return err
		}
	}
	return removeUnsynced(dir)
}
