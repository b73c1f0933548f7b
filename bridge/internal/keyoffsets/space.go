package keyoffsets

import (
	"cmp"
	"context"
	"os"
	"slices"
	"time"

	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/internal/diskfull"
	"github.com/tidewire/tidewire/internal/mono"
)

const (
	defaultMaxBytes = 8 << 30
	// cleanEvery is how often the index follows the free space and Kafka's retention.
	cleanEvery = 5 * time.Minute
	// logStartTimeout limits one question to Kafka.
	logStartTimeout = 5 * time.Second
)

// room returns how many more bytes the files may take, which is negative if they take too many. A fixed limit still
// leaves half of the free space to the Raft logs and the states.
func (x *Index) room() int64 {
	used, _ := x.Usage()
	limit, share := cmp.Or(x.cfg.MaxBytes, defaultMaxBytes), int64(2)
	if x.cfg.MaxBytes == 0 {
		share = 10
	}
	free, err := diskfull.FreeBytes(x.cfg.Dir)
	if err == nil {
		limit = min(limit, (used+free)/share)
	}
	return limit - used
}

// HasRoom reports whether old records can be added without evicting others, and would be kept.
func (x *Index) HasRoom() bool {
	return !x.isFailing.Load() && x.room() > 2*int64(x.cfg.FileEntries)*entryBytes
}

// makeRoom deletes the oldest files until so many more bytes fit, or none is left.
func (x *Index) makeRoom(bytes int64) {
	for _, f := range x.currentFiles() {
		if x.room() >= bytes {
			return
		}
		x.delete(f)
	}
}

func (x *Index) currentFiles() []*file {
	x.mu.Lock()
	defer x.mu.Unlock()
	return x.files
}

// delete removes a file, and reports whether the index still had it.
func (x *Index) delete(f *file) bool {
	x.mu.Lock()
	i := slices.Index(x.files, f)
	if i >= 0 {
		x.files, x.fileBytes = slices.Concat(x.files[:i], x.files[i+1:]), x.fileBytes-f.size
	}
	x.mu.Unlock()
	_ = os.Remove(f.path) // If it stays, the next start finds it again.
	return i >= 0
}

// clean regularly deletes the files that are over the limit, and those whose records Kafka has all deleted.
func (x *Index) clean(ctx context.Context) {
	for x.makeRoom(0); mono.Sleep(ctx, cleanEvery) == nil; x.makeRoom(0) {
		starts := make(map[port.TopicPartition]port.Offset)
		for _, f := range x.currentFiles() {
			if ctx.Err() == nil && x.isEmptied(ctx, f, starts) {
				x.delete(f)
			}
		}
	}
}

// isEmptied reports whether Kafka has deleted all records that a file covers. starts has the answers so far.
func (x *Index) isEmptied(ctx context.Context, f *file, starts map[port.TopicPartition]port.Offset) bool {
	_, ends, err := openFile(f.path)
	x.checkRead(f, err)
	for tp, end := range ends { // A partition that is known to keep the file saves the questions about the others.
		if start, isKnown := starts[tp]; isKnown && start < end {
			return false
		}
	}
	for tp, end := range ends {
		if _, isKnown := starts[tp]; !isKnown {
			starts[tp] = x.logStart(ctx, tp)
		}
		if starts[tp] < end {
			return false
		}
	}
	return err == nil
}

// logStart returns 0 if Kafka does not answer, which keeps all files of the partition.
func (x *Index) logStart(ctx context.Context, tp port.TopicPartition) port.Offset {
	ctx, cancel := context.WithTimeout(ctx, logStartTimeout)
	defer cancel()
	start, err := x.cfg.LogStart(ctx, tp)
	if err != nil {
		return 0
	}
	return start
}
