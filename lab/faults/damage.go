package faults

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
)

// This file damages the data on a node's disk. It knows the layout of the folder
// (replication/disk). A file of the Raft log has its full size from the start, with zeros after the
// used part.

// raftLogs returns the newest file of the Raft log of each group.
func raftLogs(dir string) ([]string, error) {
	groups, err := filepath.Glob(filepath.Join(dir, "group-*"))
	if err != nil {
		return nil, err
	}
	var out []string
	for _, g := range groups {
		files, err := filepath.Glob(filepath.Join(g, "*.wal"))
		if err != nil {
			return nil, err
		}
		if len(files) > 0 {
			// The names start with the index of the first entry.
			out = append(out, slices.Max(files))
		}
	}
	if len(out) == 0 {
		return nil, fmt.Errorf("no Raft log in %s", dir)
	}
	return out, nil
}

// tearJournal breaks the newest batch in the journal of a killed node, or all batches, so that its
// next start cannot repair the logs from them (replication/internal/journal has the format). The
// logs themselves lose nothing by a kill.
func tearJournal(dir string, all bool) error {
	const block = 4096
	path := filepath.Join(dir, "journal")
	b, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	var newest []byte
	position := func(batch []byte) uint64 { return binary.LittleEndian.Uint64(batch[16:]) }
	for batch := range slices.Chunk(b[2*block:], block) {
		if all {
			clear(batch)
		} else if bytes.Equal(batch[8:16], b[8:16]) && (newest == nil || position(batch) > position(newest)) {
			newest = batch
		}
	}
	if newest != nil {
		clear(newest[32:])
	}
	return os.WriteFile(path, b, 0o600)
}

// usedBytes returns the size of the used part of a log file.
func usedBytes(path string) (int64, error) {
	b, err := os.ReadFile(path)
	if err != nil {
		return 0, err
	}
	return int64(len(bytes.TrimRight(b, "\x00"))), nil
}

// flipByte changes one byte of a file.
func flipByte(path string, at int64) error {
	f, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		return err
	}
	var b [1]byte
	_, err = f.ReadAt(b[:], at)
	if err == nil {
		b[0] ^= 0x10
		_, err = f.WriteAt(b[:], at)
	}
	return errors.Join(err, f.Sync(), f.Close())
}

// flipWritten changes a byte in each log that has grown since its size was from[k]. It chooses the
// first entry that is too large for the leader's memory, so that the leader must read it from disk.
// It returns the changed logs, or an error if there are none.
func flipWritten(logs []string, from []int64) (flipped []string, err error) {
	for k, log := range logs {
		to, err := usedBytes(log)
		if err != nil {
			return nil, err
		}
		if to <= from[k]+8<<10 {
			continue
		}
		if err := flipByte(log, from[k]+4<<10); err != nil {
			return nil, err
		}
		flipped = append(flipped, log)
	}
	if len(flipped) == 0 {
		return nil, fmt.Errorf("no log has a new entry to damage: %v", logs)
	}
	return flipped, nil
}

// cutSnapshots cuts the newest snapshot of each group, or all of them, to half of its size. It
// returns an error if there is none.
func cutSnapshots(dir string, all bool) (cut int, err error) {
	files, err := snapshotFiles(dir)
	if err != nil {
		return 0, err
	}
	for _, of := range files {
		if !all {
			of = of[:min(1, len(of))]
		}
		for _, f := range of {
			if err := halve(f); err != nil {
				return cut, err
			}
			cut++
		}
	}
	if cut == 0 {
		return 0, fmt.Errorf("there is no snapshot in %s that could be cut short", dir)
	}
	return cut, nil
}

// snapshotFiles returns the snapshot files of each group, the newest first.
func snapshotFiles(dir string) ([][]string, error) {
	groups, err := filepath.Glob(filepath.Join(dir, "group-*"))
	if err != nil {
		return nil, err
	}
	var out [][]string
	for _, g := range groups {
		files, err := filepath.Glob(filepath.Join(g, "snapshots", "*", "state.bin"))
		if err != nil {
			return nil, err
		}
		slices.Sort(files) // the names of their folders start with term and index
		slices.Reverse(files)
		out = append(out, files)
	}
	return out, nil
}

// halve cuts a file to half of its size.
func halve(path string) error {
	info, err := os.Stat(path)
	if err != nil {
		return err
	}
	return os.Truncate(path, info.Size()/2)
}
