package state

import (
	"context"
	"errors"
	"time"

	"github.com/tidewire/tidewire/bridge/internal/state/rowfile"
)

// The sweeps of save.go come too late for a log that is much longer than its state, and there are none
// during a build. So a file is also swept, without pauses, when the disk is nearly full. This is a
// squeeze. It comes before any topic must give up its file, and before a user's rows are left out.

// forcedCompactionInterval is the time after which a file may be squeezed again although it has not grown. Keys may have
// been deleted or have expired meanwhile.
const forcedCompactionInterval = time.Minute

// errStopped means that nothing was written, and that the file is as good as before.
var errStopped = errors.New("stopped before it had made room")

func isFull(err error) bool { return errors.As(err, new(*rowfile.FullError)) }

// withSpace calls grow, which adds about the given number of bytes to the file. It squeezes the file first if
// the disk is nearly full. If grow returns a *rowfile.FullError, it may squeeze and call grow once more. The
// caller holds mu.
func (d *diskStore) withSpace(ctx context.Context, f *rowfile.File, bytes int64, grow func() error) error {
	d.bytesAfterForced = min(d.bytesAfterForced, f.RowBytes())
	used, limit := d.dir.Usage()
	// A squeeze walks the whole index and may rewrite much of the file, so the file must have grown since the
	// last one.
	grown := f.RowBytes() + bytes - d.bytesAfterForced
	isWorthIt := grown >= max(d.bytesAfterForced/8, limit/64)
	if isWorthIt && used+bytes+f.MaxUserBytes() > limit-limit/8 {
		if err := d.forceCompaction(ctx, f); err != nil {
			return err
		}
		grown = 0
	}
	err := grow()
	if isFull(err) && (grown >= limit/64 || time.Since(d.forcedAt) > forcedCompactionInterval) {
		err = d.forceCompaction(ctx, f)
		if err == nil {
			err = grow()
		}
	}
	if isFull(err) && ctx.Err() != nil { // a whole squeeze might have helped, so the file is not given up
		return errStopped
	}
	return err
}

// forceCompaction sweeps the file at once. If ctx ends, it stops without an error. The caller holds mu.
func (d *diskStore) forceCompaction(ctx context.Context, f *rowfile.File) (err error) {
	if f.RowBytes() == 0 || ctx.Err() != nil || d.usableFile() != f {
		return nil
	}
	compaction := d.owner.planForcedCompaction(f)
	compaction.Lazy = true
	compaction.Lossy = true // a squeeze also removes rows that are newer than the saved indexes
	for more := true; more && err == nil; {
		if ctx.Err() != nil {
			return nil
		}
		more, err = compaction.Step()
	}
	d.bytesAfterForced = f.RowBytes()
	d.forcedAt = time.Now()
	return err
}
