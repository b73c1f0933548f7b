package presence

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/bridge"
)

// Runs, in the order of their names.
const (
	first  run = "1111111111111111"
	second run = "2222222222222222"
	third  run = "3333333333333333"
)

// A story is one node with a topic of one partition, which the test moves step by step.
type story struct {
	*book
	t     *testing.T
	state map[string]bridge.Offset
	head  bridge.Position
	next  bridge.Offset
}

func newStory(t *testing.T, self run) *story {
	return &story{
		book:  newBook(newRoster(self), func(string) int { return 0 }),
		t:     t,
		state: map[string]bridge.Offset{},
		head:  bridge.Position{Epoch: 1},
	}
}

// land puts a record into the topic.
func (s *story) land(key string, value []byte) bridge.PublishResult {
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
func (s *story) take() write {
	s.t.Helper()
	w, ok := s.book.next(0)
	if !ok {
		s.t.Fatal("there is nothing to write")
	}
	return w
}

// writes carries out all writes that wait, and compares them with want: "a=1" is a value, and "-a" a
// deletion, of a key whose subject has the key a.
func (s *story) writes(want ...string) {
	s.t.Helper()
	var got []string
	for w, ok := s.book.next(0); ok; w, ok = s.book.next(0) {
		s.wrote(w, s.land(w.key, w.value))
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

func (s *story) compare() {
	c := s.beginComparison()
	for key, offset := range s.state {
		c.meet([]byte(key), 0, offset)
	}
	c.end([]bridge.Position{s.head})
}

// rounds lets the node beat, read its beat after one of each living run, and compare.
func (s *story) rounds(n int, living ...run) {
	for range n {
		for _, other := range living {
			s.roster.hear(beat{other, 1})
		}
		s.roster.hear(s.roster.nextBeat())
		s.compare()
	}
}

func (s *story) set(name, value string) string {
	key := s.roster.self.key([]byte(name), "c")
	s.hold(key, []byte(value), "", nil)
	return key
}

func TestOnlyTheNewestValueIsWritten(t *testing.T) {
	s := newStory(t, first)
	s.release(s.set("short", "1"))
	key := s.set("a", "1")
	slow := s.take()
	s.set("a", "2")
	s.set("a", "3")
	s.writes() // not beside the one that is under way
	s.wrote(slow, s.land(slow.key, slow.value))
	s.writes("a=3")
	s.rounds(3)
	s.writes()
	s.release(key)
	s.writes("-a")
	s.rounds(2)
	if len(s.entries) > 0 || s.held != 0 || s.pending != 0 || s.needsBeats() {
		t.Errorf("the book still has %d entries, %d held and %d pending", len(s.entries), s.held, s.pending)
	}
}

func TestLateWritesAreUndone(t *testing.T) {
	s := newStory(t, first)
	key := s.set("a", "1")
	late := s.take()
	s.failed(late)
	s.set("a", "2")
	s.writes("a=2")
	s.land(late.key, late.value)
	s.rounds(1)
	s.writes("a=2")

	s.release(key)
	s.writes("-a")
	s.land(late.key, late.value)
	s.rounds(2)
	s.writes("-a")
	s.rounds(2)
	s.writes()
}

func TestKeysReturnToATopicThatIsCreatedAgain(t *testing.T) {
	s := newStory(t, first)
	s.next = 1000
	s.set("a", "1")
	s.writes("a=1")
	s.state, s.next, s.head = map[string]bridge.Offset{}, 0, bridge.Position{Epoch: 2}
	s.rounds(1)
	s.writes("a=1")
}

func TestNodeThatLagsRepeatsNothing(t *testing.T) {
	s := newStory(t, first)
	s.set("a", "1")
	s.wrote(s.take(), bridge.PublishResult{Offset: 7, Pos: bridge.Position{Epoch: 1, Seqno: 8}})
	s.rounds(3)
	s.writes()
}

func TestChangesDuringAComparisonAreNoDifference(t *testing.T) {
	s := newStory(t, first)
	s.rounds(1)
	gone := s.set("gone", "1")
	s.writes("gone=1")
	c, offset := s.beginComparison(), s.state[gone]
	s.release(gone)
	s.set("new", "1")
	s.writes("-gone", "new=1")
	c.meet([]byte(gone), 0, offset)
	c.end([]bridge.Position{s.head})
	s.writes()
}

func TestNodeThatIsNotHeardDoesNotFightForItsKeys(t *testing.T) {
	s := newStory(t, first)
	key := s.set("a", "1")
	s.writes("a=1")
	s.rounds(1)
	s.roster.nextBeat()
	s.roster.nextBeat()
	s.land(key, nil)
	s.compare()
	s.writes()
	s.rounds(1)
	s.writes("a=1")
}

// withGhost returns a node that has just found a key of the third run, and one that no node has written.
func withGhost(t *testing.T, self run) *story {
	s := newStory(t, self)
	s.land(third.key([]byte("ghost"), "c"), []byte("1"))
	s.land("foreign/1", []byte("1"))
	s.compare()
	return s
}

func TestKeysOfASilentRunAreDeleted(t *testing.T) {
	s := withGhost(t, first)
	if !s.needsBeats() {
		t.Fatal("a node without holders would never judge")
	}
	s.rounds(2*silentBeats, third)
	s.writes()
	s.rounds(silentBeats - 2) // the last round above has counted too
	s.writes()
	s.rounds(1)
	s.writes("-ghost")
	s.rounds(1)
	if len(s.roster.others) > 0 || s.needsBeats() {
		t.Errorf("the node remembers %d runs, or still beats", len(s.roster.others))
	}
}

func TestSecondNodeWaitsForTheFirst(t *testing.T) {
	s := withGhost(t, second)
	s.rounds(silentBeats+standbyBeats-1, first)
	s.writes()
	s.rounds(1, first)
	s.writes("-ghost")
}

// On a busy cluster the second node once joined the first, and wrote most deletions a second time.
func TestSecondNodeWaitsWhileTheFirstGetsOn(t *testing.T) {
	s := withGhost(t, second)
	const rounds = 2 * (silentBeats + standbyBeats)
	for i := range rounds {
		s.land(third.key([]byte("slow"), fmt.Sprint(i)), []byte("1"))
	}
	s.compare()
	for i := range rounds {
		s.land(third.key([]byte("slow"), fmt.Sprint(i)), nil)
		s.rounds(1, first)
		s.writes()
	}
	s.rounds(2, first)
	s.writes("-ghost")
}

func TestRunThatReturnsKeepsWhatIsLeft(t *testing.T) {
	s := withGhost(t, first)
	s.rounds(silentBeats)
	s.roster.hear(beat{third, 9})
	s.writes()
}

// While Kafka or the network hangs, no beat returns. Afterwards a node may read many of its own at once,
// before the others had time for one.
func TestBeatsThatWereHeldUpCountOnce(t *testing.T) {
	s := withGhost(t, first)
	var heldUp []beat
	for range 10 * silentBeats {
		heldUp = append(heldUp, s.roster.nextBeat())
		s.compare()
	}
	for _, b := range heldUp {
		s.roster.hear(b)
	}
	s.compare()
	s.writes()
}

func TestGhostsAndHoldsTakeTurns(t *testing.T) {
	s := withGhost(t, first)
	s.rounds(silentBeats)
	s.set("a", "1")
	s.set("b", "1")
	s.writes("-ghost", "a=1", "b=1")
}

func TestWaitingWritesAreLimited(t *testing.T) {
	s := newStory(t, first)
	for i := range maxWaiting {
		s.set(fmt.Sprint(i), "1")
	}
	if s.hold("one more", []byte("1"), "", nil) {
		t.Error("a new key was taken")
	}
	if !s.hold(first.key([]byte("0"), "c"), []byte("2"), "", nil) || s.waiting(0) != maxWaiting {
		t.Errorf("a new value was refused, or %d writes wait", s.waiting(0))
	}
}
