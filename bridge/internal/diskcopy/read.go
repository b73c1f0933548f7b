package diskcopy

import (
	"errors"
	"time"

	"github.com/tidewire/tidewire/bridge/internal/state/rowfile"
	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/internal/mono"
)

// This file gives rows to lists, and says why if it cannot.

// slowFor is how long a disk counts as slow after a reader has given up.
const slowFor = time.Minute

func (c *Copy) isSlow() bool {
	at := c.slow.Load()
	return at != 0 && mono.Now()-at < int64(slowFor)
}

const tooSlow = "lists wait too long for the disk: give TIDEWIRE_DATA_DIR a faster one"

// Get is rowfile.File.GetAll. It returns false if the rows must come from Kafka.
func (c *Copy) Get(wants []port.RowsWanted, found func(want int, r *port.Record) bool) bool {
	f := c.Rows()
	if f == nil {
		return false
	}
	err := f.GetAll(wants, found)
	if err != nil {
		c.unread(err)
	}
	return err == nil
}

func (c *Copy) unread(err error) {
	if !errors.Is(err, rowfile.ErrBusy) {
		c.WakeUp() // Check finds the error
	} else if at, was := c.slow.Load(), c.isSlow(); c.slow.CompareAndSwap(at, max(1, mono.Now())) && !was {
		c.log.Warn().Str("reason", tooSlow).Msg("lists are read from Kafka, which is slow")
	}
}

// Describe adds the size of the copy to a status, and why lists do not come from it.
func (c *Copy) Describe(s *port.StateTopic) {
	if off := c.off.Load(); off != nil {
		s.NoCopy = off.why
	} else if f := c.file.Load(); f != nil {
		if s.DiskBytes = f.Size(); c.isSlow() {
			s.NoCopy = tooSlow
		}
	}
}
