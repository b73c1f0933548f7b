package node

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/internal/wait"
	"github.com/tidewire/tidewire/server/admin"
	"github.com/tidewire/tidewire/server/config"
)

// This storm mixes failovers, seeks, crashes, power cuts, restores and full disks. Whatever gaps the cluster reports,
// each subscriber must get every record that Kafka has and that was written since it subscribed, unless an operator has
// skipped it.
//
// Its mirrors lag, begin late, lack a topic, duplicate records, or have records of their own. It has no transactions,
// publishes or edge nodes, and leaves out the mirror's records that no node can notice (docs/failover.md).
func TestStormOfDisasters(t *testing.T) {
	simnet.Seeds(t, 3, func(t *testing.T, seed uint64) { newDisasterStorm(t, seed).run() })
}

// disasterSteps is how many events a seed has. One of them is always a failover.
const disasterSteps = 5

var disasters = []func(*disasterStorm){
	(*disasterStorm).failOver, (*disasterStorm).failOver, (*disasterStorm).seekBackwards, (*disasterStorm).seekForwards,
	(*disasterStorm).crash, (*disasterStorm).crash, (*disasterStorm).restore, (*disasterStorm).fillDisks,
}

// A disasterStorm writes all records from the test's goroutine, so it knows what each Kafka has at every step.
type disasterStorm struct {
	*aCluster
	seed  uint64
	rng   *rand.Rand
	lines []string

	current *disasterKafka
	former  *disasterKafka // former is the Kafka before the last failover, if the cluster can return to it.
	kafkas  int
	written int
	// passed has the values from before the cluster's start, and from before the target of a seek forwards.
	passed map[string]bool
	// isIrregular is set once the logs or the voters' samples are such that a failover may repeat any number of records.
	isIrregular bool

	backup      []string // backup has a copy of each voter's data directory.
	backupMoves int      // backupMoves is the value of moves at the time of the backup.
	moves       int

	subscribers []*disasterSubscriber
}

func newDisasterStorm(t *testing.T, seed uint64) *disasterStorm {
	s := &disasterStorm{aCluster: &aCluster{t: t}, seed: seed, passed: map[string]bool{}}
	t.Cleanup(func() {
		if t.Failed() || testing.Verbose() {
			t.Log("\n" + strings.Join(s.lines, "\n"))
		}
	})
	s.current = s.startKafka("kafka-1")
	s.createTopic(disasterEvents)
	s.createTopic(disasterOrders)
	for i := range disasterPast {
		s.write(pastWord, time.Now().Add(-time.Hour+time.Duration(i)*time.Second))
	}
	s.markPassed()

	mapping, err := bridge.ParseMapping("copy=" + disasterEvents + ":all/${key}")
	if err != nil {
		t.Fatal(err)
	}
	voters := 3
	if seed%3 == 0 {
		voters = 1
	}
	s.aCluster = startCluster(t, s.current.aKafka, voters, disasterEvents+","+disasterOrders, func(cfg *config.Config) {
		cfg.Groups, cfg.CacheBytes, cfg.Mappings = 2, 16<<20, []*bridge.Mapping{mapping}
	})
	s.subscribeAll()
	return s
}

func (s *disasterStorm) run() {
	schedule := rand.New(rand.NewPCG(s.seed, 0))
	failoverStep := schedule.IntN(disasterSteps)
	s.pass(time.Second)
	for step := range disasterSteps {
		// Each step has its own numbers, so that it does not depend on how many the steps before it have drawn.
		s.rng = rand.New(rand.NewPCG(s.seed, schedule.Uint64()))
		if step == 0 || s.oneIn(3) {
			s.backUp()
		}
		s.pass(s.upTo(time.Second))
		s.togglePhones()
		s.pass(s.upTo(time.Second))
		if step == failoverStep {
			s.failOver()
		} else {
			disasters[s.rng.IntN(len(disasters))](s)
		}
		// Otherwise the next event may hit a cluster that is still recovering.
		if schedule.IntN(2) == 0 {
			s.check()
		}
	}
	s.finish()
}

func (s *disasterStorm) note(format string, args ...any) {
	s.lines = append(s.lines, fmt.Sprintf("%s, after record %d: ", time.Now().Format("15:04:05.000"), s.written)+fmt.Sprintf(format, args...))
}

func (s *disasterStorm) oneIn(n int) bool { return s.rng.IntN(n) == 0 }

func (s *disasterStorm) upTo(d time.Duration) time.Duration {
	return time.Duration(s.rng.Int64N(int64(d)))
}

func (s *disasterStorm) anyNode() *aNode { return s.nodes[s.rng.IntN(len(s.nodes))] }

// someNodes returns all nodes in half of the cases, because only the loss of a majority loses entries.
func (s *disasterStorm) someNodes() []int {
	nodes := s.rng.Perm(len(s.nodes))
	return nodes[:min(len(nodes), 1+s.rng.IntN(4))]
}

// await waits for a condition, and fails if a node exits meanwhile.
func (s *disasterStorm) await(what string, cond func() bool) {
	s.t.Helper()
	wait.Sparingly(waitTime)(s.t, what, func() bool {
		for _, a := range s.nodes {
			if a.cancel != nil && len(a.done) > 0 {
				s.t.Fatalf("node %s has exited", a.cfg.NodeID)
			}
		}
		return cond()
	})
}

func (s *disasterStorm) killTogether(nodes []int) {
	for _, i := range nodes {
		s.nodes[i].proc.Kill()
	}
	for _, i := range nodes {
		s.kill(i)
	}
}

func (s *disasterStorm) startStopped() {
	for i, a := range s.nodes {
		if a.cancel == nil {
			s.restartWith(i, s.current.aKafka)
		}
	}
}

func (s *disasterStorm) crash() {
	s.takeDown(s.someNodes())
	s.pass(s.upTo(time.Second))
	s.startStopped()
}

// takeDown ends nodes uncleanly, just after subscribers have got records that are not synced.
func (s *disasterStorm) takeDown(nodes []int) {
	s.write("unsynced", time.Now())
	time.Sleep(20 * time.Millisecond)
	s.killTogether(nodes)
	s.togglePhones()
	switch s.rng.IntN(3) {
	case 0:
		s.note("the nodes %v are killed", nodes)
	case 1:
		s.note("the nodes %v lose power", nodes)
		for _, i := range nodes {
			s.losePageCache(i, max(0, 2*s.rng.Float64()-1))
		}
	default:
		s.note("the nodes %v lose their unsynced writes without a reboot", nodes)
		for _, i := range nodes {
			s.loseUnsynced(i, 0)
		}
	}
}

func (s *disasterStorm) backUp() {
	s.note("the disks are copied")
	synctest.Wait()
	s.backup, s.backupMoves = nil, s.moves
	for _, a := range s.nodes {
		s.backup = append(s.backup, s.image(a.cfg.DataDir))
	}
}

// restore gives all voters their older disks. Raft does not allow that for only some, which would forget their votes.
func (s *disasterStorm) restore() {
	hasRebooted := s.oneIn(2)
	s.note("the disks are restored; with a reboot: %v", hasRebooted)
	s.killTogether(s.rng.Perm(len(s.nodes)))
	s.togglePhones()
	s.allowAnyDuplicates()
	for i, dir := range s.backup {
		s.nodes[i].cfg.DataDir = s.image(dir)
		if hasRebooted {
			s.losePageCache(i, s.rng.Float64())
		}
	}
	s.pass(s.upTo(time.Second))
	s.startStopped()
	if s.backupMoves != s.moves {
		s.note("the copies are from before a failover, so the operator repeats it")
		s.awaitAgreement()
		s.mustChange(s.anyNode(), "/admin/failover", admin.KafkaChange{To: s.current.id, Force: true})
	}
}

func (s *disasterStorm) fillDisks() {
	s.awaitAgreement()
	nodes, d := s.someNodes(), s.upTo(3*time.Second)
	s.note("the disks of the nodes %v are full for %v", nodes, d)
	for _, i := range nodes {
		makeRoom := s.fillDisk(i)
		defer makeRoom()
	}
	s.pass(d)
	if s.oneIn(3) { // A node that is killed has room again when it starts.
		s.crash()
	}
}

func (s *disasterStorm) mustChange(a *aNode, path string, c admin.KafkaChange) {
	s.t.Helper()
	err := a.change(path, c)
	if err != nil {
		s.t.Fatalf("%s %+v: %v", path, c, err)
	}
}

func (s *disasterStorm) seekBackwards() {
	s.awaitIngested()
	c := admin.KafkaChange{Topic: disasterEvents, To: time.Now().Add(-s.upTo(8 * time.Second)).Format(time.RFC3339Nano)}
	if s.oneIn(4) {
		c.To, s.isIrregular = "earliest", true // The cluster then reads the oldest records, which each mirror lacks.
	}
	if s.oneIn(4) {
		c.Topic = disasterOrders
	} else {
		s.allowAnyDuplicates()
	}
	s.seek(c)
}

// seekForwards skips a backlog. Subscribers that are offline skip from their own positions, as the manual says.
func (s *disasterStorm) seekForwards() {
	s.check() // The seek must not excuse a record that was missing before.
	release := s.current.holdFetches()
	defer release()
	s.pass(time.Second)
	if s.oneIn(4) { // Lists must have even the skipped records.
		s.seek(admin.KafkaChange{Topic: disasterOrders, To: "latest"})
		return
	}
	s.seek(admin.KafkaChange{Topic: disasterEvents, To: "latest"})
	s.markPassed()
	s.former = nil // Its unmirrored records are now before all positions.
}

func (s *disasterStorm) seek(c admin.KafkaChange) {
	s.note("the operator seeks to %s in %s", c.To, c.Topic)
	a, before := s.anyNode(), s.awaitAgreement()
	s.mustChange(a, "/admin/seek", admin.KafkaChange{Topic: c.Topic, To: c.To, DryRun: true})
	s.checkUnchanged(before, "a dry run of a seek")
	s.mustChange(a, "/admin/seek", c)
}

// failOver replaces Kafka with a mirror, and follows the runbook in docs/failover.md.
func (s *disasterStorm) failOver() {
	source, flaws := s.current, s.chooseFlaws()
	commits := fetchCommits(s.t, source.producer.Client, s.group)
	if s.oneIn(3) {
		s.takeDown(s.rng.Perm(len(s.nodes)))
		s.pass(s.upTo(time.Second))
	}
	s.replaceKafka(flaws, commits)
	s.moves++
	s.allowFailoverDuplicates()
	if s.oneIn(2) { // The backend moves before the nodes do.
		s.pass(s.upTo(time.Second))
	}
	if s.current.id == source.id { // Nodes cannot tell the two apart, so the manual rules out a rolling restart.
		for i := range s.nodes {
			s.stop(i)
		}
	}
	for _, i := range s.rng.Perm(len(s.nodes)) {
		s.restartWith(i, s.current.aKafka)
	}

	node := s.rng.IntN(len(s.nodes))
	before := s.awaitAgreement()
	// With equal cluster ids the nodes move by themselves, so there is no time at which nothing may change.
	if s.current.id != source.id {
		s.checkPlan(s.nodes[node], before)
	}
	c := admin.KafkaChange{To: s.current.id, Force: s.isIrregular}
	if s.oneIn(4) {
		s.interrupt(node, c)
	}
	s.mustChange(s.nodes[node], "/admin/failover", c)
	s.note("the failover is done")
	if len(s.current.logs) < len(disasterPartitions) {
		s.pass(s.upTo(2 * time.Second))
		s.note("the mirror gets the topic %s", flaws.lacks)
		s.mirrorTopic(source, flaws.lacks, flaws)
		s.awaitIngested()
	}
}

// checkPlan checks that neither a dry run nor a refused failover changes anything.
func (s *disasterStorm) checkPlan(a *aNode, before string) {
	isRefusal := func(err error) bool { return err != nil && strings.Contains(err.Error(), "-force") }
	err := a.change("/admin/failover", admin.KafkaChange{To: s.current.id, DryRun: true})
	if err != nil && !(s.isIrregular && isRefusal(err)) {
		s.t.Fatalf("a dry run of the failover: %v", err)
	}
	if err != nil || len(s.current.logs) < len(disasterPartitions) {
		err = a.change("/admin/failover", admin.KafkaChange{To: s.current.id})
		if !isRefusal(err) {
			s.t.Fatalf("the failover is not refused: %v", err)
		}
		s.note("the failover is refused")
	}
	s.checkUnchanged(before, "a dry run or a refused failover")
}

// interrupt takes a node down while it runs a failover.
func (s *disasterStorm) interrupt(node int, c admin.KafkaChange) {
	a := &aNode{cfg: s.nodes[node].cfg} // The crash changes the original.
	done := make(chan error, 1)
	go func() { done <- a.change("/admin/failover", c) }()
	time.Sleep(s.upTo(time.Second))
	nodes := s.someNodes()
	if !slices.Contains(nodes, node) {
		nodes[0] = node
	}
	s.takeDown(nodes)
	s.note("the command was interrupted: %v", <-done != nil)
	s.startStopped()
	s.awaitAgreement()
}
