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
	// heartbeatInterval is the time between two heartbeats, and between two reconciliations. With
	// deadAfterHeartbeats, the deletion of a dead incarnation's keys begins at most 35 s after its last
	// heartbeat.
	heartbeatInterval = 5 * time.Second
	// writersPerQueue limits the writes of one queue that are in flight to Kafka.
	writersPerQueue = 64
	// retryBackoff is how long a writer waits after a failed write.
	retryBackoff = 500 * time.Millisecond
	// pageKeys is how many keys a reconciliation reads from the state at a time.
	pageKeys = 1024
	// flushTimeout limits how long Close waits for pending writes.
	flushTimeout = 3 * time.Second
)

// ErrBusy means that too many writes to Kafka are pending, so new keys are refused for now.
var ErrBusy = errors.New("too many held keys wait for Kafka")

// Backend is what a Service needs from its node. Package bridge implements it.
type Backend interface {
	Topic(name string) (t bridge.TopicView, ok bool)
	// PublishPresence publishes to the presence topic, which rejects ordinary publishes.
	PublishPresence(ctx context.Context, req bridge.PublishRequest) (bridge.PublishResult, error)
	// PartitionOfKey returns the partition to which a key is published. It must take no lock.
	PartitionOfKey(key []byte, partitions int32) int32
	StateKeys(ctx context.Context, q bridge.KeyQuery) (*bridge.KeyList, error)
	StateOfKeys(ctx context.Context, tp bridge.TopicPartition, keys [][]byte) (*bridge.State, error)
}

// A Holder is a connection that holds keys.
type Holder interface {
	// HoldRefused reports that the write of a key's value has failed permanently with err, or that the
	// key was replaced (ErrReplaced). The holder must release the key. The Service holds no lock during the call.
	HoldRefused(key string, err error)
}

// A Service writes the keys that a node's connections hold to Kafka, and deletes the keys of dead nodes. Its
// methods are safe for concurrent use, and may be called with a session's lock held.
//
// One goroutine writes heartbeats, one reconciles, one counts ticks, and each write queue has writer goroutines
// while it has work. Close waits for all of them.
type Service struct {
	// New sets these fields, and they are not reassigned.
	topic      string
	backend    Backend
	log        zerolog.Logger
	goroutines *limits.Crew
	flushed    chan struct{} // signalled when no write of a local key is pending
	failureLog limits.Tally  // throttles the warning about failed writes

	partitions atomic.Int32 // the topic's partition count, as View last saw it

	// mu guards the fields below. Callers may hold the lock of a session or of a partition, so no other lock
	// may be acquired while mu is held.
	mu       sync.Mutex
	detector *failureDetector
	local    *localKeys
	writers  [numQueues]int
	expired  int64
}

// New returns the Service for a presence topic. The caller must call Close.
func New(topic string, backend Backend, log zerolog.Logger) *Service {
	s := &Service{
		topic:      topic,
		backend:    backend,
		log:        log,
		goroutines: limits.NewCrew(),
		flushed:    make(chan struct{}, 1),
		detector:   newFailureDetector(newIncarnation()),
	}
	s.local = newLocalKeys(s.detector, s.queueOf)
	return s
}

func (s *Service) queueOf(key string) int {
	return int(s.backend.PartitionOfKey([]byte(key), max(s.partitions.Load(), 1))) % numQueues
}

// Start starts the goroutines that write heartbeats, reconcile and count ticks.
func (s *Service) Start() {
	s.log.Info().Str("topic", s.topic).Str("run", string(s.detector.self)).Msg("keeping the keys that connections hold")
	s.goroutines.Go(func() { s.runPeriodically(heartbeatInterval, s.sendHeartbeat) })
	s.goroutines.Go(func() { s.runPeriodically(heartbeatInterval, s.reconcile) })
	s.goroutines.Go(func() { s.runPeriodically(tickInterval, s.tick) })
}

// Close waits for pending writes, for at most flushTimeout or until ctx ends, and then stops all goroutines. It
// deletes no key that is held or in its grace period, because those clients are moving to other nodes.
func (s *Service) Close(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, flushTimeout)
	defer cancel()
	for s.Stats().Pending > 0 && ctx.Err() == nil {
		select {
		case <-s.flushed:
		case <-ctx.Done():
		}
	}
	s.goroutines.Close()
	s.goroutines.Wait()
	if left := s.Stats().Pending; left > 0 {
		s.log.Info().Int64("keys", left).Msg("could not write all changes of held keys: other nodes will delete the keys")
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

// Key returns the Kafka key under which a connection holds a subject's key. It is unique to that connection.
func (s *Service) Key(subjectKey []byte, connection string) string {
	return s.detector.self.key(subjectKey, connection)
}

// Hold sets the value of a key that Key has returned. The value must not be nil, and must not be modified
// afterwards. Hold does not wait for Kafka. Its only error is ErrBusy.
func (s *Service) Hold(key string, value []byte, user string, holder Holder) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.local.hold(key, value, user, holder) {
		return ErrBusy
	}
	s.startWriters()
	return nil
}

// Release deletes a key. It does not wait for Kafka.
func (s *Service) Release(key string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.local.release(key)
	s.startWriters()
}

// Arriving passes the node heartbeats among records to the failure detector, and gives up the local keys
// that they show to be replaced. The node must call it with all records that it consumes, in each partition's
// order. It does not block.
func (s *Service) Arriving(tp bridge.TopicPartition, records []bridge.Record) {
	if tp.Topic != s.topic {
		return
	}
	for i := range records {
		if h, ok := parseHeartbeat(&records[i]); ok {
			s.mu.Lock()
			s.detector.receive(h)
			s.mu.Unlock()
		} else if records[i].Value == nil && headerOf(&records[i], replacedHeader) != "" {
			s.mu.Lock()
			s.local.replaced(string(records[i].Key))
			s.mu.Unlock()
		}
	}
}

// Stats is a snapshot of a Service's gauges and counters.
type Stats struct {
	Held     int64 // keys that connections hold
	Pending  int64 // keys of this node whose newest value or deletion is not in Kafka yet
	Repaired int64 // keys of this node that were written again, because the state differed
	Expired  int64 // orphaned keys that this node has deleted
}

// Stats returns the current numbers.
func (s *Service) Stats() Stats {
	s.mu.Lock()
	defer s.mu.Unlock()
	return Stats{Held: int64(s.local.held - len(s.local.grace)), Pending: int64(s.local.pending), Repaired: s.local.repairs, Expired: s.expired}
}

// runPeriodically calls step at an interval until the Service is closed. It does not catch up after a
// pause of the process, because a burst of heartbeats would make live peers look dead.
func (s *Service) runPeriodically(interval time.Duration, step func(context.Context)) {
	for rest := interval; mono.Sleep(s.goroutines.Context, rest) == nil; {
		began := time.Now()
		step(s.goroutines.Context)
		rest = max(interval-time.Since(began), retryBackoff)
	}
}

// sendHeartbeat writes a heartbeat if one is needed. A failed heartbeat is not retried, since the next one
// serves the same purpose.
func (s *Service) sendHeartbeat(ctx context.Context) {
	s.mu.Lock()
	if !s.local.needsHeartbeats() {
		s.mu.Unlock()
		return
	}
	h := s.detector.nextHeartbeat()
	s.mu.Unlock()
	_, err := s.backend.PublishPresence(ctx, bridge.PublishRequest{Topic: s.topic, Key: []byte(HeartbeatKey), Headers: h.headers()})
	s.warn(err)
}

// reconcile scans the topic's state, and starts the repairs and deletions that the scan finds necessary.
func (s *Service) reconcile(ctx context.Context) {
	s.mu.Lock()
	r := s.local.beginReconciliation()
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
			r.observe(k.Key, query.Partitions[k.Part], k.Offset)
		}
		s.mu.Unlock()
		query.After = page.End
		more = page.End != nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	r.end(heads)
	s.startWriters()
}

func (s *Service) page(ctx context.Context, query bridge.KeyQuery) (*bridge.KeyList, error) {
	ctx, cancel := context.WithTimeout(ctx, heartbeatInterval)
	defer cancel()
	return s.backend.StateKeys(ctx, query)
}

// startWriters starts a writer goroutine for each queued write, up to writersPerQueue for each queue. The
// caller holds mu.
func (s *Service) startWriters() {
	for queue := range numQueues {
		for s.writers[queue] < writersPerQueue && s.goroutines.Context.Err() == nil {
			w, ok := s.local.next(queue)
			if !ok || !s.goroutines.TryGo(func() { s.runWriter(queue, w) }) {
				break
			}
			s.writers[queue]++
		}
	}
	if s.local.pending == 0 {
		select {
		case s.flushed <- struct{}{}:
		default:
		}
	}
}

// runWriter performs w, and then further writes from the same queue until that is empty.
func (s *Service) runWriter(queue int, w write) {
	for more := true; more; {
		if w.check != nil {
			s.check(s.goroutines.Context, w.check)
		} else {
			s.write(s.goroutines.Context, w)
		}
		s.mu.Lock()
		more = s.goroutines.Context.Err() == nil
		if more {
			w, more = s.local.next(queue)
		}
		if !more {
			s.writers[queue]--
		}
		// If the topic has gained partitions, the key may have been queued again in another queue.
		s.startWriters()
		s.mu.Unlock()
	}
}

// write produces one record and reports the outcome to localKeys. It waits until the cluster has consumed the
// record, because only then does the record have a position, which tells a reconciliation whether the state
// should include it.
func (s *Service) write(ctx context.Context, w write) {
	at, err := s.backend.PublishPresence(ctx, bridge.PublishRequest{
		Topic: s.topic, Key: []byte(w.key), Value: w.value, User: w.user, Ack: bridge.AckReplicated,
	})
	s.warn(err)
	if err != nil && !isPermanent(err) {
		_ = mono.Sleep(ctx, retryBackoff)
	}
	var holder Holder
	s.mu.Lock()
	switch {
	case err == nil:
		s.local.completed(w, at)
		if w.entry == nil {
			s.expired++
		}
	case isPermanent(err):
		holder = s.local.refused(w)
	default:
		s.local.failed(w)
	}
	s.mu.Unlock()
	if holder != nil {
		holder.HoldRefused(w.key, err)
	}
}

// isPermanent reports whether a retry of the publish would fail in the same way.
func isPermanent(err error) bool {
	return isClientError(err) || errors.As(err, new(*bridge.RejectedError)) || errors.As(err, new(*bridge.SchemaError))
}

// isClientError reports whether the client caused the failure: its value is too large, does not fit the schema,
// or exceeds the user's quota.
func isClientError(err error) bool {
	return errors.Is(err, bridge.ErrOverShare) || errors.Is(err, bridge.ErrTooLarge) || errors.As(err, new(*bridge.SchemaMismatchError))
}

func (s *Service) warn(err error) {
	if err != nil && !isClientError(err) && s.goroutines.Context.Err() == nil {
		s.failureLog.Warn(&s.log).Err(err).Str("topic", s.topic).Msg("could not write to the topic of presence; logged at most once a minute")
	}
}
