package presence

import (
	"slices"
	"testing"
)

// checksIn makes ticks, ends each check as the arguments say, and returns the ticks that had one.
func (s *testNode) checksIn(ticks int, deleted, failed bool) (at []int) {
	for i := 1; i <= ticks; i++ {
		s.tick()
		for s.queued(0) > 0 {
			s.take().check.checked(deleted, failed)
			at = append(at, i)
		}
	}
	return at
}

func TestPreviousKeyWaitsForTheNewOne(t *testing.T) {
	s := newTestNode(t, first)
	s.replace(second.key([]byte("a"), "c"), s.set("a", "1"))
	s.failed(s.take())
	slow := s.take()
	if at := s.checksIn(100, false, false); at != nil {
		t.Fatalf("there were checks at %v, before the new key was written", at)
	}
	s.completed(slow, s.produce(slow.key, slow.value))
	if at := s.checksIn(4, false, true); !slices.Equal(at, []int{2, 3, 4}) {
		t.Errorf("the checks that failed were at %v", at)
	}
	if at := s.checksIn(100, false, false); !slices.Equal(at, []int{1, 3, 7, 15, 31, 63}) || len(s.replacements) > 0 {
		t.Errorf("the checks were at %v, and %d replacements are left", at, len(s.replacements))
	}
}

func TestKeyThatKeepsComingBackIsLeftAlone(t *testing.T) {
	s := newTestNode(t, first)
	s.replace(second.key([]byte("a"), "c"), s.set("a", "1"))
	s.wantWrites("a=1")
	if at := s.checksIn(100, true, false); len(at) != maxDeletions {
		t.Errorf("the key was deleted at %v", at)
	}
}

func TestOnlyAKeyOfTheSameSubjectIsReplaced(t *testing.T) {
	s := newTestNode(t, first)
	key := s.set("a", "1")
	for _, previous := range []string{key, "", "a", "a/1", HeartbeatKey, second.key([]byte("b"), "c"), second.key([]byte("a/b"), "c"), second.key([]byte("a"), "c/d")} {
		s.replace(previous, key)
		if len(s.replacements) > 0 {
			t.Fatalf("%s would replace %q", key, previous)
		}
	}
}

func TestReplacedKeyIsNotRestored(t *testing.T) {
	s := newTestNode(t, first)
	idle := s.set("idle", "1")
	s.wantWrites("idle=1")
	busy := s.set("busy", "1")
	late := s.take()
	for _, key := range []string{idle, busy} {
		s.produce(key, nil)
		s.replaced(key)
	}
	s.completed(late, s.produce(late.key, late.value))
	s.wantWrites("-busy")
	s.runIntervals(3)
	s.wantWrites()
	if len(s.entries) > 0 || s.held != 0 {
		t.Errorf("the node still has %d entries, and holds %d", len(s.entries), s.held)
	}
}
