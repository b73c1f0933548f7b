// Package recordkeys carries the part of a group's state that its snapshots lack, because older builds must read them:
// the key of the record of each message id in the deduplication windows. No entry depends on those keys, and the state
// machine checks each against its snapshot. So they may be older or newer than that snapshot, or missing.
package recordkeys

import (
	"bytes"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"sync"

	"github.com/hashicorp/raft"
	"github.com/rs/zerolog"

	"github.com/tidewire/tidewire/internal/atomicfile"
)

// A File has the record keys of a voter's newest snapshot. Older builds ignore it. A nil File has and stores none.
type File struct {
	mu   sync.Mutex
	path string
	log  zerolog.Logger
}

// In returns the File in a group's folder.
func In(dir string, log zerolog.Logger) *File {
	return &File{path: filepath.Join(dir, "record-keys"), log: log}
}

// Read returns the keys, or nil if they cannot be read. The node then asks Kafka for each key that it needs.
func (f *File) Read() []byte {
	if f == nil {
		return nil
	}
	keys, _ := os.ReadFile(f.path)
	return keys
}

// Write replaces the keys completely or not at all. It only logs a failure, because the snapshot must go on: on a full
// disk, that makes room.
func (f *File) Write(keys []byte) {
	if f == nil {
		return
	}
	if err := f.replace(keys); err != nil {
		f.log.Warn().Err(err).Msg("cannot store the keys of recent publishes: after a restart, a retry gets `uncertain` if Kafka has removed its record")
	}
}

// marker precedes the keys in a message. Older builds fill the same field with addresses.
const marker = "record keys:"

// AddTo adds the keys to a leader's snapshot message, unless that would exceed limit bytes. It uses the field Peers,
// which the library reads only for snapshots of version 0. No build accepts those, so older ones ignore the keys.
func (f *File) AddTo(m *raft.InstallSnapshotRequest, limit int64) {
	if keys := f.Read(); len(keys) > 0 && m.Size+int64(len(keys)) <= limit {
		m.Peers = append([]byte(marker), keys...)
	}
}

// TakeFrom stores the keys of a leader's snapshot message, if it has any.
func (f *File) TakeFrom(m *raft.InstallSnapshotRequest) {
	if keys, ok := bytes.CutPrefix(m.Peers, []byte(marker)); ok {
		f.Write(keys)
	}
}

func (f *File) replace(keys []byte) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if len(keys) == 0 {
		if err := os.Remove(f.path); !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		return nil
	}
	return atomicfile.Write(f.path, keys)
}
