package replica

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"sync"
	"time"

	"github.com/rs/zerolog"

	"github.com/tidewire/tidewire/bridge/internal/ledger"
	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/internal/atomicfile"
	"github.com/tidewire/tidewire/internal/mono"
)

// saveTimeIndexesEvery is how often the time indexes are written if they have changed.
const saveTimeIndexesEvery = 10 * time.Second

// timeIndexes has the ledger.TimeIndex of each partition, and keeps them in a file, because a failover usually
// follows a restart. Without the file a failover is still correct, but readers get more records twice.
type timeIndexes struct {
	file string // file is empty if the indexes are not saved.
	log  zerolog.Logger

	mu         sync.Mutex // mu is taken under a partition's lock.
	indexes    map[port.TopicPartition]*ledger.TimeIndex
	hasChanged bool
}

func loadTimeIndexes(file string, log zerolog.Logger) *timeIndexes {
	t := &timeIndexes{file: file, log: log, indexes: make(map[port.TopicPartition]*ledger.TimeIndex)}
	if file == "" {
		return t
	}
	var indexes map[port.TopicPartition]*ledger.TimeIndex
	content, err := os.ReadFile(file)
	if err == nil {
		indexes, err = ledger.DecodeTimeIndexes(content)
	}
	switch {
	case err == nil:
		t.indexes = indexes
	case !errors.Is(err, fs.ErrNotExist):
		log.Warn().Err(err).Str("file", file).Msg("cannot read the time index, and starts a new one: after a failover to a mirror, clients may get more records twice")
	}
	return t
}

// add counts records that a ledger has just read.
func (t *timeIndexes) add(tp port.TopicPartition, l *ledger.Ledger, records []port.Record, now time.Time) {
	if len(records) == 0 {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	x := t.indexes[tp]
	if x == nil {
		x = new(ledger.TimeIndex)
		t.indexes[tp] = x
	}
	x.Add(l, records, now)
	t.hasChanged = true
}

// Samples returns the records of a partition whose timestamps this node knows. The caller holds the lock of the
// partition whose ledger is l.
func (b *Replica) Samples(tp port.TopicPartition, l *ledger.Ledger) []ledger.Sample {
	t := b.timeIndexes
	t.mu.Lock()
	defer t.mu.Unlock()
	if x := t.indexes[tp]; x != nil {
		return x.Samples(l)
	}
	return nil
}

// run saves the indexes regularly, and once more when ctx ends.
func (t *timeIndexes) run(ctx context.Context) {
	isFailing := false
	for hasEnded := t.file == ""; !hasEnded; {
		hasEnded = mono.Sleep(ctx, saveTimeIndexesEvery) != nil
		err := t.save()
		if err != nil && !isFailing {
			t.log.Warn().Err(err).Msg("cannot save the time index, will try again")
		}
		isFailing = err != nil
	}
}

func (t *timeIndexes) save() error {
	t.mu.Lock()
	if !t.hasChanged {
		t.mu.Unlock()
		return nil
	}
	t.hasChanged = false
	// The indexes are encoded without the lock, because records would wait for it.
	copies := make(map[port.TopicPartition]*ledger.TimeIndex, len(t.indexes))
	for tp, x := range t.indexes {
		copies[tp] = x.Clone()
	}
	t.mu.Unlock()

	err := atomicfile.Write(t.file, ledger.EncodeTimeIndexes(copies))
	if err != nil {
		t.mu.Lock()
		t.hasChanged = true
		t.mu.Unlock()
	}
	return err
}
