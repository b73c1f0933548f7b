package verify

import (
	"fmt"
	"maps"
	"reflect"
	"testing"
)

// A removal excuses only what it removed. The judge still finds records that nodes lose, repeat or
// disagree on in a topic that was truncated or created again.
func TestBreachesBesideRemovals(t *testing.T) {
	type want map[Kind]int
	// truncated removes the last two of ten records, and writes two others there, which c gets.
	truncated := func(s *scene) (c client) {
		c = s.client("/t/*").begin(Pos{}).all()
		s.remove(Truncated, 8, 1000)
		s.write("new8", "/t/k0")
		s.write("new9", "/t/k1")
		return c.gap(Pos{3, 0}, "truncated").msgAs("new8", Pos{3, 1}).msgAs("new9", Pos{3, 2})
	}
	recreated := func(s *scene) (c client) {
		c = s.client("/t/*").begin(Pos{}).all()
		s.remove(Recreated, 0, 1000)
		s.write("new0", "/t/k0")
		s.write("new1", "/t/k1")
		return c.gap(Pos{3, 0}, "truncated").msgAs("new0", Pos{3, 1}).msgAs("new1", Pos{3, 2})
	}
	for name, c := range map[string]struct {
		want want
		make func(s *scene)
	}{
		"truncated, two positions in one epoch": {want{Disagree: 1}, func(s *scene) {
			truncated(s)
			s.client("/t/*").begin(Pos{3, 1}).msgAs("new9", Pos{3, 7})
		}},
		"truncated, what was acknowledged and lost is stamped again": {want{Disagree: 1, Repeated: 1}, func(s *scene) {
			truncated(s).msgAs("r9", Pos{3, 3})
		}},
		"truncated, two positions of what was lost": {want{Disagree: 1}, func(s *scene) {
			s.client("/t/*").begin(posAt(8)).msgAs("r9", Pos{1, 80}).leave()
			truncated(s)
		}},
		"truncated, the next epoch stamps the new records again": {want{Disagree: 2}, func(s *scene) {
			truncated(s)
			s.client("/t/*").begin(Pos{3, 0}).msgAs("new8", Pos{4, 1}).msgAs("new9", Pos{4, 2})
		}},
		"truncated, a record that was kept is stamped again": {want{Disagree: 1}, func(s *scene) {
			c := s.client("/t/*").begin(Pos{}).all()
			s.remove(Truncated, 9, 1000)
			s.Removed[0].From = 8 // it is not known exactly where the truncation began
			s.write("new9", "/t/k1")
			c.gap(Pos{3, 0}, "truncated").msgAs("new9", Pos{3, 2})
			s.client("/t/*").begin(posAt(7)).gap(posAt(7), "truncated").msgAs("r8", Pos{3, 1}).msgAs("new9", Pos{3, 2})
		}},
		"truncated, a later position that is known before": {want{Disagree: 2}, func(s *scene) {
			s.unanswered("r9")
			c := s.client("/t/*").begin(Pos{}).all()
			s.client("/t/*").begin(posAt(8)).msgAs("r9", Pos{3, 2}).leave()
			s.remove(Truncated, 8, 1000)
			s.write("new8", "/t/k0")
			s.write("r9", "/t/k1")
			c.gap(Pos{3, 0}, "truncated").msgAs("new8", Pos{3, 1})
		}},
		"truncated, two earlier places": {want{Disagree: 1, Repeated: 1}, func(s *scene) {
			c := s.client("/t/*").begin(Pos{}).all().msgOf("w", "/t/k0", posAt(11)).msgOf("w", "/t/k0", posAt(12))
			s.remove(Truncated, 8, 1000)
			s.write("w", "/t/k0")
			c.gap(Pos{3, 0}, "truncated").msgAs("w", Pos{3, 1})
		}},
		"truncated, two positions in one epoch while it is not over": {want{Disagree: 1}, func(s *scene) {
			truncated(s)
			s.client("/t/*").begin(Pos{3, 1}).msgAs("new9", Pos{3, 7})
			s.Removed[0].Ended = s.tick()
		}},
		"truncated, two positions of what was acknowledged while it began and lost": {want{Disagree: 1}, func(s *scene) {
			began := s.tick()
			s.write("w", "/t/k0")
			s.client("/t/*").begin(posAt(9)).msgAs("w", Pos{1, 80}).leave()
			c := s.client("/t/*").begin(Pos{}).all()
			s.remove(Truncated, 8, 1000)
			s.Removed[0].Began = began
			s.write("new8", "/t/k0")
			c.gap(Pos{3, 0}, "truncated").msgAs("new8", Pos{3, 1})
		}},
		"created again, two positions in one epoch": {want{Disagree: 1}, func(s *scene) {
			recreated(s)
			s.client("/t/*").begin(Pos{3, 1}).msgAs("new1", Pos{3, 7})
		}},
		"created again, an earlier position that is known after": {want{Disagree: 1, Repeated: 1}, func(s *scene) {
			recreated(s).msgAs("new1", posAt(9))
		}},
		"created again, a publish of the topic before that waited for a majority": {nil, func(s *scene) {
			c, sent := s.client("/t/*").begin(Pos{}).all(), s.tick()
			s.remove(Recreated, 0, 1000)
			s.write("new0", "/t/k0")
			p := s.publish("p", "/t/k1")
			p.Attempts[0].Pos = Pos{3, 2}
			p.Attempts = append([]Attempt{{Sent: sent, Node: "n1", Outcome: Unknown}}, p.Attempts...)
			c.msgAs("p", posAt(10)).gap(Pos{3, 0}, "truncated").msgAs("new0", Pos{3, 1}).msgAs("p", Pos{3, 2})
		}},
		"created again, the next epoch stamps the new records again": {want{Disagree: 2, Repeated: 2}, func(s *scene) {
			recreated(s).msgAs("new0", Pos{4, 1}).msgAs("new1", Pos{4, 2})
		}},
		"created again, two positions in the topic before": {want{Disagree: 1}, func(s *scene) {
			s.client("/t/*").begin(posAt(8)).msgAs("r9", Pos{1, 80}).leave()
			recreated(s)
		}},
		"created again, a place beyond the end of the topic before": {want{Disagree: 1, Lost: 2, Undeclared: 1}, func(s *scene) {
			s.client("/t/*").begin(posAt(8)).msgOf("w", "/t/k0", posAt(5000)).leave() // and so it never got others
			c := recreated(s)
			s.write("w", "/t/k0")
			c.msgAs("w", Pos{3, 3})
		}},
		"created again, published since and not in Kafka": {want{AckedLost: 1}, func(s *scene) {
			recreated(s)
			s.publish("p", "/t/k0").Attempts[0].Pos = Pos{3, 3}
			s.Kafka = s.Kafka[:2]
		}},
		"created again, a record beyond its end that was never written": {want{Phantom: 1}, func(s *scene) {
			c := s.client("/t/*").begin(Pos{}).all().msgAs("x", posAt(5000))
			s.remove(Recreated, 0, 1000)
			s.write("new0", "/t/k0")
			c.gap(Pos{3, 0}, "truncated").msgAs("new0", Pos{3, 1})
		}},
		"truncated again, and declared only once": {want{Undeclared: 1}, func(s *scene) {
			all := truncated(s)
			// This client's position is before both truncations, and only the first one is declared
			// to it.
			c := s.client("/t/*").begin(Pos{}).msg(0, 1, 2, 3, 4, 5).gap(posAt(5), "truncated")
			s.remove(Truncated, 9, 1000)
			s.write("newer9", "/t/k1")
			all.gap(Pos{4, 0}, "truncated").msgAs("newer9", Pos{4, 1})
			c.msg(6, 7).msgAs("new8", Pos{3, 1}).msgAs("newer9", Pos{4, 1})
		}},
		"declared before it was truncated": {want{FalseLoss: 1}, func(s *scene) {
			s.client("/t/*").begin(Pos{}).all().gap(posAt(9), "truncated")
			s.remove(Truncated, 10, 1000)
		}},
	} {
		t.Run(name, func(t *testing.T) {
			s := newScene()
			c.make(s)
			if r := Judge(throughJSON(t, s.History)); !reflect.DeepEqual(want(r.Counts), c.want) {
				t.Errorf("found %v, want %v:\n%s", r.Counts, c.want, r.text())
			}
		})
	}
}

// Kafka deletes records that no client got. The epoch that begins after them ends without a record,
// so only the gap that declares the loss names this epoch.
func TestJudgeOfALossBeforeAnEmptyEpoch(t *testing.T) {
	deleted := func(s *scene, c client) client {
		s.write("r10", "/t/k0")
		s.write("r11", "/t/k1")
		s.write("r12", "/t/k0")
		s.remove(Deleted, 0, 12)
		return c
	}
	for name, tc := range map[string]struct {
		run  func(s *scene, c client)
		want map[Kind]int
	}{
		"declared": {func(s *scene, c client) {
			deleted(s, c).gap(Pos{3, 0}, "evicted").msgAs("r12", Pos{4, 1})
		}, nil},
		"declared by a resume": {func(s *scene, c client) {
			deleted(s, c.cut()).notRecovered(Pos{3, 0}, "evicted").msgAs("r12", Pos{4, 1})
		}, nil},
		"not declared": {func(s *scene, c client) {
			deleted(s, c).msgAs("r12", Pos{4, 1})
		}, map[Kind]int{Undeclared: 2}},
		"declared, and one more is missing": {func(s *scene, c client) {
			deleted(s, c)
			s.write("r13", "/t/k1")
			c.gap(Pos{3, 0}, "evicted").msgAs("r13", Pos{4, 2})
		}, map[Kind]int{Lost: 1}},
	} {
		for _, forgets := range []bool{false, true} {
			for _, again := range []bool{false, true} {
				s := newScene()
				if again {
					s.Removed = append(s.Removed, Removal{Partition: Partition{topic, 0}, Kind: Recreated, To: 1000, Ended: 1})
				}
				tc.run(s, s.client("/t/*").begin(Pos{}).all())
				if forgets {
					s.Forgot = append(s.Forgot, s.tick())
				}
				if r := Judge(s.History); !maps.Equal(r.Counts, tc.want) {
					t.Errorf("%s, disks lost: %v, created again before: %v: found %v, want %v:\n%s", name, forgets, again, r.Counts, tc.want, r.text())
				}
			}
		}
	}
}

// A topic is created again, and Kafka deletes its first records before a client gets them. Records
// of the old topic had the same offsets.
func TestJudgeOfANewTopicThatLosesItsFirstRecords(t *testing.T) {
	for _, declared := range []bool{true, false} {
		s := newScene()
		s.client("/t/k1").begin(Pos{}).msg(1, 3, 5, 7, 9).leave()
		c := s.client("/t/*").begin(Pos{}).all()
		s.remove(Recreated, 0, 1000)
		for i := range 4 {
			s.write(fmt.Sprintf("n%d", i), "/t/k1")
		}
		s.remove(Deleted, 0, 3)
		if declared {
			c.gap(Pos{3, 0}, "evicted")
		}
		c.msgAs("n3", Pos{3, 1})
		want := map[Kind]int{Undeclared: 3}
		if declared {
			want = nil
		}
		if r := Judge(s.History); !maps.Equal(r.Counts, want) {
			t.Errorf("declared: %v: found %v, want %v:\n%s", declared, r.Counts, want, r.text())
		}
	}
}
