package dedup_test

import (
	"testing"
	"time"

	"github.com/tidewire/tidewire/bridge"
	. "github.com/tidewire/tidewire/bridge/internal/bridgetest"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
)

// Retention has emptied the partition, so no older record proves that the records from the time of the attempt
// are intact. A retry a few seconds after the attempt must still get a definite answer, not "uncertain".
func TestRetryToAnEmptiedPartition(t *testing.T) {
	for name, quiet := range map[string]func(w *cluster){
		"the node has seen the time pass": func(w *cluster) {
			w.publishOthers(many)
			time.Sleep(2 * time.Minute)
		},
		"the node has seen old timestamps": func(w *cluster) { w.publishOld(many, 2*time.Hour) },
	} {
		t.Run(name, func(t *testing.T) {
			withCluster(t, func(t *testing.T, w *cluster) {
				quiet(w)
				w.Evict(Orders0, w.EndOf(Orders0))
				first, second, written := w.newPublish("a"), w.newPublish("b"), w.newPublish("c")
				w.attemptWithoutAck(first, false, 0)
				w.attemptWithoutAck(second, false, 0)
				w.attemptWithoutAck(written, true, 0)
				w.want(first, "written", 1)
				if w.fetches.Load() > 0 {
					t.Error("the ledger's ids reach back to the attempt, but Kafka was read")
				}
				w.publishOthers(many)
				w.want(second, "written", 1)
				w.want(written, "duplicate", 1)
			})
		})
	}
}

// publishOld adds publishes of other users that were made some time ago.
func (w *cluster) publishOld(n int, ago time.Duration) {
	w.Do(func() {
		for i := range n {
			r := MidRecord(0, "old", time.Duration(i).String())
			r.Timestamp = time.Now().Add(-ago).UnixMilli()
			w.Part(Orders0).Append(r)
		}
	})
	w.waitConsumed()
}

// The cluster started to consume the partition after its last record was deleted, and even after the attempt.
// Only the topic's retention can show that the attempt wrote nothing.
func TestRetryToAPartitionThatWasEmptiedBeforeTheCluster(t *testing.T) {
	for retention, outcome := range map[time.Duration]string{time.Hour: "written", 2 * time.Minute: "uncertain", 0: "uncertain"} {
		withCluster(t, func(t *testing.T, w *cluster) {
			w.retention.Store(int64(retention))
			added := bridge.TopicPartition{Topic: "orders", Partition: 1}
			w.Evict(added, 7)
			w.partitions = 2
			w.announce()
			w.waitConsumed()
			l := w.newPublish("k")
			w.attemptWithoutAck(l, false, 0)
			w.want(l, outcome, map[string]int{"written": 1}[outcome])
		})
	}
}

// An operator deletes a record long before its retention ends. Neither the retention setting, nor a backdated
// record, nor a node's late start may count as proof that it was never written.
func TestRecordThatWasDeletedEarly(t *testing.T) {
	for _, joins := range []bool{false, true} {
		simnet.Bubble(t, func(t *testing.T) {
			w := newCluster(t, false)
			w.retention.Store(int64(time.Hour))
			l := w.newPublish("k")
			w.attemptWithoutAck(l, true, 0)
			w.publishOthers(many)
			w.publishOld(1, 2*time.Hour)
			if joins {
				w.join()
			}
			w.Evict(Orders0, w.EndOf(Orders0))
			time.Sleep(5 * time.Minute)
			w.want(l, "uncertain", 1)
		})
	}
}

// join replaces the second node by one that starts from a Raft snapshot.
func (w *cluster) join() {
	w.nodes[1] = w.raft.HeldNode(w.t, w.Kafka, "n3", w.configure)
	w.announce()
	w.nodes[1].Join(w.nodes[0].TakeSnapshot())
}

// A node that joined after the attempt must not conclude from a backdated record that all records before it are
// old too.
func TestBackdatedRecordsAfterASnapshot(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		w := newCluster(t, true)
		l := w.newPublish("written")
		w.attemptWithoutAck(l, true, 0)
		w.publishOthers(many)
		w.join()
		w.publishOld(3, 2*time.Hour)
		w.want(l, "duplicate", 1)
	})
}

func TestCacheShowsThatAKeyWasNotWritten(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		w := newCluster(t, true)
		written, lost := w.newPublish("written"), w.newPublish("lost")
		w.attemptWithoutAck(written, true, 0)
		w.attemptWithoutAck(lost, false, 0)
		w.publishOthers(many)
		if w.want(lost, "written", 1); w.fetches.Load() > 0 {
			t.Errorf("%d fetches", w.fetches.Load())
		}
		w.want(written, "duplicate", 1)
	})
}

// After Kafka has truncated the log, a search must not use what an earlier search has cached.
func TestSearchAfterKafkaHasLostRecords(t *testing.T) {
	for _, exposed := range []bool{true, false} {
		withCluster(t, func(t *testing.T, w *cluster) {
			w.exposed = exposed
			w.announce()
			w.Elect(Orders0, 0)
			first, second := w.newPublish("a"), w.newPublish("b")
			w.attemptWithoutAck(first, false, 0)
			w.publishOthers(many)
			w.want(first, "written", 1)

			w.Elect(Orders0, 5)
			w.waitConsumed()
			w.attemptWithoutAck(second, true, 0)
			w.publishOthers(many)
			// This node has not handled the first attempt, so it cannot remember it.
			w.nodes[1].TakeLead()
			w.want(second, "duplicate", 1)
		})
	}
}

// The first attempt wrote its record long before the cluster consumed the partition, and an operator has purged
// the partition since. The topic's retention says nothing about such a purge.
func TestOldAttemptToAPartitionThatWasPurgedBeforeTheCluster(t *testing.T) {
	withCluster(t, func(t *testing.T, w *cluster) {
		w.retention.Store(int64(7 * 24 * time.Hour))
		added := bridge.TopicPartition{Topic: "orders", Partition: 1}
		l := w.newPublish("k")
		w.attemptWithoutAck(l, false, 0)
		w.Evict(added, 7)
		l.writes++ // its record was among the seven purged ones
		time.Sleep(10 * time.Minute)
		w.partitions = 2
		w.announce()
		w.waitConsumed()
		w.want(l, "uncertain", 1)
	})
}

// A node starts long after the attempt and sees only backdated records. Then all records are deleted, so the
// outcome must be uncertain.
func TestOldAttemptBeforeBackdatedRecordsThatWereDeleted(t *testing.T) {
	withCluster(t, func(t *testing.T, w *cluster) {
		l := w.newPublish("k")
		w.attemptWithoutAck(l, true, 0)
		w.publishOthers(many)
		time.Sleep(10 * time.Minute)
		w.join()
		w.publishOld(3, 2*time.Hour)
		w.Evict(Orders0, w.EndOf(Orders0))
		w.want(l, "uncertain", 1)
	})
}
