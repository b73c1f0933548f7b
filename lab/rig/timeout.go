package rig

import (
	"context"
	"fmt"
	"time"
)

// StuckTimeout is how long a cluster may take for anything that it must do, such as to start, to elect
// a leader or to deliver a record. These take seconds even on a busy machine, so what takes longer
// is stuck.
const StuckTimeout = 2 * time.Minute

var errStuck = fmt.Errorf("stuck for %v", StuckTimeout)

// WithStuckTimeout returns a context that ends after StuckTimeout, with a cause that says so.
func WithStuckTimeout(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeoutCause(ctx, StuckTimeout, errStuck)
}
