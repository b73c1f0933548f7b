package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

const (
	interval   = 500 * time.Millisecond // between two rounds
	maxSending = 100                    // requests to push services at one time
)

// A sendFunc hands a notification to the push service of a device, which is given as its app has
// registered it. After errGone the device is forgotten. After another error it is tried again,
// but not before retryAfter has passed.
type sendFunc func(ctx context.Context, device []byte, n notification) (retryAfter time.Duration, err error)

var errGone = errors.New("the push service no longer knows the device")

// run sends what is due, in rounds, until ctx ends or Kafka fails.
func run(ctx context.Context, send sendFunc, kafkaOptions ...kgo.Opt) error {
	kafka, err := newReader(kafkaOptions, "tickets", "members", "comments", "devices", "receipts", "pushed")
	if err != nil {
		return err
	}
	defer kafka.Close()
	ctx, fail := context.WithCancelCause(ctx)
	var senders sync.WaitGroup
	defer senders.Wait()
	defer fail(nil)

	tables := newTables()
	sending := map[string]bool{} // by the key of the device
	finished := make(chan string, maxSending)
	for {
		for len(finished) > 0 {
			delete(sending, <-finished)
		}
		// Topics have no common order. So each round first reads all that was written until now: it
		// misses no receipt, logout or removal from a team, and nothing that it has pushed itself.
		now := time.Now()
		if err := kafka.readToEnd(ctx, func(r *kgo.Record) { tables.apply(r, now) }); err != nil {
			return fmt.Errorf("read the tables: %w", err)
		}
		if err := kafka.ProduceSync(ctx, tables.prune(now)...).FirstErr(); err != nil {
			return fmt.Errorf("forget old devices: %w", err)
		}
		// There is no queue: what finds no room now is still due in the next round.
		for _, p := range tables.due(now) {
			if sending[p.device.key] || len(sending) == maxSending {
				continue
			}
			sending[p.device.key] = true
			senders.Go(func() {
				// The record comes after the push. So a crash repeats a push, and never loses one.
				record, outcome := attempt(ctx, send, p)
				if err := kafka.ProduceSync(ctx, record).FirstErr(); err != nil {
					fail(fmt.Errorf("record a push: %w", err))
					return
				}
				log.Printf("comment %d of #%d to %q: %s", p.comment.ID, p.comment.Ticket, p.device.key, outcome)
				finished <- p.device.key
			})
		}
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-time.After(interval):
		}
	}
}

// attempt sends a push once. It returns what has come of it, as a record and as a text for the log.
func attempt(ctx context.Context, send sendFunc, p push) (*kgo.Record, string) {
	retryAfter, err := send(ctx, p.device.value, p.notification)
	switch {
	case errors.Is(err, errGone):
		return tombstone("devices", p.device.key), err.Error()
	case err != nil:
		next := p.progress.failed(time.Now(), retryAfter)
		return progressRecord(p.device.key, next), fmt.Sprintf("%v; the next attempt is at %s", err, next.NotBefore.Format(time.TimeOnly))
	default:
		return progressRecord(p.device.key, p.progress.succeeded(p.comment)), "pushed"
	}
}

func progressRecord(key string, p progress) *kgo.Record {
	value, _ := json.Marshal(p) // it always has a form in JSON
	return &kgo.Record{Topic: "pushed", Key: []byte(key), Value: value}
}

func tombstone(topic, key string) *kgo.Record {
	return &kgo.Record{Topic: topic, Key: []byte(key)}
}
