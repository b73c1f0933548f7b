package bridge_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tidewire/tidewire/bridge"
	. "github.com/tidewire/tidewire/bridge/internal/bridgetest"
	"github.com/tidewire/tidewire/bridge/internal/ledger"
)

// This file tests a cluster that lost every disk, and what its clients' positions mean to the new
// cluster.

// dead returns a Kafka whose cluster has read a to e and died. Its last commit was made after b.
func dead(t *testing.T) *Kafka {
	k, r := NewKafka(), NewRaft()
	k.Elect(Orders0, 0)
	n := r.AddNode(t, k, "n1")
	n.TopicsChanged(TopicMap("orders", 1, 1))
	n.TakeLead()
	k.Write(Orders0, "", "a", "b")
	n.WantNext(Orders0, 2)
	k.Commit(n)
	k.Write(Orders0, "", "c", "d", "e")
	n.WantShown(Orders0, "a@1,1", "b@1,2", "c@1,3", "d@1,4", "e@1,5")
	n.Depose()
	return k
}

// reborn returns a new cluster that knows only what Kafka has, and commits what it reads.
func reborn(t *testing.T, k *Kafka, partitions int32) *Node {
	n := mute(t, k, partitions)
	k.CommitAlways(t, n)
	return n
}

// mute returns a new cluster that cannot commit.
func mute(t *testing.T, k *Kafka, partitions int32) *Node {
	n := NewRaft().AddNode(t, k, "n1", func(c *bridge.Config) { c.Start = bridge.StartPolicy{} })
	n.TopicsChanged(TopicMap("orders", partitions, 1))
	n.TakeLead()
	return n
}

// A position from after the last commit keeps its meaning, and new records get a higher epoch. The
// new cluster used to assign new positions, in epoch 2, to the records c to e. The positions that
// clients had were then unknown.
func TestNewClusterKeepsPositionsAfterTheCommit(t *testing.T) {
	k := dead(t)
	k.Write(Orders0, "", "f") // while there was no cluster
	n := reborn(t, k, 1)
	n.WantShown(Orders0, "a@1,1", "b@1,2", "c@1,3", "d@1,4", "e@1,5", "f@1,6")
	n.WantNext(Orders0, 6)
	k.Write(Orders0, "", "g")
	n.WantShown(Orders0, "a@1,1", "b@1,2", "c@1,3", "d@1,4", "e@1,5", "f@1,6", "g@21000,1")
	for s := range bridge.Seqno(7) {
		if o, ok := n.Resumes(At(1, s)); !ok || o != (ledger.Onward{Next: bridge.Offset(s)}) {
			t.Errorf("from 1,%d on: %+v %v", s, o, ok)
		}
	}
	for _, p := range []bridge.Position{At(1, 7), At(2, 0), At(2, 1), At(20000, 3), At(21000, 2)} {
		if o, ok := n.Resumes(p); ok {
			t.Errorf("%v was never assigned, but resolves to %+v", p, o)
		}
	}
	// And again, with nothing read in between and with something.
	k.Commit(n)
	n.Depose()
	n = reborn(t, k, 1)
	n.WantNext(Orders0, 7)
	Eventually(t, func() bool { return len(n.Commits()) > 0 }, func() string { return "the cluster commits nothing: it has not restored the message ids" })
	k.Commit(n)
	n.Depose()
	n = reborn(t, k, 1)
	n.WantNext(Orders0, 7)
	k.Write(Orders0, "", "h")
	n.WantShown(Orders0, "a@1,1", "b@1,2", "c@1,3", "d@1,4", "e@1,5", "f@1,6", "g@21000,1", "h@41000,1")
}

// All disks are lost again before the consumer group accepts a commit of the new cluster, because
// it still waits for its dead members. So a third cluster finds the same commit. It does not know
// the positions that the second one assigned after it. They mean nothing there, and clients that
// have them get the records after the commit again. The second cluster used to wait some ten
// seconds for its first commit before it read anything.
func TestTwoNewClustersFromOneCommit(t *testing.T) {
	for _, counts := range []bool{true, false} {
		first, second := bridge.Epoch(20000), bridge.Epoch(30000)
		if counts {
			first, second = first+adoptedLeap, second+adoptedLeap
		}
		k := dead(t)
		newCluster := func() *Node {
			r := NewRaft()
			r.Counts = counts
			n := r.AddNode(t, k, "n1")
			n.TopicsChanged(TopicMap("orders", 1, 1))
			n.TakeLead()
			return n
		}
		n := newCluster()
		n.WantNext(Orders0, 5)
		k.Write(Orders0, "", "f", "g")
		n.WantShown(Orders0, "a@1,1", "b@1,2", "c@1,3", "d@1,4", "e@1,5", fmt.Sprintf("f@%d,1", first), fmt.Sprintf("g@%d,2", first))
		n.Depose()

		n = newCluster()
		n.WantNext(Orders0, 7)
		k.Write(Orders0, "", "h")
		n.WantShown(Orders0, "a@1,1", "b@1,2", "c@1,3", "d@1,4", "e@1,5", "f@1,6", "g@1,7", fmt.Sprintf("h@%d,1", second))
		for _, p := range []bridge.Position{At(first, 1), At(first, 2)} {
			n.WantResolve(p, bridge.Resolution{Verdict: bridge.Lost, Reason: bridge.ReasonUnknownEpoch, Offset: 2, At: At(1, 2)})
		}
		n.WantResolve(At(1, 7), bridge.Resolution{Verdict: bridge.FromCache, At: At(1, 7)})
	}
}

// A client has c, in an epoch that no commit has. It stays offline while all disks are lost twice.
// The second cluster extends the epoch before that one to e, and commits. The third used to take
// that end for the start of the forgotten epoch, so the client missed d and e.
func TestForgottenPositionAfterTwoLosses(t *testing.T) {
	for name, tc := range map[string]struct{ counts, reads bool }{
		"the second cluster reads a record": {reads: true},
		"it reads nothing":                  {},
		"without numbers, it reads":         {counts: true, reads: true},
		"without numbers, it reads nothing": {counts: true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				k, clock := NewKafka(), tickingClock()
				newCluster := func() *Node {
					time.Sleep(time.Second)
					r := NewRaft()
					r.Counts = tc.counts
					n := r.AddNode(t, k, "n1", clock)
					n.TopicsChanged(TopicMap("orders", 1, 1))
					n.TakeLead()
					synctest.Wait()
					return n
				}
				write := func(n *Node, values ...string) bridge.Position {
					time.Sleep(time.Second)
					k.Write(Orders0, "", values...)
					n.WantNext(Orders0, k.EndOf(Orders0))
					return n.Head()
				}
				continues := func(n *Node, p bridge.Position, want bridge.Offset) {
					t.Helper()
					if res, err := n.Resolve(Context(t), Orders0, p); err != nil || res.Reason != bridge.ReasonUnknownEpoch || res.Offset != want {
						t.Errorf("%v: %+v %v, want offset %d", p, res, err, want)
					}
				}
				n := newCluster()
				write(n, "before")
				n.TakeLead()
				known := write(n, "a", "b")
				k.Commit(n)
				n.TakeLead()
				forgotten := write(n, "c")
				write(n, "d", "e")
				n.Depose()

				n = newCluster()
				continues(n, forgotten, 3) // after b, as the commit says
				extended := n.Head()
				if tc.reads {
					write(n, "f")
				}
				k.Commit(n)
				n.TakeLead()
				end := k.EndOf(Orders0)
				newer := write(n, "g")
				n.Depose()

				n = newCluster()
				continues(n, forgotten, 1)  // from a, the first record of the extended epoch
				if tc.reads || !tc.counts { // else the commit has the epoch of g
					continues(n, newer, end)
				}
				for _, p := range []bridge.Position{known, extended} {
					if res, err := n.Resolve(Context(t), Orders0, p); err != nil || res.Verdict == bridge.Lost {
						t.Errorf("%v: %+v %v", p, res, err)
					}
				}
			})
		})
	}
}

// No commit has the epoch of the second of three clusters. Still, the positions that it assigned
// mean the same to the third one. Clients that had them used to get a gap, and records of the epoch
// before theirs.
func TestThirdClusterKeepsPositionsOfTheSecond(t *testing.T) {
	k := dead(t)
	k.Elect(Orders0, 5)
	newCluster := func() *Node {
		n := NewRaft().AddNode(t, k, "n1")
		n.TopicsChanged(TopicMap("orders", 1, 1))
		n.TakeLead()
		n.WantNext(Orders0, 5)
		Eventually(t, func() bool { return n.Filled() == 0 }, func() string { return "not filled" })
		return n
	}
	n := newCluster()
	log, _ := n.Store.Lookup("orders", 0)
	told := []bridge.Position{n.Head(), log.Bounds().Head}
	n.EmptyCache()
	k.Evict(Orders0, 5)
	res, err := n.Resolve(Context(t), Orders0, At(1, 2)) // the client continues at the end
	if err != nil {
		t.Fatal(err)
	}
	told = append(told, res.At)
	n.Depose()
	n = newCluster()
	for _, p := range told {
		if res, err := n.Resolve(Context(t), Orders0, p); err != nil || res.Verdict != bridge.FromCache {
			t.Errorf("%v: %+v %v", p, res, err)
		}
	}
	k.CommitAlways(t, n)
	k.Write(Orders0, "", "f")
	n.WantShown(Orders0, "f@31000,1")
}

// The coordinator changes before the first record: the epoch in the commits is still used.
func TestNewClusterChangesItsCoordinator(t *testing.T) {
	k := dead(t)
	n := reborn(t, k, 1)
	n.WantNext(Orders0, 5)
	n.TakeLead()
	n.TakeLead()
	k.Write(Orders0, "", "f")
	n.WantShown(Orders0, "a@1,1", "b@1,2", "c@1,3", "d@1,4", "e@1,5", "f@21000,1")
	n.TakeLead()
	k.Write(Orders0, "", "g")
	n.WantShown(Orders0, "a@1,1", "b@1,2", "c@1,3", "d@1,4", "e@1,5", "f@21000,1", "g@21001,1")
}

// The coordinator changed after the last commit, so the positions of its epoch stay unknown for
// ever. The new cluster must not use the number of this epoch again. Otherwise these positions
// would mean other records.
func TestNewClusterReusesNoEpoch(t *testing.T) {
	k, r := NewKafka(), NewRaft()
	n := r.AddNode(t, k, "n1")
	n.TopicsChanged(TopicMap("orders", 1, 1))
	n.TakeLead()
	k.Write(Orders0, "", "a", "b")
	n.WantNext(Orders0, 2)
	k.Commit(n)
	n.TakeLead()
	k.Write(Orders0, "", "c", "d")
	n.WantShown(Orders0, "a@1,1", "b@1,2", "c@2,1", "d@2,2")
	n.Depose()
	n = reborn(t, k, 1)
	n.WantNext(Orders0, 4)
	k.Write(Orders0, "", "e", "f")
	n.WantShown(Orders0, "a@1,1", "b@1,2", "c@1,3", "d@1,4", "e@21000,1", "f@21000,2")
	for _, p := range []bridge.Position{At(2, 1), At(2, 2)} {
		if res, err := n.Resolve(Context(t), Orders0, p); err != nil || res.Reason != bridge.ReasonUnknownEpoch {
			t.Errorf("%v: %+v %v", p, res, err)
		}
	}
}

// Kafka truncated its log while there was no cluster. Positions from after the truncation do not
// mean the records that are there now: the extension ends with the leader epoch of the commit.
func TestNewClusterAfterATruncation(t *testing.T) {
	for name, tc := range map[string]struct {
		cut   bridge.Offset
		known bridge.Seqno // positions of epoch 1 keep their meaning up to here
	}{
		"after the commit":  {3, 3},
		"before the commit": {1, 2},
	} {
		t.Run(name, func(t *testing.T) {
			k := dead(t)
			k.Elect(Orders0, tc.cut)
			k.Write(Orders0, "", "X", "Y", "Z")
			n := reborn(t, k, 1)
			n.WantNext(Orders0, tc.cut+3)
			n.WantShownLast(Orders0, "X@21000,1", "Y@21000,2", "Z@21000,3")
			for s := tc.known + 1; s <= 5; s++ {
				if o, ok := n.Resumes(At(1, s)); ok {
					t.Errorf("1,%d was lost, but resolves to %+v", s, o)
				}
			}
			for s := range tc.known + 1 {
				if o, ok := n.Resumes(At(1, s)); !ok || o.Next != min(bridge.Offset(s), tc.cut) || o.Truncated != (bridge.Offset(s) < 2 && tc.cut < 2) {
					t.Errorf("1,%d resolves to %+v %v", s, o, ok)
				}
			}
		})
	}
}

// Kafka changed its leader cleanly while there was no cluster: all positions stay valid.
func TestNewClusterAfterACleanElection(t *testing.T) {
	k := dead(t)
	k.Elect(Orders0, 5)
	k.Write(Orders0, "", "f")
	n := reborn(t, k, 1)
	n.WantShown(Orders0, "a@1,1", "b@1,2", "c@1,3", "d@1,4", "e@1,5", "f@21000,1")
}

// The topic was created again meanwhile: none of its records had a position.
func TestNewClusterWithAnotherTopic(t *testing.T) {
	k := dead(t)
	k.Do(func() { k.Parts[Orders0] = new(KafkaPartition) })
	k.Write(Orders0, "", "A", "B", "C", "D")
	n := NewRaft().AddNode(t, k, "n1", func(c *bridge.Config) { c.Start = bridge.StartPolicy{} })
	n.TopicsChanged(TopicMap("orders", 1, 2))
	n.TakeLead()
	n.WantNext(Orders0, 4)
	n.WantShownLast(Orders0, "A@21000,1", "B@21000,2", "C@21000,3", "D@21000,4")
	if o, ok := n.Resumes(At(1, 4)); ok {
		t.Errorf("resolves to %+v", o)
	}
}

// The new cluster also knows that a topic's keys are scattered.
func TestNewClusterKnowsThatKeysAreScattered(t *testing.T) {
	k, r := NewKafka(), NewRaft()
	n := r.AddNode(t, k, "n1")
	n.TopicsChanged(TopicMap("orders", 1, 1))
	n.TakeLead()
	n.WantNext(Orders0, 0)
	n.TopicsChanged(TopicMap("orders", 2, 1))
	Eventually(t, func() bool { v, _ := n.Topic("orders"); return v.Scattered }, func() string { return "not scattered" })
	n.WantNext(bridge.TopicPartition{Topic: "orders", Partition: 1}, 0)
	k.Commit(n)
	n.Depose()
	n = reborn(t, k, 2)
	// The commit of partition 0 does not have the growth, so the cluster may start that partition before it knows.
	Eventually(t, func() bool { v, _ := n.Topic("orders"); return v.Scattered },
		func() string { return "the new cluster does not know that the keys are scattered" })
}

// The topic grows while no cluster runs. The new one has not read the records since the last commit, so it must not assume that
// they lack a key that has moved.
func TestGrowthBeforeANewCluster(t *testing.T) {
	k := NewKafka()
	tp := bridge.TopicPartition{Topic: "orders", Partition: bridge.PartitionFor([]byte("k1"), 5)}
	n := NewRaft().AddNode(t, k, "n1")
	n.TopicsChanged(TopicMap("orders", 4, 1))
	n.TakeLead()
	n.WantNext(tp, 0)
	k.Commit(n)
	n.Depose()
	k.Write(tp, "k1", "moved")
	n = reborn(t, k, 5)
	n.WantNext(tp, 1)
	if at, ok := n.BeforeGrowth("orders", []byte("k1"))[tp.Partition]; !ok || at.Seqno != 0 {
		t.Errorf("a reader of the key continues after %v (%v)", at, ok)
	}
}

// Kafka is unreachable while the new cluster starts: a client that resumes is asked to try again.
// It used to get an answer that its position was unknown.
func TestResumeBeforeTheNewClusterHasStarted(t *testing.T) {
	k := dead(t)
	k.Do(func() { k.Away = true })
	n := reborn(t, k, 1)
	Eventually(t, func() bool { return n.Coordinates(0) }, func() string { return "there is no leader" })
	ctx, cancel := context.WithTimeout(Context(t), 50*time.Millisecond)
	defer cancel()
	var wait *bridge.UnavailableError
	if res, err := n.Resolve(ctx, Orders0, At(1, 4)); !errors.As(err, &wait) {
		t.Fatalf("%+v %v", res, err)
	}
	k.Do(func() { k.Away = false })
	n.WantNext(Orders0, 5)
	if res, err := n.Resolve(Context(t), Orders0, At(1, 4)); err != nil || res.Verdict == bridge.Lost {
		t.Fatalf("%+v %v", res, err)
	}
}

// All disks were lost before the first commit, so all earlier positions are unknown. A node that
// does not know yet where the partition starts waits for it, and then answers as the coordinator
// does. The client used to be placed before the first record of the new cluster without a gap.
func TestUnknownToANodeThatIsBehind(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		k, r := NewKafka(), NewRaft()
		r.Counts = false
		k.Do(func() { k.Lives = 1 }) // an earlier cluster, whose epochs had lower numbers
		k.Write(Orders0, "", "a", "b", "c")
		latest := func(c *bridge.Config) { c.Start = bridge.StartPolicy{} }
		n1, n2 := r.AddNode(t, k, "n1", latest), r.AddNode(t, k, "n2", latest)
		for _, n := range []*Node{n1, n2} {
			n.TopicsChanged(TopicMap("orders", 1, 1))
		}
		r.Hold(0, "n2", true)
		n1.TakeLead()
		n1.WantNext(Orders0, 3)
		before := At(10000, 1)
		want, err := n1.Resolve(Context(t), Orders0, before)
		if err != nil || want.Reason != bridge.ReasonUnknownEpoch {
			t.Fatalf("%+v %v", want, err)
		}
		timer := time.AfterFunc(30*time.Millisecond, func() { r.Hold(0, "n2", false) })
		defer timer.Stop()
		n2.WantResolve(before, want)
	})
}

// A partition without records has a position too. It must not mean anything to the next cluster,
// which may find no commits because they have expired or it uses another group. Each cluster used
// to call this position (1,0), so the next one treated it as its own start, and sent no gap.
func TestPositionWithoutRecordsIsOfOneCluster(t *testing.T) {
	k := NewKafka()
	newCluster := func() *Node {
		r := NewRaft()
		r.Counts = false
		n := r.AddNode(t, k, "n1", func(c *bridge.Config) { c.Start = bridge.StartPolicy{} })
		n.TopicsChanged(TopicMap("orders", 1, 1))
		n.TakeLead()
		n.WantNext(Orders0, k.EndOf(Orders0))
		return n
	}
	n := newCluster()
	k.Commit(n)
	n.Depose()
	n = newCluster() // adopts the commit
	had := n.Head()
	n.Depose()
	for range 2 { // the second time from the position that the first one returned
		k.Do(func() { clear(k.Commits) })
		k.Write(Orders0, "", "a")
		n = newCluster()
		res, err := n.Resolve(Context(t), Orders0, had)
		if err != nil || res.Reason != bridge.ReasonUnknownEpoch {
			t.Errorf("%v: %+v %v", had, res, err)
		}
		had = res.At
		n.Depose()
	}
}
