package dedup

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/tidewire/tidewire/bridge/internal/ledger"
	"github.com/tidewire/tidewire/bridge/internal/replica"
	"github.com/tidewire/tidewire/bridge/port"
)

// relabelTimeout limits the reads from Kafka for one batch, because the partitions of its Raft group wait meanwhile.
const relabelTimeout = 2 * time.Second

// A Relabeler corrects the message ids of records on their way from Kafka to a ledger, so that the ledger drops
// exactly the duplicates. The result goes into the Raft log, so nodes of all releases agree on it.
//
// A record's id in Kafka depends on what its coordinator knew (see Identity). So Kafka may have one id for two subjects,
// or one message under both ids: if a dead coordinator's write arrives late, or if records are read again after
// compaction has removed those between them.
//
// The zero value is ready for consecutive batches of one partition.
type Relabeler struct {
	// pending has the ids of earlier records, which the ledger may not have yet.
	pending ledger.MidWindow
}

// Relabel returns the records of a batch with corrected ids, and leaves the batch unchanged. p has the ledger that
// they continue, or is nil if there is none.
func (l *Relabeler) Relabel(ctx context.Context, f *Finder, p *replica.Partition, tp port.TopicPartition, batch port.Fetched) []port.Record {
	if p != nil {
		p.View(func(led *ledger.Ledger) {
			if led.Next() >= batch.From {
				l.pending = ledger.MidWindow{}
			}
		})
	}
	deadline := time.Now().Add(relabelTimeout)
	records, isCopy := batch.Records, false
	for i, r := range batch.Records {
		written, ok := ledger.MidOf(tp.Topic, r)
		if !ok {
			continue
		}
		req := publishOf(tp.Topic, r)
		id := f.Identify(req)
		mid := written
		if _, found := l.find(p, id.Derived); found {
			mid = id.Derived
		} else if first, found := l.find(p, id.Given); found {
			if !first.RecordKey.IsKnown() && written == id.Given {
				ctx, cancel := context.WithDeadline(ctx, deadline)
				first.RecordKey, _ = f.ReadKey(ctx, tp, req, first.Offset)
				cancel()
			}
			// If the subject stays unknown, a duplicate does less harm than a loss.
			mid = id.Derived
			if same, _ := id.IsSubject(first.RecordKey); same {
				mid = id.Given
			}
		}
		if _, found := l.pending.Find(mid); !found {
			l.pending.Add(ledger.MidEntry{Key: mid, Offset: r.Offset, RecordKey: id.Key})
		}
		if mid == written {
			continue
		}
		if !isCopy {
			records, isCopy = slices.Clone(records), true
		}
		if mid == id.Derived {
			req.Mid = id.DerivedMid
		}
		// A ledger takes the last header with this name, and clients see none.
		records[i].Headers = append(slices.Clip(r.Headers), port.Header{Key: port.HeaderMid, Value: []byte(req.Mid)})
	}
	return records
}

func (l *Relabeler) find(p *replica.Partition, mid ledger.MidKey) (e ledger.MidEntry, found bool) {
	if e, found = l.pending.Find(mid); !found && p != nil {
		p.View(func(led *ledger.Ledger) { e, found = led.FindMid(mid) })
	}
	return e, found
}

// publishOf returns what identifies the publish that has written a record.
func publishOf(topic string, r port.Record) port.PublishRequest {
	var user, mid, reused string
	for _, h := range r.Headers {
		switch h.Key {
		case port.HeaderUser:
			user = string(h.Value)
		case port.HeaderMid:
			mid = string(h.Value)
		case HeaderReusedMid:
			reused = string(h.Value)
		}
	}
	return port.PublishRequest{Topic: topic, Key: r.Key, User: user, Mid: cmp.Or(reused, mid)}
}
