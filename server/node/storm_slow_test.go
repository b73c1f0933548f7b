package node

import (
	"math/rand/v2"
	"testing"
	"time"

	"github.com/tidewire/tidewire/internal/testutil/simnet"
)

// A storm of slow readers has clients whose links carry less than the topic gets, change their rate, stall and break.
// Meanwhile nodes are killed, drained or isolated, a membership is revoked, and one node or all lose Kafka.
//
// No list may be live while it is over 15 seconds behind, and a subscription without state must get every record in
// order. At the end all lists must be live and equal to the topic.
func TestStormOfSlowReaders(t *testing.T) {
	simnet.Seeds(t, 3, func(t *testing.T, seed uint64) { newSlowStorm(t, seed).run() })
}

// slowRates are in bytes a second. The topic gets about 9,000.
var slowRates = []int{1500, 3000, 6000, 12_000, 100_000}

type slowStorm struct {
	*readerRig
	rng *rand.Rand
}

func newSlowStorm(t *testing.T, seed uint64) *slowStorm {
	rng := rand.New(rand.NewPCG(seed, 5))
	cacheTTL := []time.Duration{time.Second, time.Hour, 8 * time.Second}[seed%3]
	grace := pick(rng, []time.Duration{10 * time.Second, time.Hour})
	s := &slowStorm{newReaderRig(t, cacheTTL, grace), rng}
	s.note("records are cached for %v; an isolated node keeps its clients for %v", cacheTTL, grace)
	all, plain := ticketView{subject: "/tickets/*"}, ticketView{subject: "/tickets/*", isPlain: true}
	s.addReader(&slowReader{}, all)
	s.addReader(&slowReader{isStream: true}, all)
	s.addReader(&slowReader{isStream: true}, plain)
	s.addReader(&slowReader{isStream: true}, s.anyList("/tickets/*", "/queue/1/*"))
	for i := range 6 {
		views := []ticketView{s.anyList("/ranked/1/*", "/ranked/2/*"), s.anyList("/queue/1/*", "/queue/2/*")}
		views[rng.IntN(2)].limit = 4
		views = append(views, s.anyList("/tickets/*", "/tickets/*", "/tickets/03"))
		switch i % 3 {
		case 0:
			views[2] = plain
		case 1:
			views = append(views, ticketView{subject: presenceList})
		default:
			views = []ticketView{pick(rng, views)}
		}
		s.addReader(&slowReader{compresses: i%2 == 0, holds: i < 3}, views...)
	}
	return s
}

func (s *slowStorm) anyList(subjects ...string) ticketView {
	conflate := pick(s.rng, []time.Duration{0, 0, 0, 500 * time.Millisecond, 3 * time.Second})
	return ticketView{subject: pick(s.rng, subjects), onlyOpen: s.rng.IntN(2) == 0, conflate: conflate}
}

func (s *slowStorm) run() {
	s.awaitCurrent(waitTime)
	// The first two links never change, so that each run has a conflated list and a late connection.
	s.readers[0].link.Set(3000, 0)
	s.readers[1].link.Set(1500, 0)
	for _, r := range s.readers[2:] {
		r.link.Set(pick(s.rng, slowRates), 0)
	}
	stop := s.repeat(rand.New(rand.NewPCG(s.rng.Uint64(), 6)), func(rng *rand.Rand) {
		// Tickets with high numbers change seldom, so that no later record hides a lost one.
		tickets := make([]int, 4+rng.IntN(10))
		for i := range tickets {
			tickets[i] = rng.IntN(1 + rng.IntN(rigTickets))
		}
		s.write(rng, tickets...)
		s.disturbLink(rng)
	})
	time.Sleep(s.between(8, 12))
	faults := []func(){s.restartNode, s.isolateNode, s.revokeMembership, s.cutNodeFromKafka, s.interruptKafka}
	for _, i := range s.rng.Perm(len(faults)) {
		faults[i]()
		time.Sleep(s.between(2, 8))
	}
	stop()
	time.Sleep(s.between(0, 5))
	s.note("all links are fast")
	for _, r := range s.readers {
		r.link.Set(fastRate, 0)
	}
	s.awaitCurrent(waitTime)
	for _, what := range []string{"live", "conflated", "stale", "late", "resumes"} {
		if s.count(what) == 0 {
			s.t.Errorf("the storm has no case of %q", what)
		}
	}
}

// between takes seconds.
func (s *slowStorm) between(least, most int) time.Duration {
	return time.Duration(1000*least+s.rng.IntN(1000*(most-least))) * time.Millisecond
}

func (s *slowStorm) disturbLink(rng *rand.Rand) {
	s.mu.Lock()
	defer s.mu.Unlock()
	r, rate, stall := pick(rng, s.readers[2:]), pick(rng, slowRates), time.Duration(0)
	switch rng.IntN(8) {
	case 0:
		r.cut()
	case 1:
		stall = time.Duration(rng.IntN(22_000)) * time.Millisecond
	case 2:
	default:
		return
	}
	r.note("its link stalls for %v, and then carries %d bytes a second", stall, rate)
	r.link.Set(rate, stall)
}

func (s *slowStorm) restartNode() {
	i := s.rng.IntN(len(s.nodes))
	if s.rng.IntN(3) == 0 {
		s.note("%s is told to stop", s.nodes[i].cfg.NodeID)
		s.stop(i)
	} else {
		s.note("%s is killed", s.nodes[i].cfg.NodeID)
		s.kill(i)
	}
	time.Sleep(s.between(0, 3))
	s.start(i)
}

// isolateNode does not wait for the end, so it overlaps with the next faults. Kafka and the clients still reach the node.
func (s *slowStorm) isolateNode() {
	node, d := pick(s.rng, s.nodes), s.between(4, 22)
	s.note("%s cannot reach its cluster for %v", node.cfg.NodeID, d)
	s.mu.Lock()
	s.healed = time.Now().Add(d + noticeTime)
	s.mu.Unlock()
	for _, other := range s.nodes {
		if other != node {
			s.net.Hold(string(node.cfg.NodeID), string(other.cfg.NodeID), d)
			s.net.Hold(string(other.cfg.NodeID), string(node.cfg.NodeID), d)
		}
	}
}

func (s *slowStorm) revokeMembership() {
	name := pick(s.rng, s.readers[3:]).name
	s.note("%s leaves team 1 for a second", name)
	s.producer.Produce(row("members", name+"/1", ""))
	time.Sleep(time.Second)
	s.producer.Produce(row("members", name+"/1", "{}"))
}

func (s *slowStorm) cutNodeFromKafka() { s.loseKafka(s.between(4, 22), pick(s.rng, s.nodes)) }

func (s *slowStorm) interruptKafka() {
	d := s.between(12, 22)
	s.loseKafka(d, s.nodes...)
	time.Sleep(d)
}
