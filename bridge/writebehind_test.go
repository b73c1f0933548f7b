package bridge_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tidewire/tidewire/bridge"
	. "github.com/tidewire/tidewire/bridge/internal/bridgetest"
	"github.com/tidewire/tidewire/bridge/internal/ledger"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
)

// A powerRig is a cluster of one whose unsynced entries can be lost. It remembers every position that was shown.
type powerRig struct {
	t       *testing.T
	kafka   *Kafka
	raft    *Raft
	node    *Node
	clock   Option
	written int
	values  map[string]string // by position
}

func newPowerRig(t *testing.T) *powerRig {
	p := &powerRig{t: t, kafka: NewKafka(), raft: NewRaft(), clock: tickingClock(), values: map[string]string{}}
	p.raft.Counts = false
	p.kafka.Elect(Orders0, 0) // so that records have a leader epoch
	p.start()
	return p
}

func (p *powerRig) start() {
	p.node = p.raft.AddNode(p.t, p.kafka, "n1", p.clock)
	p.node.TopicsChanged(TopicMap("orders", 1, 1))
	p.node.TakeLead()
	p.settle()
}

// settle lets the node read all records, and checks that no position has meant two of them.
func (p *powerRig) settle() {
	p.t.Helper()
	time.Sleep(time.Second)
	p.node.WantNext(Orders0, p.kafka.EndOf(Orders0))
	for _, shown := range p.node.Shown(Orders0) {
		value, at, _ := strings.Cut(shown, "@")
		if strings.HasPrefix(value, "GAP:") {
			continue
		}
		if was, ok := p.values[at]; ok && was != value {
			p.t.Errorf("position %s was that of %s, and is that of %s now", at, was, value)
		}
		p.values[at] = value
	}
}

// produce writes records with values that no other record has.
func (p *powerRig) produce(count int) {
	for range count {
		p.written++
		p.kafka.Write(Orders0, "", fmt.Sprint("v", p.written))
	}
}

func (p *powerRig) write(count int) {
	p.produce(count)
	p.settle()
}

// cutPower loses the unsynced entries, and calls meanwhile before the node starts again.
func (p *powerRig) cutPower(meanwhile func()) {
	p.node.Stop()
	p.raft = p.raft.AfterPowerCut()
	meanwhile()
	p.start()
}

func (p *powerRig) unsynced() (entries int) {
	g := p.raft.Group(0)
	g.Locked(func() { entries = len(g.Log) - g.Synced })
	return entries
}

// next returns the offset at which a reader continues, and whether the ledger knows its position.
func (p *powerRig) next(at bridge.Position) (o bridge.Offset, known bool) {
	p.node.Replica.StartedPartition(Orders0).View(func(l *ledger.Ledger) {
		var onward ledger.Onward
		_, onward, known = l.Resolve(at)
		o = onward.Next
	})
	return o, known
}

func TestWhichBatchesWaitForASync(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPowerRig(t)
		for _, step := range []struct {
			name   string
			before func()
		}{
			{"the first batch", func() {}},
			{"the first batch of a coordinator", func() { p.node.TakeLead() }},
			{"the first batch of a leader epoch", func() { p.kafka.Elect(Orders0, p.kafka.EndOf(Orders0)) }},
		} {
			step.before()
			p.write(1)
			if p.unsynced() != 0 {
				t.Errorf("%s was not synced", step.name)
			}
			p.write(1)
			if p.unsynced() != 1 {
				t.Errorf("the batch after %s was synced", step.name)
			}
		}
	})
}

// A stalledLog commits nothing once isStalled is set, and sends to synced whether each proposal asked for a sync.
type stalledLog struct {
	Replicator
	isStalled atomic.Bool
	synced    chan bool
	ended     chan struct{}
}

func (l *stalledLog) Propose(g bridge.GroupID, entry []byte) bridge.Future {
	if !l.isStalled.Load() {
		return l.Replicator.Propose(g, entry)
	}
	l.synced <- true
	return l
}

func (l *stalledLog) ProposeUnsynced(g bridge.GroupID, term bridge.Term, entry []byte) bridge.Future {
	if !l.isStalled.Load() {
		return l.Replicator.ProposeUnsynced(g, term, entry)
	}
	l.synced <- false
	return l
}

func (l *stalledLog) Wait() (any, error) {
	<-l.ended
	return nil, bridge.ErrNotCoordinator
}

// A skip makes the ledger forget its leader epoch, so a recovery could not continue over the batch after it. That batch
// may be proposed before the skip is applied, while the ledger still has the leader epoch.
func TestBatchAfterASkipWaitsForASync(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		kafka, raft := NewKafka(), NewRaft()
		kafka.Elect(Orders0, 0)
		log := &stalledLog{Replicator: Replicator{Raft: raft, Node: "n1"}, synced: make(chan bool, 16), ended: make(chan struct{})}
		n := raft.AddNode(t, kafka, "n1", func(c *bridge.Config) { c.Replicator = log })
		n.TopicsChanged(TopicMap("orders", 1, 1))
		n.TakeLead()
		kafka.Write(Orders0, "", "first")
		n.WantNext(Orders0, 1)

		log.isStalled.Store(true)
		defer close(log.ended)
		defer log.isStalled.Store(false)
		kafka.Damage(Orders0, 1, true)
		for _, value := range []string{"unreadable", "next"} {
			kafka.Write(Orders0, "", value)
			if !<-log.synced {
				t.Errorf("the entry for the %s record does not wait for a sync", value)
			}
		}
	})
}

// Until the lost records are back, a reader that is ahead of the ledger must wait instead of getting unknown_epoch.
func TestReaderAheadWaitsForTheRecovery(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPowerRig(t)
		p.write(1)
		p.write(3)
		had := p.node.Head()
		p.node.Stop()
		p.kafka.Do(func() { p.kafka.Away = true })
		n := p.raft.AfterPowerCut().AddNode(t, p.kafka, "n1", p.clock)
		n.TopicsChanged(TopicMap("orders", 1, 1))
		n.TakeLead()
		synctest.Wait()
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if head, err := n.LocalHead(ctx, Orders0); err == nil {
			t.Errorf("the head is %v while a reader is at %v", head, had)
		}
		p.kafka.Do(func() { p.kafka.Away = false })
		if res, err := n.Resolve(Context(t), Orders0, had); err != nil || res.Verdict == bridge.Lost {
			t.Errorf("%+v %v", res, err)
		}
	})
}

// A backup on another machine looks like a loss of power, so its last epoch continues over the epochs that came after
// it. Their readers must go back to its start.
func TestRecoveryFromABackup(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPowerRig(t)
		p.write(2)
		backup := p.raft.AfterPowerCut()
		p.node.TakeLead()
		p.write(1)
		had := p.node.Head()
		p.write(5)
		p.node.Stop()
		p.raft = backup
		p.start()
		p.write(1)
		for _, when := range []string{"at once", "after a snapshot"} {
			if next, known := p.next(had); known || next != 0 {
				t.Errorf("%s: a reader of 3 records continues at offset %d (known: %v), want 0", when, next, known)
			}
			err := p.node.Restore(0, p.node.TakeSnapshot(), nil)
			if err != nil {
				t.Fatal(err)
			}
		}
	})
}

// Power cuts meet new coordinators, and clean and unclean elections in Kafka, which the embedded Kafka of the storms
// does not have. No position ever means two records, a reader never skips a record, and it keeps its position unless
// Kafka has lost its last record.
func TestStormOfPowerCutsAndTruncations(t *testing.T) {
	simnet.Seeds(t, 30, func(t *testing.T, seed uint64) {
		p, rng := newPowerRig(t), rand.New(rand.NewPCG(seed, 1))
		elect := func(lost int) (end bridge.Offset) {
			end = max(0, p.kafka.EndOf(Orders0)-bridge.Offset(lost))
			p.kafka.Change(func() {
				p.kafka.Elect(Orders0, end)
				p.produce(1 + rng.IntN(4))
			})
			return end
		}
		for range 30 {
			switch rng.IntN(6) {
			case 0:
				p.node.TakeLead()
			case 1:
				elect(rng.IntN(2) * rng.IntN(4))
				p.settle()
			case 2:
				had, read := p.node.Head(), p.kafka.EndOf(Orders0)
				kept := read
				p.cutPower(func() {
					p.produce(rng.IntN(3))
					if rng.IntN(2) == 0 {
						kept = min(read, elect(rng.IntN(6)))
					}
				})
				if next, known := p.next(had); next > kept || kept == read && (!known || next != read) {
					t.Fatalf("a reader at %v had %d records, of which Kafka kept %d: it continues at %d (known: %v)", had, read, kept, next, known)
				}
			default:
				p.write(1 + rng.IntN(3))
			}
		}
	})
}
