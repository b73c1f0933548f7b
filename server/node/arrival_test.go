package node

import (
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
)

// A sub waits for the acknowledged state 0, which a transaction hides. A backend adds three states meanwhile, and the
// node gets all four together. The sub used to start with the last of them. State 0 is older, so it counts.
func TestRecordsAfterASubsArrivalDoNotCountTowardsItsNumber(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		c := jobsCluster(t, 1)
		backend := c.kafka.client(t)
		readers := map[string]pastReader{
			"history": overSocket(`,"history":1`), "last": overSocket(`,"last":1`),
			"history of a stream": overStream("history", "1"), "last of a stream": overStream("last", "1"),
		}
		job := 0
		for name, read := range readers {
			for _, node := range []int{0, 3} {
				for _, format := range []string{"/jobs/k%d", "/byjob/%d/k%[1]d"} {
					job++
					key, subject := fmt.Sprint("k", job), fmt.Sprintf(format, job)
					state := func(n int) string { return fmt.Sprintf(`{"job":%d,"n":%d}`, job, n) }
					write := func(n int) {
						record := &kafkatest.Record{Topic: "jobs", Key: []byte(key), Value: []byte(state(n))}
						if err := backend.ProduceSync(t.Context(), record).FirstErr(); err != nil {
							t.Error(err)
						}
					}
					write(-1)
					time.Sleep(2 * time.Second)
					transaction := c.openTransaction(t, "other")
					dial(t, c.addr(node)).ask(`"op":"pub","subject":"/jobs/%s","data":%s`, key, state(0))
					var later sync.WaitGroup
					later.Go(func() {
						time.Sleep(2 * prompt)
						for n := 1; n <= 3; n++ {
							write(n)
						}
						if err := transaction.EndTransaction(t.Context(), kgo.TryCommit); err != nil {
							t.Error(err)
						}
					})
					got := read(t, c.addr(node), subject)
					later.Wait()
					if want := fmt.Sprint(state(0), " ", state(1), " ", state(2), " ", state(3)); got != want {
						t.Errorf("%s of %s on node %d: got %s", name, subject, node, got)
					}
				}
			}
		}
	})
}
