package tidewire

import (
	"errors"
	"fmt"
	"time"
)

func (o *SubOptions) hasSince() bool { return !o.Since.IsZero() || o.SinceAgo != 0 }

func (o *SubOptions) checkSince() error {
	switch {
	case !o.Since.IsZero() && o.SinceAgo != 0:
		return errors.New("tidewire: Since and SinceAgo are both set: keep one")
	case o.SinceAgo < 0 || o.SinceAgo > 0 && o.SinceAgo < time.Millisecond:
		return fmt.Errorf("tidewire: SinceAgo is %s: use a positive duration with its unit, such as time.Hour", o.SinceAgo)
	case o.State && o.hasSince():
		return errors.New("tidewire: State starts with the newest record of each key, however old it is: leave out either State, or Since and SinceAgo")
	}
	return nil
}

// since returns the field of a sub, or nil. A duration is left to the node, because this machine's clock may be wrong.
func (o *SubOptions) since() any {
	switch {
	case o.SinceAgo > 0:
		return fmt.Sprintf("%ds", int64((o.SinceAgo-1)/time.Second)+1)
	case !o.Since.IsZero():
		return max(o.Since.UnixMilli(), 0)
	}
	return nil
}

// sinceGap returns the reason of a gap if the answer to a sub with since starts later than that, or "".
func (a *answer) sinceGap() string {
	switch {
	case a.SinceLimited != "":
		return "since_" + a.SinceLimited
	case a.Since == nil:
		return "since_unsupported"
	}
	return ""
}

const sinceUnsupported = "The node runs an older release, which ignores since: upgrade it."
