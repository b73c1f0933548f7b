package verify

import "testing"

// A publisher repeated an acknowledged message right after its topic was created again. The cluster
// wrote it to the new topic, as guarantee I5 says, and the judge called that a second copy.
func TestRepeatAfterKafkaLostTheFirstCopy(t *testing.T) {
	for name, c := range map[string]struct {
		removal Removal
		inKafka []int64 // the offsets of the copies that are left
		repeats []int64 // the offsets at which it was written after the first copy, which had 10
		doubled int
	}{
		"into a new topic":       {Removal{Kind: Recreated}, []int64{2}, []int64{2}, 0},
		"into a truncated log":   {Removal{Kind: Truncated, From: 8}, []int64{9}, []int64{9}, 0},
		"twice into a new topic": {Removal{Kind: Recreated}, []int64{2, 3}, []int64{2, 3}, 1},
		"into the old topic":     {Removal{Kind: Recreated}, nil, []int64{11}, 1},
		"after retention":        {Removal{Kind: Deleted, To: 11}, []int64{11}, []int64{11}, 1},
	} {
		part := Partition{topic, 0}
		c.removal.Partition = part
		p := Publish{Topic: topic, ID: "p", Mid: "p"}
		for _, offset := range append([]int64{10}, c.repeats...) {
			p.Attempts = append(p.Attempts, Attempt{Outcome: Acked, Offset: offset, Pos: posAt(offset)})
		}
		h := History{Removed: []Removal{c.removal}, Publishes: []Publish{p}}
		for _, offset := range c.inKafka {
			h.Kafka = append(h.Kafka, Record{Partition: part, Offset: offset, ID: "p", Mid: "p"})
		}
		doubled := 0
		for _, b := range Judge(h).Breaches {
			if b.Kind == AckedTwice {
				doubled++
			}
		}
		if doubled != c.doubled {
			t.Errorf("%s: %d second copies, want %d", name, doubled, c.doubled)
		}
	}
}

// A topic that is created again starts without message ids, also without those whose records retention had deleted.
func TestRetryAfterRetention(t *testing.T) {
	for name, c := range map[string]struct {
		isRecreated bool
		duplicates  int
	}{
		"into the same topic": {false, 1},
		"into a new topic":    {true, 0},
	} {
		t.Run(name, func(t *testing.T) {
			s := newScene()
			p := s.publish("p", "/t/k0")
			subscriber := s.client("/t/*").begin(Pos{}).all()
			s.remove(Deleted, 0, 11)
			pos := posAt(11)
			if c.isRecreated {
				s.remove(Recreated, 0, 0)
				subscriber.gap(Pos{3, 0}, "truncated")
				pos = Pos{3, 12}
			}
			s.Kafka = append(s.Kafka, Record{Partition: Partition{topic, 0}, Offset: 11, ID: p.ID, Subject: p.Subject, Mid: p.Mid})
			p.Attempts = append(p.Attempts, Attempt{Sent: s.tick(), Answered: s.tick(), Outcome: Acked, Offset: 11, Pos: pos})
			s.write("next", "/t/k1")
			subscriber.msgAs(p.ID, pos).msgAs("next", Pos{pos.Epoch, pos.Seqno + 1})

			r := Judge(s.History)
			if r.Counts[AckedTwice] != c.duplicates || r.Counts[Doubled] != c.duplicates || len(r.Breaches) != 2*c.duplicates {
				t.Errorf("want %d written twice, and as many delivered twice:\n%s", c.duplicates, r.text())
			}
		})
	}
}
