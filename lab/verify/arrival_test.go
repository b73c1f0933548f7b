package verify

import "testing"

// Only the first delivery of one of the run's records makes a run wait longer.
func TestLastArrival(t *testing.T) {
	s := newScene()
	s.client("/t/*").begin(Pos{}).msg(0, 1)
	late := s.client("/t/*").begin(Pos{}).msg(0)
	want := s.now
	late.msg(0).msgOf("of another producer", "/t/k0", Pos{9, 9}).live()
	if got := s.lastArrival(); got != want {
		t.Errorf("the last arrival is at %s, want %s", got, want)
	}
	if got := (&History{State: &s.History}).lastArrival(); got != want {
		t.Errorf("the last arrival with state is at %s, want %s", got, want)
	}
}
