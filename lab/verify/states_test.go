package verify

import (
	"fmt"
	"maps"
	"testing"
)

func (c client) liveAt(offset int64) client {
	return c.add(Event{Kind: Live, Detail: &Detail{At: []Place{{0, posAt(offset)}}}})
}

// liveInEpoch3 adds a `live` in an epoch that begins at offset 10, and of which no client gets a record.
func (c client) liveInEpoch3(seqno uint64) client {
	return c.add(Event{Kind: Live, Detail: &Detail{At: []Place{{0, Pos{3, seqno}}}}})
}

// The judge checks what clients with state get. Kafka has only the newest record of each key.
func TestJudgeStates(t *testing.T) {
	gone := "" // the identity of a record that deletes its key
	for i := 0; gone == ""; i++ {
		if form, _ := valueOf(fmt.Sprint("gone", i)); form == formNull {
			gone = fmt.Sprint("gone", i)
		}
	}
	type want map[Kind]int
	for name, c := range map[string]struct {
		want want
		make func(s *scene)
	}{
		"the state, and each change": {nil, func(s *scene) { s.client("/t/*").begin(Pos{}).msg(4, 5).liveAt(5).msg(6, 7, 8, 9) }},
		"one key":                    {nil, func(s *scene) { s.client("/t/k1").begin(Pos{}).msg(9).liveAt(9) }},
		"only the newest changes after a break": {nil, func(s *scene) {
			s.client("/t/*").begin(Pos{}).msg(2, 3).liveAt(3).cut().resume("n2", posAt(3)).msg(8, 9).liveAt(9)
		}},
		"a deleted key of which the node only knows the position": {nil, func(s *scene) {
			c := s.client("/t/*").begin(Pos{}).msg(8, 9).liveAt(9).cut()
			s.write(gone, "/t/k0")
			c.resume("n2", posAt(9)).msgOf("", "/t/k0", posAt(10)).liveAt(10)
		}},
		"a snapshot that ends in an epoch with only a deleted key": {nil, func(s *scene) {
			s.write("r10", "/t/k0")
			s.write(gone, "/t/k0")
			s.write("r12", "/t/k0")
			s.client("/t/*").begin(Pos{}).msg(9).liveInEpoch3(2).msgAs("r12", Pos{4, 1})
		}},
		"such a snapshot that still has the key": {want{Lost: 1}, func(s *scene) {
			s.write(gone, "/t/k0")
			s.write("r11", "/t/k0")
			s.client("/t/*").begin(Pos{}).msg(8, 9).liveInEpoch3(1).msgAs("r11", Pos{4, 1})
		}},
		"such a snapshot, and a missed change after the tombstone": {want{Lost: 1}, func(s *scene) {
			s.write(gone, "/t/k0")
			s.write("r11", "/t/k0")
			s.write("r12", "/t/k0")
			s.client("/t/*").begin(Pos{}).msg(9).liveInEpoch3(1).msgAs("r12", Pos{4, 2})
		}},
		"such a snapshot, and a missed tombstone in the next epoch": {want{Lost: 1}, func(s *scene) {
			s.write(gone, "/t/k2")
			s.write("r11", "/t/k0")
			s.client("/t/*").begin(Pos{}).msg(8, 9).liveInEpoch3(0).msgAs("r11", Pos{4, 2})
		}},
		"a missed tombstone after the first change that follows such a snapshot": {want{Lost: 1}, func(s *scene) {
			s.write("r10", "/t/k0")
			s.write(gone, "/t/k2")
			s.write("r12", "/t/k0")
			s.client("/t/*").begin(Pos{}).msg(8, 9).liveInEpoch3(0).msgAs("r10", Pos{4, 1}).msgAs("r12", Pos{5, 1})
		}},
		"a missed tombstone after a snapshot whose end is known": {want{Lost: 1}, func(s *scene) {
			s.write(gone, "/t/k2")
			s.write("r11", "/t/k0")
			s.client("/t/*").begin(Pos{}).msg(8, 9).liveAt(9).msgAs("r11", Pos{3, 1})
		}},
		"a change left out and replaced, on a node that was down": {nil, func(s *scene) {
			c := s.client("/t/*").begin(Pos{}).msg(4, 5).liveAt(5)
			s.Outages = []Outage{{Node: "n1", From: s.tick(), To: s.tick()}}
			c.msg(7, 8, 9)
		}},
		"a change left out and replaced, after a compaction": {nil, func(s *scene) {
			c := s.client("/t/*").begin(Pos{}).msg(4, 5).liveAt(5)
			s.Compactions = []Compaction{{s.tick(), map[int32]int64{0: 9}}}
			c.msg(7, 8, 9)
		}},
		"a change left out that the compaction did not remove": {want{Lost: 1}, func(s *scene) {
			c := s.client("/t/*").begin(Pos{}).msg(4, 5).liveAt(5)
			s.Compactions = []Compaction{{s.tick(), map[int32]int64{0: 8}}}
			c.msg(7, 8, 9)
		}},
		"a change left out and replaced, after the cluster read nothing for longer than Kafka spares it": {nil, func(s *scene) {
			c := s.client("/t/*").begin(Pos{}).msg(4, 5).liveAt(5)
			s.now += spared
			c.msg(7, 8, 9)
		}},
		"a client that is behind misses a change that nothing replaces": {want{Lost: 2}, func(s *scene) {
			c := s.client("/t/*").begin(Pos{}).msg(4, 5).liveAt(5)
			s.now += 2 * conflatedAfter
			c.msg(6, 7, 9)
		}},
		"a client that is behind skips a replaced change that another one gets": {nil, func(s *scene) {
			c, other := s.client("/t/*").begin(Pos{}).msg(4, 5).liveAt(5), s.client("/t/*").begin(Pos{}).msg(4, 5).liveAt(5)
			s.now += spared
			c.msg(7, 8, 9)
			other.msg(6, 7, 8, 9)
		}},
		"an older record when live": {want{Lost: 1}, func(s *scene) { s.client("/t/*").begin(Pos{}).msg(2, 5).liveAt(5).msg(6, 7, 8, 9) }},
		"a key less when live":      {want{Lost: 1}, func(s *scene) { s.client("/t/*").begin(Pos{}).msg(5).liveAt(5).msg(6, 7, 8, 9) }},
		"a change missed and replaced": {want{Lost: 1}, func(s *scene) {
			s.client("/t/*").begin(Pos{}).msg(4, 5).liveAt(5).msg(7, 8, 9)
		}},
		"the last change missed": {want{Lost: 1}, func(s *scene) { s.client("/t/*").begin(Pos{}).msg(4, 5).liveAt(5).msg(6, 7, 8) }},
		"a deleted key kept": {want{Lost: 1}, func(s *scene) {
			s.client("/t/*").begin(Pos{}).msg(8, 9).liveAt(9)
			s.write(gone, "/t/k0")
		}},
		"a change twice": {want{OutOfOrder: 1}, func(s *scene) { s.client("/t/*").begin(Pos{}).msg(8, 9).liveAt(9).msg(9) }},
		"an aborted record": {want{Phantom: 1}, func(s *scene) {
			s.Written = append(s.Written, Write{Partition: Partition{topic, 0}, Offset: 10, ID: "x", Outcome: Aborted})
			s.client("/t/*").begin(Pos{}).msg(8, 9).liveAt(9).msgOf("x", "/t/k0", posAt(10))
		}},
		"a gap":      {want{FalseLoss: 1}, func(s *scene) { s.client("/t/*").begin(Pos{}).msg(8, 9).liveAt(9).gap(posAt(9), "evicted") }},
		"never live": {want{NeverThere: 1}, func(s *scene) { s.client("/t/*").begin(Pos{}).msg(8, 9) }},
	} {
		t.Run(name, func(t *testing.T) {
			s := newScene()
			c.make(s)
			newest := map[string]Record{}
			for _, k := range s.Kafka {
				newest[k.Subject] = k
			}
			s.Kafka = nil
			for _, k := range newest {
				s.Kafka = append(s.Kafka, k)
			}
			if r := Judge(throughJSON(t, History{State: &s.History})); !maps.Equal(r.Counts, c.want) {
				t.Errorf("want %v:\n%s", c.want, r.text())
			}
		})
	}
}
