package dedup_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/tidewire/tidewire/bridge"
	. "github.com/tidewire/tidewire/bridge/internal/bridgetest"
)

// newEvent returns a publish whose message id is the same for all keys.
func (w *cluster) newEvent(key string) *outboxEntry {
	l := w.newPublish(key)
	l.Mid = "event"
	return l
}

// leadFromSnapshot makes a node the coordinator that knows the message ids, but not their keys.
func (w *cluster) leadFromSnapshot() {
	w.waitConsumed()
	w.join()
	w.nodes[1].TakeLead()
}

// replaceFromSnapshot replaces a node by one that has only the other's snapshot and record keys, and lets it lead.
func (w *cluster) replaceFromSnapshot(i int) {
	w.waitConsumed()
	from := w.nodes[1-i]
	from.TakeLead()
	w.joined++
	w.nodes[i] = w.raft.HeldNode(w.t, w.Kafka, bridge.NodeID(fmt.Sprint("joined", w.joined)), w.configure)
	w.announce()
	w.nodes[i].JoinWithRecordKeys(from.TakeSnapshot(), from.RecordKeys(0))
	w.nodes[i].TakeLead()
}

func TestRetriesOfOneMidForSeveralSubjects(t *testing.T) {
	for name, then := range map[string]func(*cluster){
		"at once":             func(*cluster) {},
		"hours later":         func(w *cluster) { w.publishOthers(many); w.advance(8 * time.Hour) },
		"from a snapshot":     (*cluster).leadFromSnapshot,
		"more partitions":     func(w *cluster) { w.partitions = 5; w.announce(); w.waitConsumed() },
		"only for publishing": func(w *cluster) { w.exposed = false; w.announce() },
	} {
		t.Run(name, func(t *testing.T) {
			withCluster(t, func(t *testing.T, w *cluster) {
				for _, key := range []string{"", "empty", "anna", "ben", "chloe"} {
					w.newEvent(key)
				}
				w.outbox[1].Key = []byte{}
				for i, l := range w.outbox {
					w.attemptWithoutAck(l, i < 3, 0)
				}
				then(w)
				for _, l := range w.outbox[3:] {
					w.want(l, "written", 1)
				}
				for _, l := range w.outbox {
					w.want(l, "duplicate", 1)
				}
			})
		})
	}
}

// The first subject leaves the deduplication window while the others are still retried.
func TestOneMidForMoreSubjectsThanTheWindowHas(t *testing.T) {
	withCluster(t, func(t *testing.T, w *cluster) {
		w.want(w.newEvent("first"), "written", 1)
		w.leadFromSnapshot()
		w.advance(time.Minute)
		before := w.fetches.Load()
		for i := range many {
			w.want(w.newEvent(fmt.Sprint(i)), "written", 1)
			w.want(w.outbox[max(0, i-100)], "duplicate", 1)
		}
		if n := w.fetches.Load() - before; n != 1 {
			t.Errorf("%d fetches", n)
		}
	})
}

func TestMidOfARemovedRecord(t *testing.T) {
	for name, remove := range map[string]func(*cluster){
		"compaction": func(w *cluster) { w.remove(func(r bridge.Record) bool { return r.Offset == 0 }) },
		"retention":  func(w *cluster) { w.Evict(Orders0, 1) },
	} {
		t.Run(name, func(t *testing.T) {
			withCluster(t, func(t *testing.T, w *cluster) {
				anna, ben := w.newEvent("anna"), w.newEvent("ben")
				w.want(anna, "written", 1)
				w.publishOthers(1)
				remove(w)
				w.want(anna, "duplicate", 1)
				w.want(ben, "written", 1)
				w.replaceFromSnapshot(1)
				w.replaceFromSnapshot(0)
				w.want(anna, "duplicate", 1)
				w.want(ben, "duplicate", 1)
				w.want(w.newEvent("dan"), "written", 1)
				w.leadFromSnapshot() // An older build sends no record keys.
				w.want(anna, "uncertain", 1)
				w.want(ben, "duplicate", 1)
				w.want(w.newEvent("chloe"), "uncertain", 0)
			})
		})
	}
}
