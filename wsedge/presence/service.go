package presence

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/mono"
	"github.com/tidewire/tidewire/wsedge/limits"
)

const (
	// beatEvery is the time between two beats, and between two comparisons. With silentBeats, the
	// deletion of a dead run's keys begins at most 35 s after its last beat.
	beatEvery = 5 * time.Second
	// laneWriters is how many writes of a lane are on their way to Kafka at once.
	laneWriters = 64
	// retryPause is how long a writer rests after a failure.
	retryPause = 500 * time.Millisecond
	// pageKeys is how many keys a comparison takes from the state at a time.
	pageKeys = 1024
	// flushTime limits how long Close waits for deletions. Other nodes delete what is left.
	flushTime = 3 * time.Second
)

// ErrBusy means that too many writes wait for Kafka, so no new key is taken now.
var ErrBusy = errors.New("too many held keys wait for Kafka")

// Backend is what a Service needs from its node. Package bridge implements it.
type Backend interface {
	Topic(name string) (t bridge.TopicView, ok bool)
	// PublishPresence is Publish for the topic of presence, which takes no other publishes.
	PublishPresence(ctx context.Context, req bridge.PublishRequest) (bridge.PublishResult, error)
	// PartitionOfKey returns the partition to which a key is published. It must take no lock.
	PartitionOfKey(key []byte, partitions int32) int32
	StateKeys(ctx context.Context, q bridge.KeyQuery) (*bridge.KeyList, error)
}

// A Holder is a connection that holds keys.
type Holder interface {
	// HoldRefused says that a key's value will not be written, with the error of its publish. The
	// holder must release the key. No lock is held during the call.
	HoldRefused(key string, err error)
}

// A Service keeps the keys of a node's connections in Kafka, and deletes those of dead nodes. Any
// goroutine may call its methods, also with a session's lock held.
//
// Goroutines: one writes beats, one compares, and a lane has writers while it has writes. Close waits
// for all of them.
type Service struct {
	// Set once.
	topic   string
	backend Backend
	log     zerolog.Logger
	crew    *limits.Crew
	flushed chan struct{} // one slot: no write of this run's keys is pending
	failed  limits.Tally  // writes

	partitions atomic.Int32 // of the topic, as View has last seen them

	// mu is taken under the locks of sessions and of the topic's partitions, so no other lock may be
	// taken under it.
	mu      sync.Mutex
	roster  *roster
	book    *book
	writers [lanes]int
	expired int64
}

// New returns the service for a topic. Close must follow.
func New(topic string, backend Backend, log zerolog.Logger) *Service {
	s := &Service{
		topic:   topic,
		backend: backend,
		log:     log,
		crew:    limits.NewCrew(),
		flushed: make(chan struct{}, 1),
		roster:  newRoster(newRun()),
	}
	s.book = newBook(s.roster, s.laneOf)
	return s
}

func (s *Service) laneOf(key string) int {
	return int(s.backend.PartitionOfKey([]byte(key), max(s.partitions.Load(), 1))) % lanes
}

// Start starts the beats and the comparisons.
func (s *Service) Start() {
	s.log.Info().Str("topic", s.topic).Str("run", string(s.roster.self)).Msg("keeping the keys that connections hold")
	s.crew.Go(func() { s.repeat(s.beat) })
	s.crew.Go(func() { s.repeat(s.compare) })
}

// Close waits a short time for the writes that are pending, or until ctx ends, and then stops.
func (s *Service) Close(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, flushTime)
	defer cancel()
	for s.Stats().Pending > 0 && ctx.Err() == nil {
		select {
		case <-s.flushed:
		case <-ctx.Done():
		}
	}
	s.crew.Close()
	s.crew.Wait()
	if left := s.Stats().Pending; left > 0 {
		s.log.Info().Int64("keys", left).Msg("could not delete all held keys: other nodes will")
	}
}

// Topic returns the name of the topic.
func (s *Service) Topic() string { return s.topic }

// View describes the topic, or returns false if the node has not found it in Kafka.
func (s *Service) View() (bridge.TopicView, bool) {
	view, ok := s.backend.Topic(s.topic)
	if ok {
		s.partitions.Store(view.Partitions)
	}
	return view, ok
}

// Key returns the key in Kafka that a connection gets for the key of a subject.
func (s *Service) Key(subjectKey []byte, connection string) string {
	return s.roster.self.key(subjectKey, connection)
}

// Hold gives a result of Key a value, which is not nil and must not change afterwards. It does not wait
// for Kafka. The only error is ErrBusy.
func (s *Service) Hold(key string, value []byte, user string, holder Holder) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.book.hold(key, value, user, holder) {
		return ErrBusy
	}
	s.startWriters()
	return nil
}

// Release deletes a key. It does not wait for Kafka.
func (s *Service) Release(key string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.book.release(key)
	s.startWriters()
}

// Arriving must get the records that the node reads, in the order of each partition. It does not block.
func (s *Service) Arriving(tp bridge.TopicPartition, records []bridge.Record) {
	if tp.Topic != s.topic {
		return
	}
	for i := range records {
		if b, ok := beatOf(&records[i]); ok {
			s.mu.Lock()
			s.roster.hear(b)
			s.mu.Unlock()
		}
	}
}

// Stats are a service's numbers at one moment.
type Stats struct {
	Held     int64 // keys that connections hold
	Pending  int64 // keys of this node whose newest value or deletion is not in Kafka yet
	Repaired int64 // keys of this node that were written again, because the state differed
	Expired  int64 // keys of silent runs that this node has deleted
}

// Stats returns the current numbers.
func (s *Service) Stats() Stats {
	s.mu.Lock()
	defer s.mu.Unlock()
	return Stats{Held: int64(s.book.held), Pending: int64(s.book.pending), Repaired: s.book.repairs, Expired: s.expired}
}

// repeat calls step until the service is closed. A pause of the process causes no burst of calls, which
// would make a short silence of others look long.
func (s *Service) repeat(step func(context.Context)) {
	for rest := beatEvery; mono.Sleep(s.crew.Context, rest) == nil; {
		began := time.Now()
		step(s.crew.Context)
		rest = max(beatEvery-time.Since(began), retryPause)
	}
}

// beat writes a beat, if one is needed. One that fails is not repeated, as the next one does as well.
func (s *Service) beat(ctx context.Context) {
	s.mu.Lock()
	if !s.book.needsBeats() {
		s.mu.Unlock()
		return
	}
	b := s.roster.nextBeat()
	s.mu.Unlock()
	_, err := s.backend.PublishPresence(ctx, bridge.PublishRequest{Topic: s.topic, Key: []byte(BeatKey), Headers: b.headers()})
	s.warn(err)
}

// compare walks through the state, and starts the writes that follow from it.
func (s *Service) compare(ctx context.Context) {
	s.mu.Lock()
	c := s.book.beginComparison()
	s.mu.Unlock()
	view, ok := s.View()
	if !ok {
		return
	}
	query := bridge.KeyQuery{Topic: s.topic, Prefix: true, Most: pageKeys}
	for partition := range view.Partitions {
		query.Partitions = append(query.Partitions, partition)
	}
	var heads []bridge.Position
	for more := true; more; {
		page, err := s.page(ctx, query)
		if err != nil {
			s.log.Debug().Err(err).Msg("could not compare the held keys with the state")
			return
		}
		if heads == nil {
			for _, part := range page.Parts {
				heads = append(heads, part.Head)
			}
		}
		s.mu.Lock()
		for _, k := range page.Keys {
			c.meet(k.Key, query.Partitions[k.Part], k.Offset)
		}
		s.mu.Unlock()
		query.After = page.End
		more = page.End != nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	c.end(heads)
	s.startWriters()
}

func (s *Service) page(ctx context.Context, query bridge.KeyQuery) (*bridge.KeyList, error) {
	ctx, cancel := context.WithTimeout(ctx, beatEvery)
	defer cancel()
	return s.backend.StateKeys(ctx, query)
}

// startWriters gives the writes that wait to new writers, as far as their lanes have room. mu is held.
func (s *Service) startWriters() {
	for lane := range lanes {
		for s.writers[lane] < laneWriters && s.crew.Context.Err() == nil {
			w, ok := s.book.next(lane)
			if !ok || !s.crew.TryGo(func() { s.runWriter(lane, w) }) {
				break
			}
			s.writers[lane]++
		}
	}
	if s.book.pending == 0 {
		select {
		case s.flushed <- struct{}{}:
		default:
		}
	}
}

// runWriter carries out a write, and then those that wait in its lane.
func (s *Service) runWriter(lane int, w write) {
	for more := true; more; {
		s.write(s.crew.Context, w)
		s.mu.Lock()
		more = s.crew.Context.Err() == nil
		if more {
			w, more = s.book.next(lane)
		}
		if !more {
			s.writers[lane]--
		}
		s.startWriters() // if the topic has grown, the key may now wait in another lane
		s.mu.Unlock()
	}
}

// write writes a record, and tells the book the outcome. It waits until the cluster has read the record
// back: only then has it a position, by which a comparison knows whether to expect it.
func (s *Service) write(ctx context.Context, w write) {
	at, err := s.backend.PublishPresence(ctx, bridge.PublishRequest{
		Topic: s.topic, Key: []byte(w.key), Value: w.value, User: w.user, Ack: bridge.AckReplicated,
	})
	s.warn(err)
	if err != nil && !isFinal(err) {
		_ = mono.Sleep(ctx, retryPause)
	}
	var holder Holder
	s.mu.Lock()
	switch {
	case err == nil:
		s.book.wrote(w, at)
		if w.entry == nil {
			s.expired++
		}
	case isFinal(err):
		holder = s.book.refused(w)
	default:
		s.book.failed(w)
	}
	s.mu.Unlock()
	if holder != nil {
		holder.HoldRefused(w.key, err)
	}
}

// isFinal reports whether a publish would fail in the same way if it were repeated.
func isFinal(err error) bool {
	return isFaultOfValue(err) || errors.As(err, new(*bridge.RejectedError)) || errors.As(err, new(*bridge.SchemaError))
}

// isFaultOfValue reports whether a publish has failed for what its client has sent.
func isFaultOfValue(err error) bool {
	return errors.Is(err, bridge.ErrOverShare) || errors.Is(err, bridge.ErrTooLarge) || errors.As(err, new(*bridge.UnfitError))
}

func (s *Service) warn(err error) {
	if err != nil && !isFaultOfValue(err) && s.crew.Context.Err() == nil {
		s.failed.Warn(&s.log).Err(err).Str("topic", s.topic).Msg("could not write to the topic of presence; logged at most once a minute")
	}
}
