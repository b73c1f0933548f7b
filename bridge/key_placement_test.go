package bridge_test

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tidewire/tidewire/bridge"
	. "github.com/tidewire/tidewire/bridge/internal/bridgetest"
)

func ordersPartition(p int32) bridge.TopicPartition {
	return bridge.TopicPartition{Topic: "orders", Partition: p}
}

// settle lets the coordinator of a test in virtual time read and note all that it can.
func settle() {
	time.Sleep(10 * time.Second)
	synctest.Wait()
}

// A topic grows, its producers use each size before or after each coordinator learns of it, some use another
// partitioner, and the leadership moves. A resume with a vector from the start must then read each record's partition
// from before that record. If the nodes have seen every size and the producers kept murmur2, no partition may count as
// misplaced.
func TestResumeFindsEveryMovedKey(t *testing.T) {
	for seed := range uint64(300) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { checkMovedKeys(t, rand.New(rand.NewPCG(seed, 0))) })
		})
	}
}

func checkMovedKeys(t *testing.T, r *rand.Rand) {
	type record struct {
		key       string
		partition int32
		offset    bridge.Offset
	}
	k := NewKafka()
	raft, twoGroups := NewRaft(), func(c *bridge.Config) { c.Groups = 2 }
	n, other := raft.AddNode(t, k, "n1", twoGroups), raft.AddNode(t, k, "n2", twoGroups)
	original := 2 + r.Int32N(4)
	n.TopicsChanged(TopicMap("orders", original, 1))
	other.TopicsChanged(TopicMap("orders", original, 1))
	n.TakeLead(0)
	other.TakeLead(1)
	settle()
	var records []record
	write := func(partitionOf func(key []byte) int32) {
		for range 1 + r.IntN(6) {
			key := fmt.Sprint("k", r.IntN(100))
			p := partitionOf([]byte(key))
			records = append(records, record{key, p, k.Write(ordersPartition(p), key, "v")})
		}
		settle()
	}
	sizes, isOrdinary := []int32{original}, true
	for range 1 + r.IntN(8) {
		size := sizes[len(sizes)-1]
		switch step := r.IntN(10); {
		case step < 4: // A producer may still have any earlier size.
			stale := sizes[r.IntN(len(sizes))]
			write(func(key []byte) int32 { return bridge.PartitionFor(key, stale) })
		case step < 8:
			size += 1 + r.Int32N(5)
			sizes = append(sizes, size)
			// Each node learns of the size before the producer, after it, or with step 7 never.
			learn := func(node *Node) {
				if step != 7 {
					node.TopicsChanged(TopicMap("orders", size, 1))
					settle()
				}
			}
			actions := []func(){
				func() { write(func(key []byte) int32 { return bridge.PartitionFor(key, size) }) }, func() { learn(n) }, func() { learn(other) },
			}
			for _, i := range r.Perm(len(actions)) {
				actions[i]()
			}
			isOrdinary = isOrdinary && step != 7
		case step == 8:
			isOrdinary = false
			write(func([]byte) int32 { return r.Int32N(size) })
		default:
			n.Depose()
			n.TakeLead(0)
			settle()
		}
	}
	n.TopicsChanged(TopicMap("orders", sizes[len(sizes)-1], 1))
	other.TopicsChanged(TopicMap("orders", sizes[len(sizes)-1], 1))
	settle()

	for _, rec := range records {
		if rec.partition >= original || rec.partition == bridge.PartitionFor([]byte(rec.key), original) {
			continue
		}
		tp := ordersPartition(rec.partition)
		at, isRead := n.BeforeGrowth("orders", []byte(rec.key))[rec.partition]
		if before, _ := n.BeforeMisplacedKeys(tp); !isRead && before != nil {
			at, isRead = *before, true
		}
		covered, _ := n.OffsetOf(tp, at)
		if !isRead || at.Seqno > 0 && covered >= rec.offset {
			t.Errorf("sizes %v: a resume misses %+v: reads its partition: %v, after %v", sizes, rec, isRead, at)
		}
	}
	for p := range original {
		if _, hasMisplaced := n.BeforeMisplacedKeys(ordersPartition(p)); hasMisplaced && isOrdinary {
			t.Errorf("sizes %v: partition %d has misplaced keys", sizes, p)
		}
	}
}

// A cluster that has lost its disks learns from the commits which partitions of a grown topic have misplaced keys.
func TestNewClusterKnowsOfMisplacedKeys(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		k := NewKafka()
		n := NewRaft().AddNode(t, k, "n1")
		n.TopicsChanged(TopicMap("orders", 4, 1))
		n.TakeLead()
		settle()
		n.TopicsChanged(TopicMap("orders", 8, 1))
		settle()
		k.Write(ordersPartition(3), "k1", "murmur2 puts this key into partition 1")
		settle()
		k.Commit(n)
		n.Depose()
		n = reborn(t, k, 8)
		settle()
		for p := range int32(4) {
			if at, hasMisplaced := n.BeforeMisplacedKeys(ordersPartition(p)); hasMisplaced != (p == 3) || at != nil {
				t.Errorf("partition %d has misplaced keys: %v, after %v", p, hasMisplaced, at)
			}
		}
	})
}
