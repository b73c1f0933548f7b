package bridge_test

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tidewire/tidewire/bridge"
	. "github.com/tidewire/tidewire/bridge/internal/bridgetest"
	"github.com/tidewire/tidewire/bridge/internal/ledger"
	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
)

// A keyStorm has a coordinator without an index of keys, a voter with one, and an edge that asks this voter.
type keyStorm struct {
	t                   *testing.T
	r                   *rand.Rand
	k                   *Kafka
	raft                *Raft
	leader, voter, edge *Node
	dir                 string
	topicID             byte
	partitions          int32
	template            string // The voter has this mapping, and the edge may have another.
	limit               int64  // The voter's index may take so many bytes.
	lines               []string
	skipped             int // The answers have let readers skip so many offsets.
}

var stormTemplates = []string{"${value.to[*]}/${key}", "${value.to[*]}", "${key}/x"}

// The first limit is the default, under which files are merged. The others have room for only some of the files.
var stormLimits = []int64{0, 6 << 10, 12 << 10}

// The index may only let a reader skip what a scan would not have given it: no record of its subject, and no gap. That
// must hold through kills, damaged files, snapshots, retention, compaction, aborted transactions, truncations,
// unreadable records, re-created and grown topics, seeks, changed mappings, merges and evictions. In the end the
// backfill covers everything.
func TestStormOfSkips(t *testing.T) {
	simnet.Seeds(t, 12, func(t *testing.T, seed uint64) {
		s := &keyStorm{t: t, r: rand.New(rand.NewPCG(seed, 0)), k: NewKafka(), raft: NewRaft(), dir: t.TempDir(), topicID: 1, partitions: 1}
		s.run()
		if t.Failed() {
			t.Log(strings.Join(s.lines, "\n"))
		}
	})
}

func (s *keyStorm) run() {
	s.k.Elect(Orders0, 0)
	s.write() // These records are from before the first start.
	s.raft.Counts, s.raft.KeyIndexOf, s.template = false, "voter", stormTemplates[0]
	s.leader = s.raft.AddNode(s.t, s.k, "leader", tickingClock(), func(c *bridge.Config) { c.Start = bridge.StartPolicy{} })
	s.leader.TopicsChanged(s.topics())
	s.leader.TakeLead()
	settle()
	s.limit = stormLimits[s.r.IntN(len(stormLimits))]
	s.voter, s.edge = s.join("voter", s.dir), s.join("edge", "")
	for i := 0; i < 40 && !s.t.Failed(); i++ {
		s.write()
		synctest.Wait()
		s.breakSomething()
		settle()
		for range 3 {
			s.check([]*Node{s.voter, s.edge}[s.r.IntN(2)])
		}
	}
	if s.skipped == 0 {
		s.t.Error("no answer has skipped anything")
	}
	if s.limit > 0 {
		s.limit = 0
		s.restart()
	}
	s.checkBackfill()
}

func (s *keyStorm) topics() map[string]bridge.TopicMeta {
	return TopicMap("orders", s.partitions, s.topicID)
}

// join starts a node from the leader's snapshot.
func (s *keyStorm) join(id bridge.NodeID, dir string) *Node {
	if dir != "" {
		s.seedSecret(filepath.Join(dir, "secret"))
	}
	n := s.raft.HeldNode(s.t, s.k, id, WithMapping(s.t, "by-customer=orders:"+s.template), func(c *bridge.Config) {
		c.KeyIndexDir, c.KeyIndexFileEntries, c.KeyIndexBytes, c.MaxSince = dir, 100, s.limit, 100*365*24*time.Hour
	})
	n.TopicsChanged(s.topics())
	s.raft.Join(s.t, n, s.leader)
	settle()
	return n
}

// seedSecret keeps the index from choosing its hashes at random, so that a seed always damages the same entries.
func (s *keyStorm) seedSecret(path string) {
	_, err := os.Stat(path)
	if err != nil {
		err = os.WriteFile(path, fmt.Appendf(nil, "%032d", s.r.Uint64()), 0o600)
	}
	if err != nil {
		s.t.Fatal(err)
	}
}

func (s *keyStorm) write() {
	s.k.Do(func() {
		p := s.k.Part(Orders0)
		for range 10 + s.r.IntN(40) {
			to := fmt.Sprintf("%d,%d", s.r.IntN(30), 30+s.r.IntN(5))
			if s.r.IntN(150) == 0 { // A record with too many subjects is a gap.
				to = strings.Trim(strings.ReplaceAll(fmt.Sprint(s.r.Perm(ledger.MaxKeys+1)), " ", ","), "[]")
			}
			r := bridge.Record{Key: fmt.Appendf(nil, "%d/%d", s.r.IntN(30), s.r.IntN(2)), Value: fmt.Appendf(nil, `{"to":[%s]}`, to)}
			if s.r.IntN(10) == 0 { // Some of these are duplicates, which the ledger drops.
				r.Headers = []bridge.Header{{Key: bridge.HeaderMid, Value: fmt.Append(nil, s.r.IntN(50))}}
			}
			p.Append(r)
			if s.r.IntN(20) == 0 { // An aborted transaction and its marker leave offsets without records.
				p.End += 1 + bridge.Offset(s.r.IntN(5))
			}
		}
	})
}

func (s *keyStorm) breakSomething() {
	var start, end bridge.Offset
	s.k.Do(func() { start, end = s.k.Part(Orders0).Start, s.k.Part(Orders0).End })
	some := start + bridge.Offset(s.r.Int64N(int64(end-start)))
	changeTopics := func() {
		for _, n := range []*Node{s.leader, s.voter, s.edge} {
			n.TopicsChanged(s.topics())
		}
	}
	faults := []struct {
		name string
		do   func()
	}{
		{"nothing", func() {}},
		{"a new term", func() { s.leader.Depose(); s.leader.TakeLead() }},
		{"retention", func() { s.k.Evict(Orders0, start+(some-start)/4) }},
		{"compaction", func() { settle(); s.k.Compact(Orders0, some, s.r) }},
		{"an unreadable record", func() { s.k.Damage(Orders0, end, true); s.write() }},
		{"a truncation", func() { settle(); s.k.Elect(Orders0, max(some, end-60)) }},
		{"growth", func() { s.partitions++; changeTopics() }},
		{"a seek", func() {
			settle()
			_ = s.leader.LocalSeek(Context(s.t), 0, "orders", time.Now().Add(-time.Duration(s.r.IntN(100))*time.Second))
		}},
		{"the topic is created again", func() {
			s.k.Do(func() { s.k.Parts[Orders0] = new(KafkaPartition) })
			s.k.Elect(Orders0, 0)
			s.topicID++
			changeTopics()
		}},
		{"a kill", s.restart},
		{"a kill and a damaged file", func() { s.damage(); s.restart() }},
		{"a damaged file", s.damage},
		{"another mapping on the voter", func() { s.template = stormTemplates[s.r.IntN(len(stormTemplates))]; s.restart() }},
		{"another limit", func() { s.limit = stormLimits[s.r.IntN(len(stormLimits))]; s.restart() }},
		{"the voter falls behind", func() {
			s.raft.Hold(0, "voter", true)
			s.write()
			settle()
			s.raft.Join(s.t, s.voter, s.leader)
		}},
	}
	fault := faults[s.r.IntN(len(faults))]
	s.lines = append(s.lines, fmt.Sprintf("offsets %d to %d: %s", start, end, fault.name))
	fault.do()
}

// restart gives a new voter the files as they are at this moment.
func (s *keyStorm) restart() {
	synctest.Wait()
	image := s.t.TempDir()
	if err := os.CopyFS(image, os.DirFS(s.dir)); err != nil {
		s.t.Fatal(err)
	}
	s.voter.Stop()
	s.dir, s.voter = image, s.join("voter", image)
}

func (s *keyStorm) damage() {
	synctest.Wait()
	names, _ := filepath.Glob(filepath.Join(s.dir, "*"))
	if len(names) == 0 {
		return
	}
	name := names[s.r.IntN(len(names))]
	b, err := os.ReadFile(name)
	if err == nil && len(b) > 0 && s.r.IntN(3) > 0 {
		b[s.r.Uint64()%uint64(len(b))]++
		err = os.WriteFile(name, b, 0o600)
	} else {
		err = os.Remove(name)
	}
	if err != nil {
		s.t.Fatal(err)
	}
}

// check follows the answers for a random subject from a random offset to the head, and compares each with a scan.
func (s *keyStorm) check(n *Node) {
	tp := bridge.TopicPartition{Topic: []string{"orders", "by-customer"}[s.r.IntN(2)]}
	key, isPrefix := fmt.Append(nil, s.r.IntN(30)), s.r.IntN(2) == 0
	if isPrefix {
		key = append(key, '/')
	} else if tp.Topic == "orders" {
		key = append(key, "/0"...)
	}
	if !isPrefix {
		s.checkBackwards(n, tp, key)
	}
	s.follow(n, tp, key, isPrefix, s.r.Float64(), func(c port.Candidates, from bridge.Offset, at bridge.Position) {
		if c.Coverage == port.Sparse {
			s.compare(n, tp, from, at, c, func(k []byte) bool { return bytes.Equal(k, key) || isPrefix && bytes.HasPrefix(k, key) })
		}
	})
}

// checkBackwards follows the steps of a search from the head, and compares each with a scan. Unless it says why it has
// stopped, the search must reach Kafka's first record.
func (s *keyStorm) checkBackwards(n *Node, tp bridge.TopicPartition, key []byte) {
	l, scale := ledgerOf(n, tp), n.Replica.StartedPartition(tp).Scale
	start, _ := s.k.Earliest(Context(s.t), Orders0)
	for at, end := l.Head(), l.Next(); ; {
		step, err := n.Earlier(Context(s.t), tp, key, at, 1+s.r.IntN(8))
		if err != nil {
			s.t.Fatalf("%s, %s: the search before %v: %v", n.ID, tp.Topic, at, err)
		}
		if step.Coverage == port.Sparse {
			from := offsetAfter(l, step.From)
			if step.End != end || from >= end {
				s.t.Fatalf("%s, %s: the step before %v should end at %d: %+v", n.ID, tp.Topic, at, end, step)
			}
			if step.Gap == "" {
				s.compare(n, tp, max(from, scale.Edge(start)), step.From, step.Candidates, func(k []byte) bool { return bytes.Equal(k, key) })
			}
			at, end = step.From, from
		}
		if step.Stops {
			if step.Limited == "" && end > scale.Edge(start) {
				s.t.Errorf("%s, %s: the search ends at %d without a reason, but Kafka begins at %d", n.ID, tp.Topic, end, start)
			}
			return
		}
	}
}

func offsetAfter(l *ledger.Ledger, at bridge.Position) bridge.Offset {
	for _, e := range l.Epochs() {
		if e.Epoch == at.Epoch {
			return e.First + bridge.Offset(at.Seqno)
		}
	}
	next, _ := l.UnreadOffset(at)
	return next
}

func ledgerOf(n *Node, tp bridge.TopicPartition) (copied *ledger.Ledger) {
	n.Replica.StartedPartition(tp).View(func(l *ledger.Ledger) { copied = l.Clone() })
	return copied
}

// follow empties a partition's cache, and visits the answers for a reader that starts after a share of Kafka's log.
func (s *keyStorm) follow(n *Node, tp bridge.TopicPartition, key []byte, isPrefix bool, share float64, visit func(port.Candidates, bridge.Offset, bridge.Position)) {
	p := n.Replica.StartedPartition(tp)
	emptyCache(n, tp)
	l := ledgerOf(n, tp)
	start, _ := s.k.Earliest(Context(s.t), Orders0)
	from := p.Scale.Edge(start)
	for from += bridge.Offset(share * float64(l.Next()-from)); from < l.Next(); {
		at := l.BeforeAny(from)
		c := n.Candidates(Context(s.t), tp, key, isPrefix, at, from)
		if c.End <= from {
			s.t.Fatalf("%s: the answer from %d ends at %d", n.ID, from, c.End)
		}
		visit(c, from, at)
		from = c.End
	}
}

func (s *keyStorm) compare(n *Node, tp bridge.TopicPartition, from bridge.Offset, at bridge.Position, c port.Candidates, matches func([]byte) bool) {
	s.skipped += int(c.End-from) - len(c.List)
	isCandidate := func(pos bridge.Position) bool {
		if n := len(c.List); n > 0 && pos == c.AtEnd && c.List[n-1].Offset+bridge.Offset(c.List[n-1].After.Seqno-c.List[n-1].Before.Seqno) == c.End {
			return true // The end of an epoch has a second position, in the next one.
		}
		return slices.ContainsFunc(c.List, func(c port.Candidate) bool { return pos.After(c.Before) && !pos.After(c.After) })
	}
	ctx, cancel := context.WithTimeout(s.t.Context(), time.Minute)
	defer cancel()
	err := n.Replay(ctx, tp, from, bridge.FetchOptions{}, func(run bridge.Replayed) error {
		for _, r := range run.Records {
			if matches(r.Key) && r.Pos.After(at) && !r.Pos.After(c.AtEnd) && !isCandidate(r.Pos) {
				s.t.Errorf("%s, %s: a reader skips %q at offset %d, %v: %+v", n.ID, tp.Topic, r.Key, r.Offset, r.Pos, c)
			}
		}
		isWithin := run.At.After(at) && !run.At.After(c.AtEnd)
		if run.Gap != "" && isWithin && !isCandidate(run.At) {
			s.t.Errorf("%s, %s: a reader skips the gap at %v: %+v", n.ID, tp.Topic, run.At, c)
		}
		if !c.AtEnd.After(run.At) {
			return bridge.ErrStop
		}
		return nil
	})
	if err != nil {
		s.t.Errorf("%s, %s: the scan from %d: %v", n.ID, tp.Topic, from, err)
	}
}

// checkBackfill lets readers pass through the log, which finds damaged files and starts the backfills. Soon a reader
// must scan only where the ledger has no positions.
func (s *keyStorm) checkBackfill() {
	var uncovered []bridge.Offset
	for range 6 {
		uncovered = nil
		s.follow(s.voter, Orders0, []byte("0/0"), false, 0, func(c port.Candidates, from bridge.Offset, _ bridge.Position) {
			_, hasPosition := ledgerOf(s.voter, Orders0).Epochs().Position(from)
			if c.Coverage == port.NotCovered && hasPosition {
				uncovered = append(uncovered, from)
			}
		})
		if uncovered == nil {
			return
		}
		time.Sleep(10 * time.Minute)
	}
	s.t.Errorf("the ranges from the offsets %d on are still not covered", uncovered)
}
