package bridge_test

import (
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/tidewire/tidewire/bridge"
	. "github.com/tidewire/tidewire/bridge/internal/bridgetest"
	"github.com/tidewire/tidewire/bridge/port"
)

// eventFor returns a publish with the message id "event", whose value is its key.
func eventFor(key string) bridge.PublishRequest {
	req := Pub("event", key)
	req.Key = []byte(key)
	return req
}

// Only the first subject in each partition used to be written, and the others were acknowledged as its duplicates.
func TestOneMidForManySubjectsAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		k := NewKafka()
		n := PublishNode(t, k, NewRaft())
		release := make(chan struct{})
		k.OnProduce = func(_ bridge.TopicPartition, r bridge.Record) (bool, error) {
			<-release
			if string(r.Key) == "refused" {
				return false, &bridge.RejectedError{Err: errors.New("no")}
			}
			return true, nil
		}
		var wg sync.WaitGroup
		wg.Go(func() { _, _ = n.Publish(Context(t), eventFor("refused")) })
		synctest.Wait()
		const subjects = 50
		for i := range 3 * subjects {
			wg.Go(func() {
				key := fmt.Sprint(i % subjects)
				if res, err := n.Publish(Context(t), eventFor(key)); err != nil || k.Values(Orders0)[res.Offset] != key {
					t.Errorf("%s: %+v, %v", key, res, err)
				}
			})
		}
		synctest.Wait()
		close(release)
		wg.Wait()
		synctest.Wait()
		if shown := n.Shown(Orders0); k.Writes != subjects || len(shown) != subjects {
			t.Errorf("%d writes, and subscribers get %v", k.Writes, shown)
		}
	})
}

// Kafka's other consumers recognize a duplicate by its message id, so all attempts of a message must have the same one.
// If the first attempt did not wait for the other subject, it would get a derived id, and the second the client's.
func TestAttemptsHaveOneIDAfterAnotherSubjectWasRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		k := NewKafka()
		n := PublishNode(t, k, NewRaft())
		refuse := make(chan struct{})
		var ids []string
		k.OnProduce = func(_ bridge.TopicPartition, r bridge.Record) (bool, error) {
			if string(r.Key) == "refused" {
				<-refuse
				return false, &bridge.RejectedError{Err: errors.New("no")}
			}
			for _, h := range r.Headers {
				if h.Key == port.HeaderMid {
					ids = append(ids, string(h.Value))
				}
			}
			if len(ids) == 1 { // This write may still reach Kafka, after the retry has looked for it.
				return false, errors.New("no answer")
			}
			return true, nil
		}
		var wg sync.WaitGroup
		for _, key := range []string{"refused", "ben"} {
			wg.Go(func() { _, _ = n.LocalPublish(Context(t), Orders0, eventFor(key)) })
			synctest.Wait()
		}
		close(refuse)
		wg.Wait()
		MustPublish(t, n.Bridge, eventFor("ben"))
		if len(ids) != 2 || ids[0] != ids[1] {
			t.Errorf("the attempts have the ids %q", ids)
		}
	})
}

// Later releases must derive the same id, or they would write a retry again.
func TestHeadersOfAReusedMid(t *testing.T) {
	k := NewKafka()
	n := PublishNode(t, k, NewRaft())
	MustPublish(t, n.Bridge, eventFor("anna"))
	MustPublish(t, n.Bridge, eventFor("ben"))
	var got string
	k.Locked(func() { got = fmt.Sprintf("%s", k.Part(Orders0).Records[1].Headers[:3]) })
	if want := "[{tidewire-reused-mid event} {tidewire-mid be4a86ef77cf9f0d62e0c02184d0b4e4} {tidewire-user u}]"; got != want {
		t.Errorf("%s, want %s", got, want)
	}
}

// loseAllDisks replaces a node by one that has only its commits.
func loseAllDisks(t *testing.T, k *Kafka, n *Node) *Node {
	k.Commit(n)
	n.Depose()
	n = NewRaft().AddNode(t, k, "n1")
	n.TopicsChanged(TopicMap("orders", 1, 1))
	n.TakeLead()
	k.CommitAlways(t, n)
	return n
}

func TestReusedMidAfterAllDisksAreLost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		k := NewKafka()
		n := PublishNode(t, k, NewRaft())
		MustPublish(t, n.Bridge, eventFor("anna"))
		MustPublish(t, n.Bridge, eventFor("ben"))
		n.WantNext(Orders0, 2)
		n = loseAllDisks(t, k, n)
		for i, key := range []string{"anna", "ben", "chloe"} {
			if res := MustPublish(t, n.Bridge, eventFor(key)); res.Offset != bridge.Offset(i) || res.Duplicate != (i < 2) {
				t.Errorf("%s: %+v", key, res)
			}
		}
	})
}

// A dead coordinator's write for another subject reaches Kafka just before this one. Both have the client's id.
func TestDelayedWriteTakesTheMid(t *testing.T) {
	k := NewKafka()
	n := PublishNode(t, k, NewRaft())
	k.OnProduce = func(bridge.TopicPartition, bridge.Record) (bool, error) {
		late := MidRecord(0, "u", "event")
		late.Key, late.Value = []byte("anna"), []byte("anna")
		k.Do(func() { k.Part(Orders0).Append(late); k.OnProduce = nil })
		return true, nil
	}
	req := eventFor("ben")
	req.Ack = bridge.AckReplicated
	for range 2 {
		if res := MustPublish(t, n.Bridge, req); res.Pos != At(1, 2) {
			t.Errorf("%+v", res)
		}
	}
	n.WantShown(Orders0, "anna@1,1", "ben@1,2")
}

// Kafka has one id for several subjects, and a message under both of its ids. Subscribers get each message once, also
// from a cluster that has lost all disks.
func TestMidsInKafkaAreRelabeled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		k := NewKafka()
		write := func(mid string, keys ...string) {
			k.Do(func() {
				for _, key := range keys {
					r := MidRecord(0, "u", mid)
					r.Key, r.Value = []byte(key), []byte(key)
					if mid != "event" {
						r.Headers = append(r.Headers, bridge.Header{Key: "tidewire-reused-mid", Value: []byte("event")})
					}
					k.Part(Orders0).Append(r)
				}
			})
		}
		n := PublishNode(t, k, NewRaft())
		write("event", "anna", "ben", "ben", "anna")
		write("derived", "anna")
		n.WantNext(Orders0, 5)
		n.WantShown(Orders0, "anna@1,1", "ben@1,2")
		n = loseAllDisks(t, k, n)
		n.WantShown(Orders0, "anna@1,1", "ben@1,2")
		write("event", "anna", "ben", "chloe")
		n.WantNext(Orders0, 8)
		if shown := n.Shown(Orders0); len(shown) != 3 || !strings.HasPrefix(shown[2], "chloe@") {
			t.Error(shown)
		}
	})
}

func TestReusedMidWithKeySchemas(t *testing.T) {
	n := PublishNode(t, NewKafka(), NewRaft(), WithSchemaKeys(NewSchemaRegistry("A", "B")))
	for schema := range uint32(2) {
		for i, key := range []string{"anna", "ben"} {
			res, err := n.LocalPublish(Context(t), Orders0, eventFor(Written(1+schema, key)))
			if err != nil || res.Offset != bridge.Offset(i) {
				t.Errorf("%s with schema %d: %+v, %v", key, 1+schema, res, err)
			}
		}
	}
	if res, err := n.LocalPublish(Context(t), Orders0, eventFor(Written(2, "ANNA"))); !errors.Is(err, port.ErrUncertain) {
		t.Errorf("another encoding with another schema: %+v, %v", res, err)
	}
}

func TestReusedMidAfterTheTopicGrew(t *testing.T) {
	n := PublishNode(t, NewKafka(), NewRaft())
	const subjects = 8
	for i := range subjects {
		MustPublish(t, n.Bridge, eventFor(fmt.Sprint(i)))
	}
	n.WantNext(Orders0, subjects)
	n.TopicsChanged(TopicMap("orders", 4, 1))
	Eventually(t, func() bool { v, _ := n.Topic("orders"); return v.Scattered }, func() string { return "the topic is not scattered" })
	for i := range subjects {
		if res := MustPublish(t, n.Bridge, eventFor(fmt.Sprint(i))); !res.Duplicate || res.Offset != bridge.Offset(i) {
			t.Errorf("%d: %+v", i, res)
		}
	}
}
