package disk

import (
	"errors"
	"fmt"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/tidewire/tidewire/replication/internal/journal"
)

// The logs of all groups share their syncs through a journal. While it is in use, the logs alone may
// lack entries after a power failure. So meta.json has journalFormat for that time:
//
//	begin   create the journal, write journalFormat
//	end     sync the logs (after a crash: replay the journal first), write dirFormat, remove the journal
//
// A kill between any two steps leaves a whole journal, or dirFormat, with which a journal is ignored.

// journalBytes is the size of the journal. The logs are synced whenever half of it is used.
const journalBytes = 4 << 20

// closeWrites is for how many slow writes a stop waits: it syncs each log, and then meta.json.
const closeWrites = 5

// Logs opens the stores of groups whose logs share their syncs.
type Logs struct {
	dir     *Dir
	cfg     journal.Config
	journal *journal.Journal
	space   *spaceWaiter
}

// Logs begins to use the folder's journal. keep is as for Open. The caller must call Logs.Close in
// place of Dir.Close, unless there is an error.
func (d *Dir) Logs(keep time.Duration) (*Logs, error) {
	return d.logs(journal.Config{Dir: d.path, Keep: keep, Size: journalBytes, Open: journal.Open})
}

func (d *Dir) logs(cfg journal.Config) (*Logs, error) {
	space := new(spaceWaiter)
	cfg.Open = space.opener(cfg.Open)
	j, err := journal.Create(cfg)
	if err == nil {
		if err = d.setFormat(journalFormat, cfg.Open); err != nil {
			err = errors.Join(err, j.Close())
		}
	}
	if err != nil {
		return nil, fmt.Errorf("create the journal in %s: %w: make room, or give the node access", d.path, err)
	}
	return &Logs{dir: d, cfg: cfg, journal: j, space: space}, nil
}

// Open is like the function Open, for a folder that Dir.Group has returned.
func (l *Logs) Open(dir string, log hclog.Logger) (Stores, error) {
	return open(dir, l.journal.Files(), l.space, l.cfg.Keep, log)
}

// Close syncs the logs, removes the journal and closes the Dir. After an error the journal stays for
// the next start. timeout is that of one write. If the disk needs closeWrites times as long, the error
// is ErrWriteTimeout, and the folder stays locked until the disk continues.
func (l *Logs) Close(timeout time.Duration) error {
	timeout *= closeWrites
	done := make(chan error, 1)
	go func() {
		err := l.journal.Close()
		if err == nil {
			err = l.dir.endJournal(l.cfg.Open)
		}
		l.dir.Close()
		done <- err
	}()
	// In steps, as in logWriter: a pause of this process says nothing about the disk.
	for range writeSteps {
		select {
		case err := <-done:
			return err
		case <-time.After(timeout / writeSteps):
		}
	}
	return fmt.Errorf("%w: over %v", ErrWriteTimeout, timeout)
}

// replay completes the logs, if the last process did not end its journal.
func (d *Dir) replay(open journal.Opener) error {
	if !d.meta.hasJournal() {
		return nil
	}
	err := journal.Replay(d.path, open)
	if err != nil && !noFault(err) {
		return fmt.Errorf("%w: journal in %s: %w; %s", ErrCorrupt, d.path, err, Remedy(d.path))
	}
	if err == nil {
		err = d.endJournal(open)
	}
	if err != nil {
		return fmt.Errorf("replay the journal in %s: %w: make room, or give the node access", d.path, err)
	}
	return nil
}

func (d *Dir) endJournal(open journal.Opener) error {
	if err := d.setFormat(dirFormat, open); err != nil {
		return err
	}
	return journal.Remove(d.path)
}

func (d *Dir) setFormat(format int, open journal.Opener) error {
	d.meta.Format = format
	return d.writeMeta(open)
}
