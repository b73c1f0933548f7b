package node

import (
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/internal/diskfull"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
)

// fillDisk makes those writes of a node fail that take new space, except to Raft snapshots and the state's files.
func (c *aCluster) fillDisk(i int) (makeRoom func()) {
	if c.nodes[i].cfg.Edge {
		return func() {}
	}
	makeRoom = diskfull.Simulate(c.nodes[i].cfg.DataDir)
	c.t.Cleanup(makeRoom)
	return makeRoom
}

// Records continue while they fit into the logs' files. Then the voters wait for space, for longer than a write may take.
func TestDisksAreBrieflyFull(t *testing.T) {
	for _, size := range []int{1, 3} {
		t.Run(strconv.Itoa(size), func(t *testing.T) {
			inPowerTest(t, size, nil, func(p *aPowerTest) {
				const full = 9 * time.Second
				began := time.Now()
				for i := range p.nodes {
					time.AfterFunc(full, p.fillDisk(i))
				}
				pause := p.timeToNextRecords()
				if pause > full/2 {
					p.t.Errorf("records came only after %v", pause)
				}
				producer := kafkatest.NewProducer(p.t, p.kafka.brokers)
				for i := range 9 {
					value := fmt.Appendf(nil, `"%d %s"`, i, strings.Repeat("x", 500<<10))
					producer.Produce(&kafkatest.Record{Topic: p.topic, Key: []byte("large"), Value: value})
				}
				time.Sleep(full - time.Since(began))
				for i := range p.nodes {
					eventually(p.t, "write-behind to return", func() bool { return len(p.unsyncedFiles(i)) > 0 })
				}
				p.check(false)
			})
		})
	}
}
