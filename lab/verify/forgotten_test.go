package verify

import "testing"

// The cluster had assigned positions in epoch 2. Then it comes back with older disks, which only
// know offsets 0 to 4, in epoch 1. It reads the later records again, in epoch 3.
func TestJudgeOfDisksThatCameBackOlder(t *testing.T) {
	again := func(offset int64) Pos { return Pos{3, uint64(offset) - 4} }
	read := func(c client, offsets ...int64) {
		for _, o := range offsets {
			c.msgAs(c.Kafka[o].ID, again(o))
		}
	}
	for name, tc := range map[string]struct {
		run  func(s *scene, c client)
		want map[Kind]int
	}{
		"a gap, and everything since then again": {func(s *scene, c client) {
			read(c.notRecovered(posAt(4), "unknown_epoch"), 5, 6, 7, 8, 9)
		}, nil},
		"a gap in an epoch without records, and everything again": {func(s *scene, c client) {
			c = c.notRecovered(Pos{7, 0}, "unknown_epoch")
			for o := range int64(10) {
				c.msgAs(c.Kafka[o].ID, Pos{8, uint64(o) + 1})
			}
		}, nil},
		"a gap, and records that Kafka has are left out": {func(s *scene, c client) {
			read(c.notRecovered(again(8), "unknown_epoch"), 9)
		}, map[Kind]int{FalseLoss: 1}},
		"no gap, and a record is missing": {func(s *scene, c client) {
			read(c.resume("n1", again(8)), 9)
		}, map[Kind]int{Lost: 1}},
		"the same records again, without a gap": {func(s *scene, c client) {
			read(c.resume("n1", posAt(4)), 5, 6, 7, 8, 9)
		}, map[Kind]int{Repeated: 3}},
	} {
		s := newScene()
		c := s.client("/t/*").begin(Pos{}).msg(0, 1, 2, 3, 4, 5, 6, 7).cut()
		s.Forgot = append(s.Forgot, s.tick())
		tc.run(s, c)
		r := Judge(s.History)
		for kind, n := range r.Counts {
			if n != tc.want[kind] {
				t.Errorf("%s: %d of %s, want %d\n%s", name, n, kind, tc.want[kind], r.text())
			}
		}
		for kind, n := range tc.want {
			if r.Counts[kind] != n {
				t.Errorf("%s: %d of %s, want %d\n%s", name, r.Counts[kind], kind, n, r.text())
			}
		}
		s.Forgot = nil
		if r := Judge(s.History); r.Clean() {
			t.Errorf("%s: the judge finds no breach, though no disk came back older", name)
		}
	}
}

// A client that was offline during two losses may get records again, but must miss none.
func TestJudgeOfDisksThatWereLostTwice(t *testing.T) {
	for name, tc := range map[string]struct {
		between, gap, clean bool
		after               int64 // the offset after which it resumes
	}{
		"too early":             {gap: true, after: 1, clean: true},
		"too late":              {gap: true, after: 8},
		"without a gap":         {after: 8},
		"it resumed in between": {between: true, gap: true, after: 8},
	} {
		s := newScene()
		c := s.client("/t/*").begin(Pos{}).msg(0, 1, 2, 3, 4).cut()
		s.Forgot = append(s.Forgot, s.tick())
		if tc.between {
			c = c.resume("n1", posAt(4)).cut()
		}
		s.Forgot = append(s.Forgot, s.tick())
		if tc.gap {
			c = c.notRecovered(posAt(tc.after), "unknown_epoch")
		} else {
			c = c.resume("n1", posAt(tc.after))
		}
		for o := tc.after + 1; o <= 9; o++ {
			c.msg(o)
		}
		if r := Judge(s.History); r.Clean() != tc.clean {
			t.Errorf("%s: clean is %v\n%s", name, r.Clean(), r.text())
		}
	}
}

// A topic is created again, and has other records at the same offsets. Then the disks come back
// older. What the cluster reads now may have a new position or the one that it had, but not one
// that another record had.
func TestJudgeOfOldDisksAndATopicCreatedAgain(t *testing.T) {
	for name, tc := range map[string]struct {
		epoch uint64 // of what the cluster reads after its disks came back
		want  bool
	}{
		"an epoch that was never used": {4, true},
		"an epoch of the old topic":    {2, false},
		"the epoch of the new topic":   {3, true}, // the same offsets again, so the same records
	} {
		s := newScene()
		c := s.client("/t/*").begin(Pos{}).msg(0, 1, 2, 3, 4, 5, 6, 7, 8, 9)
		s.remove(Recreated, 0, 0)
		read := func(epoch uint64, ids ...string) {
			for i, id := range ids {
				c.msgAs(id, Pos{epoch, uint64(i) + 1})
			}
		}
		s.write("n0", "/t/k0")
		s.write("n1", "/t/k1")
		c.gap(Pos{3, 0}, string(Truncated))
		read(3, "n0", "n1")
		c.cut()
		s.Forgot = append(s.Forgot, s.tick())
		s.write("n2", "/t/k0")
		c.notRecovered(Pos{tc.epoch, 0}, "unknown_epoch")
		read(tc.epoch, "n0", "n1", "n2")
		if r := Judge(s.History); r.Clean() != tc.want || !tc.want && r.Counts[Disagree] == 0 {
			t.Errorf("%s: clean %v, want %v\n%s", name, r.Clean(), tc.want, r.text())
		}
	}
}

// Kafka has deleted all records of two epochs, but the producers know their offsets. So the judge
// can still tell that there is no breach.
func TestJudgeOfOldDisksAndDeletedRecords(t *testing.T) {
	s := newScene()
	s.client("/t/*").begin(Pos{}).msg(0, 1, 2, 3, 4, 5, 6, 7, 8, 9)
	s.remove(Deleted, 0, 10)
	s.Forgot = append(s.Forgot, s.tick())
	if r := Judge(s.History); !r.Clean() {
		t.Error(r.text())
	}
}

// A publish gets no answer before the disks are lost, and Kafka deletes its record. So no node
// knows it when it is repeated, and it is written a second time. That is a breach only if no disk
// was lost.
func TestJudgeOfAPublishThatNobodyRemembers(t *testing.T) {
	s := newScene()
	c := s.client("/t/*").begin(Pos{}).all().msgOf("w", "/t/k0", posAt(10))
	s.remove(Deleted, 0, 11)
	s.Forgot = append(s.Forgot, s.tick())
	for i, id := range []string{"n", "w"} {
		s.Kafka = append(s.Kafka, Record{Partition: Partition{topic, 0}, Offset: 11 + int64(i), ID: id, Subject: "/t/k0", TS: s.Began.Add(s.tick()).UnixMilli()})
		c.msgAs(id, Pos{3, uint64(i) + 1})
	}
	if r := Judge(s.History); !r.Clean() {
		t.Error(r.text())
	}
	s.Forgot = nil
	if r := Judge(s.History); r.Clean() {
		t.Error("the judge finds no breach, though no disk was lost")
	}
}

// The only record that a client has of an epoch is one that Kafka has twice. That is no breach.
func TestJudgeOfOldDisksAndAnEpochWithOneMessage(t *testing.T) {
	s := newScene()
	c := s.client("/t/*").begin(Pos{}).all()
	s.Forgot = append(s.Forgot, s.tick())
	s.remove(Recreated, 0, 1000)
	for offset := range int64(2) {
		s.Kafka = append(s.Kafka, Record{Partition: Partition{topic, 0}, Offset: offset, ID: "w", Mid: "w", Subject: "/t/k0", TS: s.Began.Add(s.tick()).UnixMilli()})
	}
	c.gap(Pos{3, 0}, "truncated").msgAs("w", Pos{3, 1})
	if r := Judge(s.History); !r.Clean() {
		t.Error(r.text())
	}
}

// No client has a record of the new topic yet, so only the removal shows that there is one. That is
// no breach.
func TestJudgeOfOldDisksAndANewTopicThatNobodyRead(t *testing.T) {
	s := newScene()
	c := s.client("/t/*").begin(Pos{}).msg(0, 1, 2, 3, 4, 5)
	c.Subscribers[c.i].Events[4].Prev = Pos{1, 1} // r2 comes after r0
	c.leave()
	s.Forgot = append(s.Forgot, s.tick())
	s.remove(Recreated, 0, 0)
	s.write("n0", "/t/k1")
	s.write("n1", "/t/k0")
	if r := Judge(s.History); !r.Clean() {
		t.Error(r.text())
	}
}
