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

func (o *SubOptions) checkLast() error {
	switch {
	case o.Last < 0 || o.Last > maxLast:
		return fmt.Errorf("tidewire: Last is %d: use 1 to %d, and Earlier for more", o.Last, maxLast)
	case o.Last > 0 && o.State:
		return errors.New("tidewire: State starts with the newest record of each key: leave out either State or Last")
	}
	return nil
}

// startGap returns the reason of a gap if the answer to a sub without a vector starts later than the options ask, or
// "".
func (o *SubOptions) startGap(a *answer) string {
	switch {
	case a.SinceLimited != "":
		return "since_" + a.SinceLimited
	case o.hasSince() && a.Since == nil:
		return "since_unsupported" // A node ignores a time that it cannot read, and says why in a warning.
	case a.LastLimited == "" || a.LastLimited == "start" || a.LastLimited == "limit":
		return "" // These reasons name the start of what the cluster serves, so nothing is lost.
	}
	return "last_" + a.LastLimited
}
