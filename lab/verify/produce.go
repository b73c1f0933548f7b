package verify

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/tidewire/tidewire/internal/mono"
)

// writes has the results of all producers, in the order in which they became known.
type writes struct {
	mu   sync.Mutex
	list []Write
}

func (w *writes) add(x Write) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.list = append(w.list, x)
}

func (w *writes) snapshot() []Write {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.list[:len(w.list):len(w.list)]
}

const (
	// flushTime limits how long a producer waits for Kafka's answers when it ends.
	flushTime = 15 * time.Second
	// failuresBeforeNew is after how many failed records in a row a producer is replaced. Some
	// errors make a producer unusable.
	failuresBeforeNew = 50
	transactionTime   = 20 * time.Second
)

// newRecord makes a record with this id, and with a random topic and key.
func (d *Driver) newRecord(rng *rand.Rand, id string) *kgo.Record {
	_, value := valueOf(id)
	return &kgo.Record{Topic: d.o.Topics[rng.IntN(len(d.o.Topics))], Key: d.keys[rng.IntN(len(d.keys))], Value: value,
		Headers: []kgo.RecordHeader{{Key: headerID, Value: []byte(id)}}}
}

func (d *Driver) wrote(r *kgo.Record, id string, outcome Outcome, err error) {
	w := Write{Partition: Partition{r.Topic, r.Partition}, Offset: -1, ID: id, Subject: subjectOf(r.Topic, r.Key), Outcome: outcome, At: d.Now()}
	switch outcome {
	case Committed:
		w.Offset = r.Offset
		d.counters.written.Add(1)
	case Aborted:
		w.Offset = r.Offset
		d.counters.aborted.Add(1)
	}
	if err != nil {
		w.Err = err.Error()
	}
	d.writes.add(w)
}

func (d *Driver) kafkaClient(opts ...kgo.Opt) (*kgo.Client, error) {
	return kgo.NewClient(append(append([]kgo.Opt{
		kgo.SeedBrokers(d.o.Brokers...), kgo.ClientID("tidewire-verify"), kgo.MetadataMinAge(100 * time.Millisecond),
		// Partitions by murmur2, like Java's producer.
		kgo.RecordPartitioner(kgo.StickyKeyPartitioner(nil)),
	}, d.o.Kafka...), opts...)...)
}

// awaitID gets a producer's id before its first records. Otherwise the goroutines for its brokers
// wait for the id with a mutex, which stops virtual time. An error shows again with the records.
func awaitID(ctx context.Context, client *kgo.Client) { _, _, _ = client.ProducerID(ctx) }

// produce writes rate records per second with an idempotent producer until ctx ends, and then waits
// for Kafka's answers.
func (d *Driver) produce(ctx context.Context, name string, rate int, rng *rand.Rand) {
	var failed atomic.Int64 // in a row
	var client *kgo.Client
	finish := func() {
		if client == nil {
			return
		}
		flush, cancel := context.WithTimeout(context.Background(), flushTime)
		defer cancel()
		_ = client.Flush(flush)
		client.Close()
		client = nil
	}
	defer func() { finish() }()
	p := newPace(rate)
	for n := 0; ; {
		due, ok := p.wait(ctx)
		if !ok {
			return
		}
		if failed.Load() > failuresBeforeNew {
			finish()
			failed.Store(0)
		}
		if client == nil {
			var err error
			client, err = d.kafkaClient(kgo.ProducerLinger(2*time.Millisecond), kgo.MaxBufferedRecords(max(1000, 20*rate)))
			if err != nil {
				d.fail(fmt.Errorf("make a producer: %w", err))
				return
			}
			if awaitID(ctx, client); ctx.Err() != nil {
				return
			}
		}
		for range due {
			n++
			id := fmt.Sprintf("%s-%s-%d", d.run, name, n)
			client.TryProduce(context.Background(), d.newRecord(rng, id), func(r *kgo.Record, err error) {
				switch {
				// The buffer is full, because Kafka has been unreachable for a while. So this
				// record was never sent.
				case errors.Is(err, kgo.ErrMaxBuffered):
				case err != nil:
					failed.Add(1)
					d.wrote(r, id, Unknown, err)
				default:
					failed.Store(0)
					d.wrote(r, id, Committed, nil)
				}
			})
		}
	}
}

// transact writes rate records per second until ctx ends, in transactions of up to twenty. It
// aborts a quarter of them.
func (d *Driver) transact(ctx context.Context, name string, rate int, rng *rand.Rand) {
	var client *kgo.Client
	defer func() {
		if client != nil {
			client.Close()
		}
	}()
	p := newPace(rate)
	for n, owed := 0, 0; ; {
		due, ok := p.wait(ctx)
		if !ok {
			return
		}
		// After a long failure, do not write everything that is overdue.
		owed = min(owed+due, 20*max(1, rate))
		size := 1 + rng.IntN(20)
		if owed < size {
			continue
		}
		owed -= size
		if client == nil {
			var err error
			// A new producer with the same id aborts the open transaction of the previous one.
			client, err = d.kafkaClient(kgo.ProducerLinger(0), kgo.TransactionalID("tidewire-verify-"+d.run+"-"+name), kgo.TransactionTimeout(transactionTime))
			if err != nil {
				d.fail(fmt.Errorf("make a transactional producer: %w", err))
				return
			}
		}
		ids := make([]string, size)
		for i := range ids {
			n++
			ids[i] = fmt.Sprintf("%s-%s-%d", d.run, name, n)
		}
		if !d.transaction(client, ids, rng.IntN(4) == 0, rng) {
			client.Close()
			client = nil
		}
	}
}

// transaction writes one transaction. It returns false if the producer has become unusable.
func (d *Driver) transaction(client *kgo.Client, ids []string, abort bool, rng *rand.Rand) bool {
	// End the transaction even if the load ends in the meantime.
	ctx, cancel := context.WithTimeout(context.Background(), transactionTime)
	defer cancel()
	awaitID(ctx, client)
	if err := client.BeginTransaction(); err != nil {
		return false
	}
	records := make([]*kgo.Record, len(ids))
	for i, id := range ids {
		records[i] = d.newRecord(rng, id)
	}
	err := client.ProduceSync(ctx, records...).FirstErr()
	end, outcome := kgo.TryCommit, Committed
	if abort || err != nil {
		end, outcome = kgo.TryAbort, Aborted
	}
	if endErr := client.EndTransaction(ctx, end); endErr != nil {
		err, outcome = endErr, Unknown
	}
	for i, r := range records {
		d.wrote(r, ids[i], outcome, err)
	}
	return err == nil
}

// pace spreads records evenly over time.
type pace struct {
	rate  int
	begun time.Time
	given int
}

const paceStep = 10 * time.Millisecond

func newPace(rate int) *pace { return &pace{rate: rate, begun: time.Now()} }

// wait sleeps for a moment and returns how many records are due then, or false if ctx has ended.
// After a pause it returns at most the records of one second.
func (p *pace) wait(ctx context.Context) (int, bool) {
	_ = mono.Sleep(ctx, paceStep)
	if ctx.Err() != nil {
		return 0, false
	}
	should := int(time.Since(p.begun).Seconds() * float64(p.rate))
	due := min(should-p.given, max(1, p.rate))
	p.given = should
	return due, true
}
