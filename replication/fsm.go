package replication

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"sync"
	"sync/atomic"

	"github.com/hashicorp/raft"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/replication/internal/recordkeys"
)

// fsm connects the library to bridge.StateMachine, for one group. The library calls ApplyBatch,
// Snapshot and Restore from one goroutine, and Restore also from within NewRaft.
//
// A snapshot is stored as
//
//	offset  size  field
//	0       1     version, now 1
//	1       8     index of the last entry that the machine has applied, big-endian
//	9       …     the machine's own encoding
//
// The snapshot store adds a checksum and verifies it before Restore.
type fsm struct {
	group   bridge.GroupID
	machine bridge.StateMachine
	// committed is called when the entry at index, written in term, is committed, before it is
	// applied.
	committed func(index, term uint64)
	// syncLog returns when the applied entries are on the disk.
	syncLog func() error
	// members is called when the group's configuration may have changed. It must not block.
	members func()
	// keys has the record keys of the newest snapshot, whether this node has made it or a leader has sent it.
	keys *recordkeys.File

	applied atomic.Uint64 // the last entry that the machine has applied
	bytes   atomic.Int64  // applied since the last snapshot
	entries atomic.Int64  // applied since the last snapshot
	// restored: a peer has sent a snapshot to the running node, which has applied nothing since.
	restored atomic.Bool

	mu    sync.Mutex // held while the machine changes, so that edge nodes can get its state
	moved bell       // rung when there are new entries to apply
}

const (
	snapshotVersion = 1
	snapshotHead    = 9 // bytes before the machine's encoding
)

// errSnapshot: a snapshot does not have our format.
var errSnapshot = errors.New("snapshot is not readable")

var _ raft.BatchingFSM = (*fsm)(nil)

func (f *fsm) ApplyBatch(logs []*raft.Log) []any {
	last := logs[len(logs)-1]
	f.restored.Store(false)
	f.committed(last.Index, last.Term)
	f.moved.ring()
	f.mu.Lock()
	defer f.mu.Unlock()
	out := make([]any, len(logs))
	bytes := 0
	for i, l := range logs {
		if l.Type == raft.LogCommand {
			out[i] = f.machine.Apply(f.group, bridge.Term(l.Term), l.Index, l.Data, l.AppendedAt)
			bytes += len(l.Data)
		}
		if l.Type == raft.LogConfiguration {
			f.members()
		}
		f.applied.Store(l.Index)
	}
	f.bytes.Add(int64(bytes))
	f.entries.Add(int64(len(logs)))
	return out
}

// Apply is only here for the interface: the library prefers ApplyBatch.
func (f *fsm) Apply(l *raft.Log) any { return f.ApplyBatch([]*raft.Log{l})[0] }

func (f *fsm) Snapshot() (raft.FSMSnapshot, error) {
	b, err := f.machine.Snapshot(f.group)
	if err != nil {
		return nil, fmt.Errorf("snapshot of group %d: %w", f.group, err)
	}
	head := binary.BigEndian.AppendUint64([]byte{snapshotVersion}, f.applied.Load())
	f.bytes.Store(0)
	f.entries.Store(0)
	return snapshot{[2][]byte{head, b}, f.syncLog, f.machine.RecordKeys(f.group), f.keys}, nil
}

func (f *fsm) Restore(r io.ReadCloser) error {
	defer func() { _ = r.Close() }()
	f.restored.Store(true)
	var head [snapshotHead]byte
	if _, err := io.ReadFull(r, head[:]); err != nil {
		return fmt.Errorf("%w: %w", errSnapshot, err)
	}
	if head[0] != snapshotVersion {
		return fmt.Errorf("%w: version %d, this build knows %d", errSnapshot, head[0], snapshotVersion)
	}
	// The size is limited: this node wrote it, or guard.check accepted it from a peer.
	b, err := io.ReadAll(r)
	if err != nil {
		return fmt.Errorf("%w: %w", errSnapshot, err)
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if err := f.machine.Restore(f.group, b, f.keys.Read()); err != nil {
		return fmt.Errorf("restore group %d: %w", f.group, err)
	}
	f.applied.Store(binary.BigEndian.Uint64(head[1:]))
	f.bytes.Store(0)
	f.entries.Store(0)
	f.members()
	return nil
}

// snapshot is the machine's encoded state with its head.
type snapshot struct {
	parts   [2][]byte
	syncLog func() error
	keys    []byte
	keyFile *recordkeys.File
}

func (s snapshot) Persist(sink raft.SnapshotSink) error {
	// A log that ends before its snapshot is dropped at the next start, and its unsynced entries with it.
	if err := s.syncLog(); err != nil {
		return errors.Join(err, sink.Cancel())
	}
	s.keyFile.Write(s.keys)
	for _, b := range s.parts {
		if _, err := sink.Write(b); err != nil {
			return errors.Join(err, sink.Cancel())
		}
	}
	return sink.Close()
}

func (snapshot) Release() {}
