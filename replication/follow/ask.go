package follow

import (
	"context"
	"errors"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/mono"
)

var errNoVoter = errors.New("this node follows no voter now")

// Ask makes a call, which may be repeated, to the followed voter. If that voter is given up meanwhile, followed
// ends, the call must return, and the next voter gets it: one that hangs would keep the caller for its whole time.
func (f *Follower) Ask(ctx context.Context, call func(followed context.Context, voter bridge.NodeID) error) error {
	for s := f.source.Load(); s != nil; s = f.source.Load() {
		// The state of a followed voter is old if this process stood still. That says nothing about the voter.
		if s.followed.Err() == nil {
			if err := call(s.followed, s.id); err == nil || s.followed.Err() == nil {
				return err
			}
		}
		if f.fresh() == nil {
			break
		}
		if err := mono.Sleep(ctx, retry); err != nil {
			return err
		}
	}
	return errNoVoter
}
