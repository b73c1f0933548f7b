package removals

import (
	"fmt"
	"testing"
)

func TestRemovalAffectsOnlyItsDependents(t *testing.T) {
	var l Log
	member := Dependencies{Hash("members", []byte("anna/1"))}
	thread := Dependencies{Hash("team-of", []byte("7/1/7")), member[0]}
	want := func(when string, since Version, ofMember, ofThread bool) {
		t.Helper()
		if l.Affects(member, since) != ofMember || l.Affects(thread, since) != ofThread || l.Affects(Dependencies{}, since) {
			t.Errorf("%s: want %t and %t, and no effect on a permission without a rule", when, ofMember, ofThread)
		}
	}
	l.Add("members", []byte("ben/1"))
	want("another key", 0, false, false)
	l.Add("team-of", []byte("7/1/7"))
	want("one key", 0, false, true)
	checked := l.Version()
	want("after the check", checked, false, false)
	l.Add("members", nil)
	want("any key", checked, true, true)
}

func TestSimilarKeysRarelyCollide(t *testing.T) {
	var l Log
	const removed, kept = 100, 20_000
	for i := range removed {
		l.Add("members", fmt.Appendf(nil, "user%d/7", kept+i))
	}
	affected := 0
	for i := range kept {
		if l.Affects(Dependencies{Hash("members", fmt.Appendf(nil, "user%d/7", i))}, 0) {
			affected++
		}
	}
	if affected > removed {
		t.Errorf("%d removals affect %d other permissions", removed, affected)
	}
}
