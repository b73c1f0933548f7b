package diskcopy

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rs/zerolog"

	"github.com/tidewire/tidewire/bridge/internal/state/rowfile"
	"github.com/tidewire/tidewire/bridge/port"
)

// The tests of whole nodes in package replica cover the rest.

// lastRow is an owner whose records all have one key.
type lastRow struct{}

func (lastRow) Refresh(*Note) {}

func (lastRow) Plan(f *rowfile.File) *rowfile.Sweep {
	next := f.Head().Parts[0].Next
	return &rowfile.Sweep{File: f, To: []port.Offset{next}, Keep: [][]port.Offset{{next - 1}}}
}

func (c *Copy) grow(ctx context.Context, bytes int) {
	for range bytes >> 16 {
		at := c.Rows().Head().Parts[0].Next
		c.Append(ctx, []rowfile.Run{{From: at, To: rowfile.Place{Next: at + 1}, Records: []port.Record{{Offset: at, Key: []byte("k"), Value: make([]byte, 1<<16)}}}}, false)
	}
}

func open(t *testing.T, most int64, log zerolog.Logger) *Copy {
	c := New(rowfile.NewDir(t.TempDir(), most), "orders", log, lastRow{})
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
			if c.Check(t.Context()); c.missing() == "" {
				t.Error("it is back at once")
			}
			time.Sleep(Retry)
			if c.Check(t.Context()); (c.missing() == "") != back {
				t.Errorf("with %d bytes the status says %q", needed, c.missing())
			}
		})
	}
}

// A file of replaced rows is swept, not given up, whatever needs the room.
func TestFileIsSweptBeforeItIsGivenUp(t *testing.T) {
	const most = 8 << 20
	index := map[string]rowfile.Chunks{"orders": func(emit func([]byte) error) error { return emit(make([]byte, most/4)) }}
	stopped, stop := context.WithCancel(t.Context())
	stop()
	for name, need := range map[string]func(c *Copy){
		"more rows":   func(c *Copy) { c.grow(t.Context(), most) },
		"its indexes": func(c *Copy) { c.Save(t.Context(), index, Note{}, func() bool { return true }) },
		"its indexes, while the node stops": func(c *Copy) {
			c.Save(stopped, index, Note{Strays: true}, func() bool { return true })
			if _, n, _ := c.Read(); n.Strays {
				t.Error("the note is that of indexes which were not saved")
			}
		},
		"another topic, after its rows have died without new ones": func(c *Copy) {
			c.squeezed, c.squeezedAt = c.Rows().RowBytes(), time.Now().Add(-2*squeezeAgain)
			other := New(c.dir, "other", zerolog.Nop(), lastRow{})
			other.Open()
			defer other.Close()
			if err := other.Rows().Save(index, nil); err != nil {
				t.Fatal(err)
			}
			c.Check(t.Context())
		},
	} {
		c := open(t, most, zerolog.Nop())
		c.grow(t.Context(), most*8/10)
		if need(c); c.missing() != "" || c.Rows().RowBytes() == 0 {
			t.Errorf("%s: %q", name, c.missing())
		}
	}
}
