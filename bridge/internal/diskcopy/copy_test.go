package diskcopy

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rs/zerolog"

	"github.com/tidewire/tidewire/bridge/internal/rowfile"
	"github.com/tidewire/tidewire/bridge/port"
)

// The tests of whole nodes in package replica cover the rest.

func open(t *testing.T, most int64, log zerolog.Logger) *Copy {
	c := New(rowfile.NewDir(t.TempDir(), most), "orders", log, func(*Note) {})
	c.Open()
	t.Cleanup(c.Close)
	return c
}

func (c *Copy) missing() string {
	var s port.StateTopic
	c.Describe(&s)
	return s.NoCopy
}

// A slow disk costs no file, but the log, the status and so the alarm show it for as long as it lasts.
func TestSlowDiskIsReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log strings.Builder
		c := open(t, 0, zerolog.New(&log))
		for range 5 {
			c.unread(rowfile.ErrBusy)
			if time.Sleep(slowFor / 2); c.missing() != tooSlow || c.Rows() == nil {
				t.Fatalf("the status says %q", c.missing())
			}
		}
		if time.Sleep(slowFor); c.missing() != "" || strings.Count(log.String(), tooSlow) != 1 {
			t.Errorf("afterwards the status says %q, and the log %s", c.missing(), &log)
		}
	})
}

// A copy that has had to go comes back once there is a little more room than it has needed.
func TestCopyComesBackWhenItFits(t *testing.T) {
	for needed, back := range map[int64]bool{3 << 20: true, 4 << 20: false} {
		synctest.Test(t, func(t *testing.T) {
			c := open(t, 4<<20, zerolog.Nop())
			c.fail(&rowfile.FullError{Bytes: needed})
			if c.Check(); c.missing() == "" {
				t.Error("it is back at once")
			}
			time.Sleep(Retry)
			if c.Check(); (c.missing() == "") != back {
				t.Errorf("with %d bytes the status says %q", needed, c.missing())
			}
		})
	}
}
