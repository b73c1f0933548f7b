package diskcopy

import (
	"context"
	"errors"
	"time"

	"github.com/tidewire/tidewire/bridge/internal/state/rowfile"
)

// Usual sweeps come too late for a log that is much longer than its state, and none come while it is read
// from Kafka. So a file is also swept, without pauses, when the disk is nearly full: before another topic
// must give up its file for that, before this one does, and before a user's rows are left out.

// squeezeAgain is when a sweep may help a file again that has not grown: keys are deleted, and expire.
const squeezeAgain = time.Minute

// withRoom calls grow, which adds about so many bytes to the file, or returns a *rowfile.FullError and can be
// called again. The caller holds mu.
func (c *Copy) withRoom(ctx context.Context, f *rowfile.File, bytes int64, grow func() error) error {
	c.squeezed = min(c.squeezed, f.RowBytes())
	used, most := c.dir.Usage()
	grown := f.RowBytes() + bytes - c.squeezed
	if grown >= max(c.squeezed/8, most/64) && used+bytes+f.LargestShare() > most-most/8 {
		if err := c.squeeze(ctx, f); err != nil {
			return err
		}
		grown = 0
	}
	err := grow()
	if isFull(err) && (grown >= most/64 || time.Since(c.squeezedAt) > squeezeAgain) {
		if err = c.squeeze(ctx, f); err == nil {
			err = grow()
		}
	}
	if isFull(err) && ctx.Err() != nil {
		return errStopped
	}
	return err
}

// errStopped means that nothing was written, and that the file is as good as before.
var errStopped = errors.New("stopped before it had made room")

func isFull(err error) bool { return errors.As(err, new(*rowfile.FullError)) }

func (c *Copy) squeeze(ctx context.Context, f *rowfile.File) (err error) {
	if f.RowBytes() == 0 || ctx.Err() != nil || c.Rows() != f {
		return nil
	}
	w := c.owner.Plan(f)
	w.Lazy, w.Lossy = true, true
	for more := true; more && err == nil; more, err = w.Step() {
		if ctx.Err() != nil {
			return nil
		}
	}
	c.squeezed, c.squeezedAt = f.RowBytes(), time.Now()
	return err
}
