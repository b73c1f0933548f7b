package state

import (
	"errors"
	"time"

	"github.com/tidewire/tidewire/bridge/internal/state/rowfile"
	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/internal/mono"
)

// This file reads the records of clients' lists from the copy, and tells operators why when that fails.

// slowDiskPeriod is how long a disk counts as slow after a reader has given up waiting for it.
const slowDiskPeriod = time.Minute

const reasonSlowDisk = "lists wait too long for the disk: give TIDEWIRE_DATA_DIR a faster one"

// get is rowfile.File.GetAll. It returns false if the rows must come from Kafka.
func (d *diskStore) get(wants []port.RowsWanted, found func(want int, r *port.Record) bool) bool {
	f := d.usableFile()
	if f == nil {
		return false
	}
	err := f.GetAll(wants, found)
	if err != nil {
		d.readFailed(err)
	}
	return err == nil
}

func (d *diskStore) readFailed(err error) {
	if !errors.Is(err, rowfile.ErrBusy) {
		d.wakeWriter() // the file keeps its error, and check gives it up
		return
	}
	// Many readers give up together, and only one of them warns.
	last := d.slowAt.Load()
	wasSlow := d.isSlow()
	if d.slowAt.CompareAndSwap(last, max(1, mono.Now())) && !wasSlow {
		d.log.Warn().Str("reason", reasonSlowDisk).Msg("lists are read from Kafka, which is slow")
	}
}

func (d *diskStore) isSlow() bool {
	at := d.slowAt.Load()
	return at != 0 && mono.Now()-at < int64(slowDiskPeriod)
}

// describe adds the size of the copy to a status, and the reason if lists do not come from it.
func (d *diskStore) describe(s *port.StateTopic) {
	if out := d.outage.Load(); out != nil {
		s.NoCopy = out.reason
	} else if f := d.file.Load(); f != nil {
		s.DiskBytes = f.Size()
		if d.isSlow() {
			s.NoCopy = reasonSlowDisk
		}
	}
}
