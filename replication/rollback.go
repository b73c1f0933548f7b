package replication

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/replication/disk"
)

// An older build skips the entries that it does not know, and its clients would miss records. So it must refuse the
// folder. The released builds refuse two things, and this file uses both:
//
//   - A format in meta.json that they do not know. The folder has one from the start until a clean stop (disk.Dir.Fence).
//     That cannot tell 0.5.0 from 0.6.0, which know the same formats.
//   - A group whose Raft snapshots all have a format that they do not know. So a clean stop stores the snapshot of group 0
//     in the format of the oldest build that can use the logs. Only the encoding changes, so this needs no leader.

// StoredFormats tells which builds can read what a state machine stores.
type StoredFormats interface {
	// EntryNeeds returns what a build must know to apply an entry.
	EntryNeeds(entry []byte) bridge.Knowledge
	// SnapshotFor encodes a snapshot again, in the oldest format that holds it and that builds without k refuse. Nil stands
	// for the state before the first entry.
	SnapshotFor(snapshot []byte, k bridge.Knowledge) ([]byte, error)
}

// closedLog is what a stop must know about a group's log after it has been closed.
type closedLog struct {
	needs bridge.Knowledge // for the entries that the machine has not applied
	first raft.Log         // entry 1, if the log still has it
}

// inspectLog is called when the library has shut down. It returns nil if the log cannot be read.
func (g *group) inspectLog() *closedLog {
	formats := g.node.cfg.Stored
	first, err1 := g.log.FirstIndex()
	last, err2 := g.log.LastIndex()
	c := new(closedLog)
	hasBounds := err1 == nil && err2 == nil
	if formats == nil || !hasBounds || first == 1 && g.log.Read(1, &c.first) != nil {
		return nil
	}
	for index := max(first, g.fsm.applied.Load()+1); index <= last; index++ {
		var entry raft.Log
		if g.log.Read(index, &entry) != nil {
			return nil
		}
		if entry.Type == raft.LogCommand {
			c.needs = max(c.needs, formats.EntryNeeds(entry.Data))
		}
	}
	return c
}

// prepareRollback reports whether the folder is now safe from older builds without its fence. The groups are closed.
func (n *Node) prepareRollback(wasFenced bool) bool {
	if len(n.groups) < n.cfg.Groups { // A start that has failed must not prevent a rollback.
		return !wasFenced
	}
	var needs bridge.Knowledge
	if n.cfg.Needs != nil {
		needs = n.cfg.Needs()
	}
	if n.hasIncompleteLog() {
		needs = max(needs, bridge.KnowsRecovery)
	}
	for _, g := range n.groups {
		if g.closed == nil || !g.log.IsSynced() {
			return false
		}
		needs = max(needs, g.closed.needs)
	}
	if needs == 0 {
		return true
	}
	g := n.groups[0]
	found, err := g.recodeSnapshots(needs)
	if err == nil && !found {
		err = g.storeFirstSnapshot(needs)
	}
	if err != nil {
		n.log.Warn().Err(err).Msg("cannot prepare the data directory for a rollback: older versions will refuse it")
	}
	return err == nil
}

// undoRollback is called before the library starts. If only an incomplete log made the last stop recode the snapshot, the
// cluster may have older members, which must be able to read it.
func (g *group) undoRollback() {
	n := g.node
	if g.id != 0 || n.logs == nil || n.cfg.Stored == nil || !n.dir.WasUnclean() {
		return
	}
	_, err := g.recodeSnapshots(0)
	if err != nil {
		n.log.Warn().Err(err).Msg("cannot store the Raft snapshot in the format of older nodes")
	}
}

// recodeSnapshots leaves only snapshots in the format for k, because the library tries the older ones too. It reports
// whether the group has any.
func (g *group) recodeSnapshots(k bridge.Knowledge) (found bool, err error) {
	all, err := g.stores.Snapshots.List() // the newest first
	if err != nil {
		return false, err
	}
	var obsolete []string
	for _, meta := range all {
		head, state, err := g.readSnapshot(meta.ID)
		if err != nil {
			continue // No build can read it.
		}
		recoded, err := g.node.cfg.Stored.SnapshotFor(state, k)
		if err != nil {
			return false, err
		}
		if !bytes.Equal(recoded, state) {
			obsolete = append(obsolete, meta.ID)
			if !found {
				err = g.storeSnapshot(meta, head, recoded)
			}
		}
		if err != nil {
			return false, err
		}
		found = true
	}
	if len(obsolete) == 0 {
		return found, nil
	}
	dir := filepath.Join(g.dir, "snapshots")
	for _, id := range obsolete {
		err = errors.Join(err, os.RemoveAll(filepath.Join(dir, id)))
	}
	return found, errors.Join(err, disk.SyncDir(dir))
}

// storeFirstSnapshot stores the state after entry 1. That is the first configuration, which no leader replaces.
func (g *group) storeFirstSnapshot(k bridge.Knowledge) error {
	first := g.closed.first
	if first.Type != raft.LogConfiguration {
		return fmt.Errorf("group %d has neither a snapshot nor its first configuration", g.id)
	}
	state, err := g.node.cfg.Stored.SnapshotFor(nil, k)
	if err != nil {
		return err
	}
	meta := &raft.SnapshotMeta{Index: 1, Term: first.Term, Configuration: raft.DecodeConfiguration(first.Data), ConfigurationIndex: 1}
	return g.storeSnapshot(meta, binary.BigEndian.AppendUint64([]byte{snapshotVersion}, 1), state)
}

func (g *group) readSnapshot(id string) (head, state []byte, err error) {
	_, r, err := g.stores.Snapshots.Open(id)
	if err != nil {
		return nil, nil, err
	}
	b, err := io.ReadAll(r)
	err = errors.Join(err, r.Close())
	if err != nil || len(b) <= snapshotHead {
		return nil, nil, errors.Join(errSnapshot, err)
	}
	return b[:snapshotHead], b[snapshotHead:], nil
}

func (g *group) storeSnapshot(meta *raft.SnapshotMeta, head, state []byte) error {
	time.Sleep(time.Millisecond) // Snapshots of the same entry differ in their names only by the millisecond.
	sink, err := g.stores.Snapshots.Create(raft.SnapshotVersionMax, meta.Index, meta.Term, meta.Configuration, meta.ConfigurationIndex, g.transport)
	if err != nil {
		return err
	}
	_, err = sink.Write(slices.Concat(head, state))
	if err != nil {
		return errors.Join(err, sink.Cancel())
	}
	return sink.Close()
}
