package verify

import (
	"context"
	"fmt"
	"slices"

	"github.com/tidewire/tidewire/internal/wait"
)

// AwaitNewest takes the record of each partition that Kafka has acknowledged last, and waits until
// some subscriber has it, or until ctx ends. So it shows that all partitions deliver at this time.
func (d *Driver) AwaitNewest(ctx context.Context) error {
	newest := map[Partition]string{}
	for _, w := range d.writes.snapshot() {
		if w.Outcome == Committed {
			newest[w.Partition] = w.ID
		}
	}
	missing := map[string]Partition{}
	for p, id := range newest {
		missing[id] = p
	}
	read := map[*recorder]int{} // how many events of each have been looked at
	return wait.Poll(ctx, func() error {
		d.mu.Lock()
		recorders := slices.Clone(d.recorders)
		d.mu.Unlock()
		for _, r := range recorders {
			events := r.snapshot().Events
			for _, e := range events[read[r]:] {
				if e.Kind == Msg {
					delete(missing, e.ID)
				}
			}
			read[r] = len(events)
		}
		if len(missing) > 0 {
			return fmt.Errorf("no subscriber has got these records: %v", missing)
		}
		return nil
	})
}
