package state

import (
	"context"
	"errors"
	"time"

	"github.com/tidewire/tidewire/bridge/internal/state/rowfile"
	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/internal/mono"
)

// This file reads records from the disk store for clients, and tells operators why when that is not possible.

// slowDiskPeriod is how long the disk is reported as slow after a reader has given up waiting for it.
const slowDiskPeriod = time.Minute

const reasonSlowDisk = "lists wait too long for the disk: give TIDEWIRE_DATA_DIR a faster one"

// get looks up records like rowfile.File.GetAll. It returns false if the store cannot be read, and the caller must then
// fetch them from Kafka.
func (d *diskStore) get(ctx context.Context, wants []port.RowsWanted, found func(want int, r *port.Record) bool) bool {
	f := d.usableFile()
	if f == nil {
		return false
	}
	err := f.GetAll(ctx, wants, found)
	if err != nil {
		d.readFailed(err)
	}
	return err == nil
}

func (d *diskStore) readFailed(err error) {
	if !errors.Is(err, rowfile.ErrBusy) {
		d.wakeWriter() // The file remembers its error, so the writer's next check discards it.
		return
	}
	// Many readers give up at the same time, and only one of them logs the warning.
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

// describe adds the store's size to a topic's status, and the reason if readers cannot use the store.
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
