package state_test

import (
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tidewire/tidewire/bridge"
	. "github.com/tidewire/tidewire/bridge/internal/bridgetest"
	"github.com/tidewire/tidewire/bridge/port"
)

func longOrder(i int) bridge.PublishRequest {
	return bridge.PublishRequest{Topic: "orders", Key: fmt.Append(nil, i, strings.Repeat("x", 2000)), Value: []byte(`{"c":"eve"}`), User: "eve"}
}

// exhaustQuota publishes orders with long keys until the user is over quota.
func exhaustQuota(t *testing.T, n *Node) {
	t.Helper()
	for i := range 400 {
		if _, err := n.Publish(Context(t), longOrder(i)); err == bridge.ErrOverShare {
			return
		} else if err != nil {
			t.Fatal(err)
		}
		time.Sleep(10 * time.Millisecond)
	}
	t.Error("she is never refused")
}

// A user retries a publish after she has gone over quota. If Kafka has the record or is about to get it, she must get
// the result of the first attempt, and not an error that says that nothing was written.
func TestRetryOverTheQuotaGetsItsAnswer(t *testing.T) {
	for _, full := range []string{"the node that takes it", "the coordinator"} {
		t.Run(full, func(t *testing.T) {
			inShop(t, func(t *testing.T, s *shop) {
				n := s.start("", "", nil, withIndexMemory(512<<10)).Node
				if full == "the coordinator" {
					n.TakeLead()
					n = s.leader
				}
				time.Sleep(time.Minute)
				written, slow, fresh := longOrder(-1), longOrder(-2), longOrder(-3)
				written.Mid, slow.Mid, fresh.Mid = "written", "slow", "fresh"
				tried := &port.Attempts{First: time.Now(), Last: time.Now(), By: "eve"}
				first, err := n.Publish(Context(t), written)
				if err != nil {
					t.Fatal(err)
				}
				s.k.Do(func() {
					s.k.OnProduce = func(_ bridge.TopicPartition, r bridge.Record) (bool, error) {
						if string(r.Key) == string(slow.Key) {
							time.Sleep(30 * time.Second)
						}
						return true, nil
					}
				})
				arrives := time.Now().Add(30 * time.Second)
				if _, err := n.Publish(Context(t), slow); err == nil {
					t.Fatal("Kafka has answered")
				}
				exhaustQuota(t, n)
				var writes int
				s.k.Do(func() { writes = s.k.Writes })

				time.Sleep(time.Until(arrives) - time.Second)
				var repeats sync.WaitGroup
				for _, tried := range []*port.Attempts{nil, tried} {
					repeats.Go(func() {
						written, slow, fresh := written, slow, fresh
						written.Tried, slow.Tried, fresh.Tried = tried, tried, tried
						if res, err := n.Publish(Context(t), slow); err != nil || !res.Duplicate {
							t.Errorf("tried %v, on its way: %+v, %v", tried != nil, res, err)
						}
						if res, err := n.Publish(Context(t), written); err != nil || !res.Duplicate || res.Offset != first.Offset {
							t.Errorf("tried %v, written: %+v, %v", tried != nil, res, err)
						}
						if _, err := n.Publish(Context(t), fresh); err != bridge.ErrOverShare {
							t.Errorf("tried %v, not written: %v", tried != nil, err)
						}
					})
				}
				repeats.Wait()
				time.Sleep(2 * time.Second)
				s.k.Do(func() {
					if s.k.Writes != writes+1 {
						t.Errorf("%d writes, want only the slow one", s.k.Writes-writes)
					}
				})
			})
		})
	}
}

// The coordinator has less memory than the node that receives the publishes, and gets their keys encoded with a schema.
// It must decode them to enforce the quota, or its state would be disabled.
func TestOneUserCannotFillTheIndexWithSchemaKeys(t *testing.T) {
	testQuotaOfEncodedKeys(t, WithSchemaKeys(NewSchemaRegistry("A")))
}

func TestOneUserCannotFillTheIndexWithKeysOfAFormat(t *testing.T) {
	format := &port.RecordFormat{
		Name: "prefixed", Key: port.Decoded,
		Convert: func(_ port.TopicID, r port.Record, _ func(port.SchemaID, bool) port.ValueReader) (port.Record, error) {
			r.Key = r.Key[1:]
			return r, nil
		},
		Encode: func(req *port.PublishRequest) error {
			req.Key = append([]byte{'#'}, req.Key...)
			return nil
		},
	}
	testQuotaOfEncodedKeys(t, func(c *bridge.Config) { c.Formats = func(string) *port.RecordFormat { return format } })
}

func testQuotaOfEncodedKeys(t *testing.T, keys Option) {
	synctest.Test(t, func(t *testing.T) {
		k, raft := NewKafka(), NewRaft()
		small, large := raft.AddNode(t, k, "small", withState, keys, withIndexMemory(512<<10)), raft.AddNode(t, k, "large", withState, keys, withCache(8<<20))
		small.TopicsChanged(TopicMap("orders", 1, 1))
		large.TopicsChanged(TopicMap("orders", 1, 1))
		small.TakeLead()
		time.Sleep(time.Minute)
		exhaustQuota(t, large)
		for _, n := range []*Node{large, small} {
			if _, err := n.Publish(Context(t), longOrder(0)); err != nil {
				t.Errorf("a change of a key that exists, at %s: %v", n.ID, err)
			}
		}
		if all := small.StateTopics(); all[0].Message != "" {
			t.Errorf("%+v", all)
		}
	})
}
