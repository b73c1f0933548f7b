package bridge

import (
	"time"

	"github.com/tidewire/tidewire/bridge/internal/replica"
	"github.com/tidewire/tidewire/bridge/port"
)

// This file gets the schemas of fetched records into the group's log, before the records.

// takeReady returns the fetched records that can be proposed now. If a partition waits for a
// schema, all its later records wait too.
func (c *coordinator) takeReady() []fetchedRun {
	c.mu.Lock()
	c.taken = append(append(c.taken[:0], c.parked...), c.fetched...)
	clear(c.fetched)
	c.fetched = c.fetched[:0]
	c.mu.Unlock()
	c.parked = nil
	ready := c.taken[:0]
	waiting := make(map[TopicPartition]bool)
	for _, f := range c.taken {
		if waiting[f.TP] || c.mustWait(f) {
			waiting[f.TP] = true
			c.parked = append(c.parked, f)
			continue
		}
		ready = append(ready, f)
	}
	return ready
}

// A schemaWait is how long a partition has waited for schemas since a time. run checks every
// SchemaRetry, and a check adds at most two of these: the answer may have arrived while this
// process was suspended.
type schemaWait struct {
	since time.Time
	spent time.Duration
	begun time.Time // the last check of the current wait; zero: the partition does not wait
}

// mustWait reports whether fetched records must wait for a schema.
func (c *coordinator) mustWait(f fetchedRun) bool {
	r := c.current(f.TP, f.run)
	if r == nil {
		return false
	}
	ask := false
	c.eachMissing(f.TP.Topic, f.Records, func(id SchemaID) {
		_, coming := c.b.replica.Schemas().Request(id)
		ask = ask || coming != nil
	})
	w, now := r.waited, time.Now()
	if !w.begun.IsZero() {
		w.spent += min(now.Sub(w.begun), 2*replica.SchemaRetry)
	} else if !ask {
		return false
	}
	if now.Sub(w.since) >= replica.SchemaRest {
		w = schemaWait{since: now}
	}
	w.begun = time.Time{}
	if ask = ask && w.spent < replica.SchemaTimeout; ask {
		w.begun = now
	}
	r.waited = w
	return ask
}

// proposeSchemas proposes the schemas of records that the group lacks and this node has. Each gets
// its own entry, because it may be as large as a record. A schema is not proposed again before the
// first proposal is applied.
func (c *coordinator) proposeSchemas(topic string, records []Record) {
	c.eachMissing(topic, records, func(id SchemaID) {
		for _, op := range c.b.replica.Schemas().ToPropose(c.group, id) {
			c.mu.Lock()
			busy := c.pendingSchemas[op.ID]
			c.pendingSchemas[op.ID] = true
			c.mu.Unlock()
			if !busy {
				// awaitProposals always receives.
				c.queue <- proposal{future: c.proposeOps(op), schema: &op.ID}
			}
		}
	})
}

// eachMissing calls f with the scoped id of each schema of records that the group's log may lack.
func (c *coordinator) eachMissing(topic string, records []Record, f func(SchemaID)) {
	decoder := c.b.replica.Decoder(topic)
	if !decoder.HasSchemas() {
		return
	}
	var seen map[SchemaID]bool
	look := func(written []byte, key bool) {
		id, _, ok := port.SplitSchema(written)
		scoped := decoder.Scoped(key, id)
		if !ok || seen[scoped] {
			return
		}
		if seen == nil {
			seen = make(map[SchemaID]bool)
		}
		seen[scoped] = true
		if !c.b.replica.Schemas().Has(c.group, scoped) {
			f(scoped)
		}
	}
	for i := range records {
		if decoder.ValuesWithSchema {
			look(records[i].Value, false)
		}
		if decoder.KeysWithSchema {
			look(records[i].Key, true)
		}
	}
}
