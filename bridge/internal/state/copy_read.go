package state

import (
	"errors"
	"time"

	"github.com/tidewire/tidewire/bridge/internal/state/rowfile"
	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/internal/mono"
)

// This file reads the records of clients' lists from the copy, and tells operators why when that fails.

// slowFor is how long a disk counts as slow after a reader has given up waiting for it.
const slowFor = time.Minute

const tooSlow = "lists wait too long for the disk: give TIDEWIRE_DATA_DIR a faster one"

// get is rowfile.File.GetAll. It returns false if the rows must come from Kafka.
func (c *diskCopy) get(wants []port.RowsWanted, found func(want int, r *port.Record) bool) bool {
	f := c.rows()
	if f == nil {
		return false
	}
	err := f.GetAll(wants, found)
	if err != nil {
		c.readFailed(err)
	}
	return err == nil
}

func (c *diskCopy) readFailed(err error) {
	if !errors.Is(err, rowfile.ErrBusy) {
		c.wakeWriter() // the file keeps its error, and check gives it up
		return
	}
	// Many readers give up together, and only one of them warns.
	last := c.slowAt.Load()
	wasSlow := c.isSlow()
	if c.slowAt.CompareAndSwap(last, max(1, mono.Now())) && !wasSlow {
		c.log.Warn().Str("reason", tooSlow).Msg("lists are read from Kafka, which is slow")
	}
}

func (c *diskCopy) isSlow() bool {
	at := c.slowAt.Load()
	return at != 0 && mono.Now()-at < int64(slowFor)
}

// describe adds the size of the copy to a status, and the reason if lists do not come from it.
func (c *diskCopy) describe(s *port.StateTopic) {
	if out := c.outage.Load(); out != nil {
		s.NoCopy = out.why
	} else if f := c.file.Load(); f != nil {
		s.DiskBytes = f.Size()
		if c.isSlow() {
			s.NoCopy = tooSlow
		}
	}
}
