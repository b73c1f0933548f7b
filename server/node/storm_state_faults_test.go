package node

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/tidewire/tidewire/kafkaio/kafkatest"
)

// stateKinds are the kinds of trouble that a storm of states has.
type stateKinds uint64

const (
	twoPartitioners stateKinds = 1 << iota // keys are in two partitions, and the producers' clocks jump
	newSettings                            // a rolling restart changes the mapping or the format
	retention
	badFiles      // the files of the state are lost, old or garbled
	longGaps      // a node or all of them miss more than delete.retention.ms
	unlikeNodes   // some nodes lack the topic or the mapping
	allStateKinds = unlikeNodes<<1 - 1
)

var stateFaults = []struct {
	kind stateKinds // 0: in every storm
	make func(*stateStorm)
}{
	{0, (*stateStorm).restartOne}, {0, (*stateStorm).isolate}, {0, (*stateStorm).compact}, {0, (*stateStorm).beCalm},
	{twoPartitioners, (*stateStorm).setClock}, {twoPartitioners, (*stateStorm).holdOneDirection},
	{newSettings, (*stateStorm).changeSettings},
	{retention, (*stateStorm).expire}, {retention, (*stateStorm).expireWhileDown},
	{badFiles, (*stateStorm).spoilFiles}, {badFiles, (*stateStorm).spoilFiles},
	{longGaps, (*stateStorm).longGap},
	{unlikeNodes, (*stateStorm).rollBackSome},
}

// makeFaults makes faults one after the other. At least every second is of the storm's kinds.
func (s *stateStorm) makeFaults() {
	for n, end := 0, time.Now().Add(stateStormTime); time.Now().Before(end); {
		if f := stateFaults[s.rng.IntN(len(stateFaults))]; f.kind&s.kinds != 0 || f.kind == 0 && n%2 == 1 {
			s.pause(3 * time.Second)
			f.make(s)
			n++
		}
	}
}

func (s *stateStorm) pause(most time.Duration) { time.Sleep(time.Duration(s.rng.Int64N(int64(most)))) }

// beCalm lets the judge become sure of what has happened.
func (s *stateStorm) beCalm() { time.Sleep(noticeTime) }

// takeDown kills or stops a node.
func (s *stateStorm) takeDown(i int) {
	s.mu.Lock()
	n := s.running[i]
	s.read, n.down = s.read.max(n.read()), true
	s.mu.Unlock()
	if s.rng.IntN(2) == 0 {
		s.note("%s is killed", n.name)
		s.kill(i)
	} else {
		s.note("%s is told to stop", n.name)
		s.stop(i)
	}
	if i < stormVoters && s.kinds&badFiles != 0 {
		s.oldFiles[i] = append(s.oldFiles[i], s.image(s.filesOf(i)))
	}
}

// bringUp starts a node with the newest settings.
func (s *stateStorm) bringUp(i int) {
	s.note("%s starts", s.running[i].name)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.configure(&s.nodes[i].cfg)
	s.lacking[i].apply(s.t, &s.nodes[i].cfg)
	s.start(i)
	s.running[i] = &shopNode{Node: s.nodes[i].node, name: s.running[i].name, settings: s.settings, lacks: s.lacking[i], missed: s.read}
}

// without runs f while some nodes are down.
func (s *stateStorm) without(nodes []int, f func()) {
	for _, i := range nodes {
		s.takeDown(i)
	}
	f()
	for _, i := range nodes {
		s.bringUp(i)
	}
	s.waitReady()
}

// oneOrAll returns one node, or now and then all.
func (s *stateStorm) oneOrAll() []int {
	nodes := s.rng.Perm(len(s.nodes))
	if s.rng.IntN(3) == 0 {
		return nodes
	}
	return nodes[:1]
}

func (s *stateStorm) restartOne() {
	s.without(s.oneOrAll(), func() { s.pause(3 * time.Second); s.compact() })
}

func (s *stateStorm) isolate() {
	s.cutOff(s.running[s.rng.IntN(len(s.nodes))].name, time.Duration(s.rng.Int64N(int64(longest))))
}

// cutOff isolates a node from the others and from Kafka. Its clients still reach it.
func (s *stateStorm) cutOff(name string, d time.Duration) {
	s.note("%s is cut off for %v", name, d)
	s.mu.Lock()
	defer s.mu.Unlock()
	hosts := []string{"broker1"}
	for _, n := range s.running {
		hosts = append(hosts, n.name)
	}
	for _, other := range hosts {
		if other != name {
			s.net.Hold(name, other, d)
			s.net.Hold(other, name, d)
		}
	}
	s.healsIn(d)
}

func (s *stateStorm) healsIn(d time.Duration) {
	if end := time.Now().Add(d); end.After(s.healed) {
		s.healed = end
	}
}

// holdOneDirection makes a node get some partitions later than others.
func (s *stateStorm) holdOneDirection() {
	from, to := s.running[s.rng.IntN(stormVoters)].name, s.running[s.rng.IntN(len(s.nodes))].name
	if s.rng.IntN(3) == 0 {
		from = "broker1"
	}
	d := time.Duration(s.rng.Int64N(int64(longest)))
	s.note("nothing gets from %s to %s for %v", from, to, d)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.net.Hold(from, to, d)
	s.healsIn(d)
}

func (s *stateStorm) compact() {
	s.note("Kafka compacts")
	s.mu.Lock()
	s.model.forgotten = time.Now().Add(-keepsDeletions).UnixMilli()
	starts := s.model.starts
	s.mu.Unlock()
	s.fake.Compact()
	for _, p := range s.fake.PartitionInfos("orders") {
		if p.LogStartOffset < starts[p.Partition] {
			s.t.Fatalf("the embedded Kafka has brought back the records of partition %d from %d on", p.Partition, p.LogStartOffset)
		}
	}
}

// setClock sets a producer's clock. It is never behind: the embedded Kafka would forget its deletions
// too early.
func (s *stateStorm) setClock() {
	producer, ahead := s.rng.IntN(2), s.rng.Int64N(3)*1500
	s.note("the clock of producer %d is %d ms ahead", producer, ahead)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.clocks[producer] = ahead
}

func (s *stateStorm) changeSettings() {
	s.mu.Lock()
	healed := s.healed
	s.mu.Unlock()
	time.Sleep(time.Until(healed)) // a node that is cut off cannot learn of the others' settings
	s.mu.Lock()
	if s.changed = (time.Time{}); s.rng.IntN(3) > 0 {
		s.settings.byShop = !s.settings.byShop
	} else {
		s.settings.text = !s.settings.text
	}
	s.mu.Unlock()
	s.note("the settings become %+v", s.settings)
	atOnce := []int{1, 1, 1, len(s.nodes)}[s.rng.IntN(4)]
	for k, nodes := range slices.Collect(slices.Chunk(s.rng.Perm(len(s.nodes)), atOnce)) {
		s.without(nodes, func() {
			if s.kinds&badFiles != 0 && s.rng.IntN(2) == 0 {
				s.spoilEach(nodes)
			}
		})
		if k == 0 {
			s.mu.Lock()
			s.changed = time.Now()
			s.mu.Unlock()
		}
		s.pause(4 * time.Second)
	}
}

// expire removes the oldest batches of a partition, as retention does. The embedded Kafka would bring
// back the first records of a batch when it compacts.
func (s *stateStorm) expire() {
	p := s.rng.Int32N(shopPartitions)
	s.mu.Lock()
	start := max(s.model.starts[p], s.batches[max(0, len(s.batches)-1-s.rng.IntN(18))][p])
	s.model.starts[p] = start
	s.mu.Unlock()
	s.note("retention removes the records of partition %d before %d", p, start)
	if err := kafkatest.Admin(s.kafka.brokers).DeleteRecords(context.Background(), "orders", p, start); err != nil {
		s.note("compaction was faster: %v", err)
	}
	if s.rng.IntN(2) == 0 {
		s.beCalm()
	}
}

func (s *stateStorm) expireWhileDown() { s.without(s.oneOrAll(), s.expire) }

// longGap deletes keys while nobody, or not everybody, can read that, and lets Kafka forget it.
func (s *stateStorm) longGap() {
	const gap = keepsDeletions + 4*time.Second // the producers' clocks may be ahead
	miss := func() {
		s.write(s.rng, 8, true)
		time.Sleep(gap)
		s.compact()
	}
	switch s.rng.IntN(4) {
	case 0:
		s.cutOff("broker1", gap+time.Second)
		miss()
	case 1:
		s.cutOff(s.running[s.rng.IntN(len(s.nodes))].name, gap+time.Second)
		miss()
	default:
		s.without(s.oneOrAll(), miss)
	}
}

func (s *stateStorm) filesOf(i int) string { return filepath.Join(s.nodes[i].cfg.DataDir, "state") }

// spoilFiles restarts a voter or all nodes with files of the state that are lost, old or garbled.
func (s *stateStorm) spoilFiles() {
	nodes := s.oneOrAll()
	if len(nodes) == 1 {
		nodes[0] = s.rng.IntN(stormVoters)
	}
	s.without(nodes, func() {
		s.pause(2 * time.Second)
		s.compact()
		s.spoilEach(nodes)
	})
}

func (s *stateStorm) spoilEach(nodes []int) {
	for _, i := range nodes {
		if i < stormVoters {
			if err := s.spoil(i); err != nil {
				s.t.Fatal(err)
			}
		}
	}
}

func (s *stateStorm) spoil(i int) error {
	dir, name, how := s.filesOf(i), s.running[i].name, s.rng.IntN(6)
	files, _ := filepath.Glob(filepath.Join(dir, "*.db"))
	segments, _ := filepath.Glob(filepath.Join(dir, "*.rows", "*"))
	files = append(files, segments...)
	switch older := s.oldFiles[i][:len(s.oldFiles[i])-1]; {
	case how < 3 && len(older) > 0:
		k := s.rng.IntN(len(older))
		s.note("%s gets the files from its end number %d", name, k+1)
		if _, err := os.Stat(older[k]); os.RemoveAll(dir) != nil || err != nil {
			return nil // it had none then
		}
		return os.CopyFS(dir, os.DirFS(older[k]))
	case how%3 == 0 || len(files) == 0:
		s.note("%s loses its %d files", name, len(files))
		return os.RemoveAll(dir)
	}
	file := files[s.rng.IntN(len(files))]
	data, err := os.ReadFile(file)
	if err != nil {
		return err
	}
	// Most of a small file is unused, so choose among the bytes that are not zero.
	var used []int
	for at, b := range data {
		if b != 0 {
			used = append(used, at)
		}
	}
	if len(used) == 0 {
		return nil
	}
	switch at := used[s.rng.IntN(len(used))]; s.rng.IntN(4) {
	case 0:
		s.note("the file of %s is cut at %d", name, at)
		data = data[:at]
	case 1:
		s.note("the file of %s has zeros at %d", name, at&^511)
		clear(data[at&^511 : min(len(data), at|511+1)])
	default:
		n := 1 + s.rng.IntN(20)
		s.note("%d bits flip in the file of %s", n, name)
		for range n {
			data[used[s.rng.IntN(len(used))]] ^= 1 << s.rng.IntN(8)
		}
	}
	return os.WriteFile(file, data, 0o600)
}
