// Package repeats finds out whether an earlier attempt has written a publish, however long ago.
//
// A ledger remembers only the last message ids of its partition, but Kafka has them all, in the
// headers of the records. So a client says when it tried before, and the node that gets the repeat
// reads what Kafka got around that time. Nothing is stored for this, and the coordinator, which may
// run an older build, gets an ordinary publish.
//
// There are three answers: the record, proof that there is none, or port.ErrUncertain. The proof
// assumes that the clocks of nodes and brokers differ by less than maxSkew. If Kafka has removed the
// record, it also assumes that no producer gave later records timestamps from before it.
package repeats

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/tidewire/tidewire/bridge/internal/ledger"
	"github.com/tidewire/tidewire/bridge/internal/replica"
	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/internal/fairsem"
)

const (
	// searchTime is how long a request searches. The client's next one continues there.
	searchTime = 3 * time.Second
	// confirmTime is how long the check after a write may take.
	confirmTime = 2 * time.Second
	// maxPaused is how many searches wait for their next request. One more replaces one of them,
	// which then starts again.
	maxPaused = 4096
	// maxScans is how many searches read ranges of Kafka at a time. It leaves room for the replays
	// of subscribers.
	maxScans = 4
)

// A Finder searches for the earlier attempts of publishes. Any goroutine may use it.
type Finder struct {
	cfg     *replica.Config
	replica *replica.Replica
	scans   *fairsem.Turns[string]
	budgets budgets

	mu     sync.Mutex
	paused map[searchKey]*search
}

type searchKey struct {
	tp    port.TopicPartition
	mid   ledger.MidKey
	tried port.Attempts
}

// New returns the Finder of a node.
func New(cfg *replica.Config, r *replica.Replica) *Finder {
	return &Finder{cfg: cfg, replica: r, scans: fairsem.New[string](maxScans), paused: make(map[searchKey]*search)}
}

// Once returns the record that one of req.Tried has written. If there surely is none, it calls write,
// which must publish req to tp. Its own errors are port.ErrUncertain, *port.SearchingError and
// *port.UnavailableError.
func (f *Finder) Once(ctx context.Context, tp port.TopicPartition, req port.PublishRequest, write func() (port.PublishResult, error)) (port.PublishResult, error) {
	key := searchKey{tp, ledger.KeyOfMid(req.User, req.Mid), *req.Tried}
	s := f.resume(key, req.Key)
	slice, cancel := context.WithTimeout(ctx, searchTime)
	defer cancel()
	spent := s.spent
	res, err := s.run(slice)
	switch {
	case err == nil && res.Duplicate:
		f.cfg.Metrics.Published("duplicate")
		return res, nil
	case errors.Is(err, port.ErrUncertain):
		return res, err
	case errors.As(err, new(*port.SearchingError)):
		f.pause(s)
		return res, err
	case err != nil && slice.Err() != nil && (s.spent > spent || s.queued):
		f.pause(s)
		return res, &port.SearchingError{RetryAfter: 100 * time.Millisecond}
	case err != nil:
		return res, replica.Unavailable(fmt.Errorf("search %v for an earlier attempt: %w", tp, err))
	}
	if res, err = write(); err != nil || res.Duplicate || res.Partition != tp.Partition {
		return res, err
	}
	ctx, cancel = context.WithTimeout(ctx, confirmTime)
	defer cancel()
	if err := s.confirm(ctx, res.Offset); err != nil {
		return port.PublishResult{}, uncertain("it is written now, and perhaps twice: " + err.Error())
	}
	return res, nil
}

// resume returns the paused search for a publish, or a new one. It belongs to the caller.
func (f *Finder) resume(key searchKey, recordKey []byte) *search {
	f.mu.Lock()
	s := f.paused[key]
	delete(f.paused, key)
	f.mu.Unlock()
	if s == nil {
		s = &search{Finder: f, searchKey: key}
	}
	s.recordKey, s.queued = recordKey, false
	return s
}

func (f *Finder) pause(s *search) {
	s.recordKey = nil // it may be large
	f.mu.Lock()
	defer f.mu.Unlock()
	for key := range f.paused {
		if len(f.paused) < maxPaused {
			break
		}
		delete(f.paused, key)
	}
	f.paused[s.searchKey] = s
}

func uncertain(why string) error { return fmt.Errorf("%w: %s", port.ErrUncertain, why) }
