package verify

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"
)

func TestAwaitNewest(t *testing.T) {
	// deliver writes a record to a partition, and gives it to some subscribers.
	deliver := func(d *Driver, partition int32, to ...*recorder) {
		id := fmt.Sprint(len(d.writes.snapshot()))
		d.writes.add(Write{Partition: Partition{"t", partition}, ID: id, Outcome: Committed})
		for _, r := range to {
			r.record(Event{Kind: Msg, ID: id})
		}
	}
	// In each case, the subscriber on n1 gets new records of both partitions, and r, on n2, only of
	// partition 0. Both have old records of both.
	for name, c := range map[string]struct {
		before, later func(d *Driver, r *recorder)
		stuck         bool
	}{
		"a living node stalls":              {stuck: true},
		"it is only late":                   {later: func(d *Driver, r *recorder) { deliver(d, 1, r) }},
		"it gets an old record":             {later: func(_ *Driver, r *recorder) { r.record(Event{Kind: Msg, ID: "1"}) }, stuck: true},
		"it goes down":                      {later: func(d *Driver, _ *recorder) { d.NodeDown("n2") }},
		"it is up again":                    {before: func(d *Driver, _ *recorder) { d.NodeDown("n2"); d.NodeUp("n2") }, stuck: true},
		"all nodes are down":                {before: func(d *Driver, _ *recorder) { d.NodeDown("n1"); d.NodeDown("n2") }, stuck: true},
		"nothing is written to a partition": {before: func(d *Driver, _ *recorder) { d.NodeDown("n2"); d.o.Partitions = 3 }, stuck: true},
		"no key belongs to the partition":   {before: func(d *Driver, _ *recorder) { d.keys = [][]byte{nil} }},
		"no subscription":                   {before: func(_ *Driver, r *recorder) { r.on = false }},
		"a slow reader":                     {before: func(_ *Driver, r *recorder) { r.sub.Slow = true }},
		"a short stay":                      {before: func(_ *Driver, r *recorder) { r.sub.Left = true }},
		"a roamer":                          {before: func(_ *Driver, r *recorder) { r.pinned = false }},
		"a prefix":                          {before: func(_ *Driver, r *recorder) { r.sub.Subject = "/t/a/*" }},
	} {
		synctest.Test(t, func(t *testing.T) {
			d := &Driver{o: Options{Topics: []string{"t"}, Partitions: 2}, keys: keys}
			for _, node := range []string{"n1", "n2"} {
				d.recorders = append(d.recorders, &recorder{d: d, pinned: true, on: true, conn: &wire{node: node}, sub: Subscriber{Subject: "/t/*"}})
			}
			good, r := d.recorders[0], d.recorders[1]
			deliver(d, 0, good, r)
			deliver(d, 1, good, r)
			if c.before != nil {
				c.before(d, r)
			}
			later := time.AfterFunc(50*time.Second, func() {
				deliver(d, 0, good, r)
				deliver(d, 1, good)
				if c.later != nil {
					c.later(d, r)
				}
			})
			defer later.Stop()
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			if err := d.AwaitNewest(ctx); (err != nil) != c.stuck {
				t.Errorf("%s: %v, want stuck: %v", name, err, c.stuck)
			}
		})
	}
}

func TestAwaitPublishesNeedsEveryPublisher(t *testing.T) {
	fresh := Attempt{Outcome: Acked, Sent: time.Second}
	with := func(a Attempt) *publisher { return &publisher{list: []Publish{{Attempts: []Attempt{a}}}} }
	for other, stuck := range map[Attempt]bool{
		fresh:                                 false,
		{Outcome: Acked, Sent: -time.Second}:  true,
		{Outcome: Unknown, Sent: time.Second}: true,
	} {
		synctest.Test(t, func(t *testing.T) {
			d := &Driver{began: time.Now(), publishers: []*publisher{with(fresh), with(other)}}
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			if err := d.AwaitPublishes(ctx); (err != nil) != stuck {
				t.Errorf("%+v: %v", other, err)
			}
		})
	}
}
