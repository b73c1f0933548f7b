package verify

import (
	"context"
	"fmt"
	"sync/atomic"

	"github.com/twmb/franz-go/pkg/kgo"
)

// burstBuffer limits how many records of a burst wait for Kafka's answer.
const burstBuffer = 10_000

// Burst writes records to Kafka as fast as possible, in addition to the load. padding is the number
// of bytes to add to each record, at most 1 MiB. With 0 the values are like those of the load.
// Burst returns when Kafka has answered for all records, with an error if it refused some. Call it
// only while the load is running.
func (d *Driver) Burst(ctx context.Context, records, padding int) error {
	client, err := d.kafkaClient(kgo.MaxBufferedRecords(burstBuffer), kgo.MaxBufferedBytes(64<<20))
	if err != nil {
		return err
	}
	defer client.Close()
	burst := d.bursts.Add(1)
	rng := d.rng(5000 + uint64(burst))
	var failed atomic.Pointer[error]
	for n := 0; n < records && ctx.Err() == nil; n++ {
		id := fmt.Sprintf("%s-burst%d-%d", d.run, burst, n)
		if padding > 0 {
			id = fmt.Sprintf("%s+%d", id, padding)
		}
		client.Produce(ctx, d.newRecord(rng, id), func(r *kgo.Record, err error) {
			if err != nil {
				failed.Store(&err)
				d.wrote(r, id, Unknown, err)
				return
			}
			d.wrote(r, id, Committed, nil)
		})
	}
	if err := client.Flush(ctx); err != nil {
		return fmt.Errorf("burst: %w", err)
	}
	if err := failed.Load(); err != nil {
		return fmt.Errorf("burst: %w", *err)
	}
	return ctx.Err()
}
