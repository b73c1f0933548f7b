package presence

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/bridge"
)

// These incarnations are in the order of their ids.
const (
	first  incarnation = "1111111111111111"
	second incarnation = "2222222222222222"
	third  incarnation = "3333333333333333"
)

// A testNode is one node with a fake topic of one partition. The test drives it step by step.
type testNode struct {
	*localKeys
	t     *testing.T
	state map[string]bridge.Offset
	head  bridge.Position
	next  bridge.Offset
}

func newTestNode(t *testing.T, self incarnation) *testNode {
	return &testNode{
		localKeys: newLocalKeys(newFailureDetector(self), func(string) int { return 0 }),
		t:         t,
		state:     map[string]bridge.Offset{},
		head:      bridge.Position{Epoch: 1},
	}
}

// produce appends a record to the fake topic, and applies it to the state.
func (s *testNode) produce(key string, value []byte) bridge.PublishResult {
	s.head.Seqno++
	at := bridge.PublishResult{Offset: s.next, Pos: s.head}
	s.next++
	s.state[key] = at.Offset
	if value == nil {
		delete(s.state, key)
	}
	return at
}

// take returns the next write, which must exist.
func (s *testNode) take() write {
	s.t.Helper()
	w, ok := s.localKeys.next(0)
	if !ok {
		s.t.Fatal("there is nothing to write")
	}
	return w
}

// wantWrites performs all queued writes and compares them with want. There "a=1" sets the key a to 1, and "-a"
// deletes it; the keys' suffixes are left out.
func (s *testNode) wantWrites(want ...string) {
	s.t.Helper()
	var got []string
	for w, ok := s.localKeys.next(0); ok; w, ok = s.localKeys.next(0) {
		s.completed(w, s.produce(w.key, w.value))
		name, _, _ := strings.Cut(w.key, "/")
		if w.value == nil {
			got = append(got, "-"+name)
		} else {
			got = append(got, name+"="+string(w.value))
		}
	}
	if !slices.Equal(got, want) {
		s.t.Fatalf("the node writes %q, want %q", got, want)
	}
}

func (s *testNode) reconcile() {
	c := s.beginReconciliation()
	for key, offset := range s.state {
		c.observe([]byte(key), 0, offset)
	}
	c.end([]bridge.Position{s.head})
}

// runIntervals simulates n heartbeat intervals. In each, the node reads a heartbeat of every living incarnation, then
// its own, and then reconciles.
func (s *testNode) runIntervals(n int, living ...incarnation) {
	for range n {
		for _, other := range living {
			s.detector.receive(heartbeat{other, 1})
		}
		s.detector.receive(s.detector.nextHeartbeat())
		s.reconcile()
	}
}

func (s *testNode) set(name, value string) string {
	key := s.detector.self.key([]byte(name), "c")
	s.hold(key, []byte(value), "", nil)
	return key
}

func TestOnlyTheNewestValueIsWritten(t *testing.T) {
	s := newTestNode(t, first)
	s.release(s.set("short", "1"))
	key := s.set("a", "1")
	slow := s.take()
	s.set("a", "2")
	s.set("a", "3")
	// No second write of the key starts while one is in flight.
	s.wantWrites()
	s.completed(slow, s.produce(slow.key, slow.value))
	s.wantWrites("a=3")
	s.runIntervals(3)
	s.wantWrites()
	s.release(key)
	s.wantWrites("-a")
	s.runIntervals(2)
	if len(s.entries) > 0 || s.held != 0 || s.pending != 0 || s.needsHeartbeats() {
		t.Errorf("the node still has %d entries, %d held and %d pending", len(s.entries), s.held, s.pending)
	}
}

func TestLateWritesAreUndone(t *testing.T) {
	s := newTestNode(t, first)
	key := s.set("a", "1")
	late := s.take()
	s.failed(late)
	s.set("a", "2")
	s.wantWrites("a=2")
	s.produce(late.key, late.value)
	s.runIntervals(1)
	s.wantWrites("a=2")

	s.release(key)
	s.wantWrites("-a")
	s.produce(late.key, late.value)
	s.runIntervals(2)
	s.wantWrites("-a")
	s.runIntervals(2)
	s.wantWrites()
}

func TestKeysReturnToATopicThatIsCreatedAgain(t *testing.T) {
	s := newTestNode(t, first)
	s.next = 1000
	s.set("a", "1")
	s.wantWrites("a=1")
	s.state, s.next, s.head = map[string]bridge.Offset{}, 0, bridge.Position{Epoch: 2}
	s.runIntervals(1)
	s.wantWrites("a=1")
}

func TestLaggingNodeRewritesNothing(t *testing.T) {
	s := newTestNode(t, first)
	s.set("a", "1")
	s.completed(s.take(), bridge.PublishResult{Offset: 7, Pos: bridge.Position{Epoch: 1, Seqno: 8}})
	s.runIntervals(3)
	s.wantWrites()
}

func TestChangesDuringAReconciliationCauseNoRepair(t *testing.T) {
	s := newTestNode(t, first)
	s.runIntervals(1)
	gone := s.set("gone", "1")
	s.wantWrites("gone=1")
	c, offset := s.beginReconciliation(), s.state[gone]
	s.release(gone)
	s.set("new", "1")
	s.wantWrites("-gone", "new=1")
	c.observe([]byte(gone), 0, offset)
	c.end([]bridge.Position{s.head})
	s.wantWrites()
}

func TestNodeWhoseHeartbeatsAreLostRepairsNothing(t *testing.T) {
	s := newTestNode(t, first)
	key := s.set("a", "1")
	s.wantWrites("a=1")
	s.runIntervals(1)
	s.detector.nextHeartbeat()
	s.detector.nextHeartbeat()
	s.produce(key, nil)
	s.reconcile()
	s.wantWrites()
	s.runIntervals(1)
	s.wantWrites("a=1")
}

// withOrphan returns a node that has just seen two keys: one of the third incarnation, and one of another
// producer.
func withOrphan(t *testing.T, self incarnation) *testNode {
	s := newTestNode(t, self)
	s.produce(third.key([]byte("orphan"), "c"), []byte("1"))
	s.produce("foreign/1", []byte("1"))
	s.reconcile()
	return s
}

func TestKeysOfADeadIncarnationAreDeleted(t *testing.T) {
	s := withOrphan(t, first)
	if !s.needsHeartbeats() {
		t.Fatal("a node without holders would never detect a dead one")
	}
	s.runIntervals(2*deadAfterHeartbeats, third)
	s.wantWrites()
	s.runIntervals(deadAfterHeartbeats - 2) // the last interval above has counted too
	s.wantWrites()
	s.runIntervals(1)
	s.wantWrites("-orphan")
	s.runIntervals(1)
	if len(s.detector.peers) > 0 || s.needsHeartbeats() {
		t.Errorf("the node tracks %d incarnations, or still writes heartbeats", len(s.detector.peers))
	}
}

func TestSecondNodeWaitsForTheFirst(t *testing.T) {
	s := withOrphan(t, second)
	s.runIntervals(deadAfterHeartbeats+standbyHeartbeats-1, first)
	s.wantWrites()
	s.runIntervals(1, first)
	s.wantWrites("-orphan")
}

// A standby node must not join in while the first node makes progress, or most tombstones would be written
// twice.
func TestSecondNodeWaitsWhileTheFirstMakesProgress(t *testing.T) {
	s := withOrphan(t, second)
	const intervals = 2 * (deadAfterHeartbeats + standbyHeartbeats)
	for i := range intervals {
		s.produce(third.key([]byte("slow"), fmt.Sprint(i)), []byte("1"))
	}
	s.reconcile()
	for i := range intervals {
		s.produce(third.key([]byte("slow"), fmt.Sprint(i)), nil)
		s.runIntervals(1, first)
		s.wantWrites()
	}
	s.runIntervals(2, first)
	s.wantWrites("-orphan")
}

func TestIncarnationThatReturnsKeepsItsRemainingKeys(t *testing.T) {
	s := withOrphan(t, first)
	s.runIntervals(deadAfterHeartbeats)
	s.detector.receive(heartbeat{third, 9})
	s.wantWrites()
}

// While Kafka or the network hangs, no heartbeat is read back. Afterwards a node may read many of its own at
// once, before its peers have had time to write one. That must not make the peers look dead.
func TestDelayedHeartbeatsCountOnce(t *testing.T) {
	s := withOrphan(t, first)
	var heldUp []heartbeat
	for range 10 * deadAfterHeartbeats {
		heldUp = append(heldUp, s.detector.nextHeartbeat())
		s.reconcile()
	}
	for _, b := range heldUp {
		s.detector.receive(b)
	}
	s.reconcile()
	s.wantWrites()
}

func TestOrphanedAndLocalKeysAlternate(t *testing.T) {
	s := withOrphan(t, first)
	s.runIntervals(deadAfterHeartbeats)
	s.set("a", "1")
	s.set("b", "1")
	s.wantWrites("-orphan", "a=1", "b=1")
}

func TestPendingWritesAreLimited(t *testing.T) {
	s := newTestNode(t, first)
	for i := range maxPending {
		s.set(fmt.Sprint(i), "1")
	}
	if s.hold("one more", []byte("1"), "", nil) {
		t.Error("a new key was taken")
	}
	if !s.hold(first.key([]byte("0"), "c"), []byte("2"), "", nil) || s.queued(0) != maxPending {
		t.Errorf("a new value was refused, or %d writes wait", s.queued(0))
	}
}
