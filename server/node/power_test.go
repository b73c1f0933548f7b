package node

import (
	"encoding/json"
	"errors"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/testutil/race"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/replication/disk"
	"github.com/tidewire/tidewire/server/config"
)

// losePageCache makes the folder of a node that is down look as after a reboot. keep is the share of the unsynced bytes
// that the kernel had written back. The state's files stay whole, which puts them furthest ahead of the logs.
func (c *aCluster) losePageCache(i int, keep float64) {
	c.t.Helper()
	dir := c.nodes[i].cfg.DataDir
	var meta disk.Meta
	b, err := os.ReadFile(filepath.Join(dir, "meta.json"))
	if c.nodes[i].cfg.Edge || errors.Is(err, os.ErrNotExist) { // no disk, or a node that had not started yet
		return
	}
	if err := errors.Join(err, json.Unmarshal(b, &meta)); err != nil {
		c.t.Fatal(err)
	}
	if meta.Boot != "" {
		meta.Boot = "earlier-" + strconv.FormatUint(rand.Uint64(), 36)
	}
	b, err = json.Marshal(meta)
	err = errors.Join(err, os.WriteFile(filepath.Join(dir, "meta.json"), b, 0o600))
	if err != nil {
		c.t.Fatal(err)
	}
	c.loseUnsynced(i, keep)
}

// loseUnsynced is losePageCache without a reboot, as when a volume is attached to the same machine again.
func (c *aCluster) loseUnsynced(i int, keep float64) {
	c.t.Helper()
	var err error
	for name, size := range c.unsyncedFiles(i) {
		err = errors.Join(err, os.Truncate(name, int64(keep*float64(size))))
	}
	if err != nil {
		c.t.Fatal(err)
	}
}

// unsyncedFiles returns the sizes of a node's files that have entries which are not synced.
func (c *aCluster) unsyncedFiles(i int) map[string]int64 {
	names, _ := filepath.Glob(filepath.Join(c.nodes[i].cfg.DataDir, "group-*", "unsynced-*"))
	sizes := map[string]int64{}
	for _, name := range names {
		if info, err := os.Stat(name); err == nil && info.Size() > 0 {
			sizes[name] = info.Size()
		}
	}
	return sizes
}

// aPowerTest is a cluster in virtual time with a producer and a subscriber.
type aPowerTest struct {
	*aCluster
	topic   string
	watcher *watcher
	stop    func() int
}

func inPowerTest(t *testing.T, size int, change func(*config.Config), f func(p *aPowerTest)) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		k := &aKafka{brokers: kafkatest.Fake(t).Brokers()}
		p := &aPowerTest{topic: k.topic(t, 3, nil)}
		p.aCluster = startCluster(t, k, size, p.topic, change)
		p.watcher = watch(t, "/"+p.topic+"/*", 0, p.addr)
		p.stop = trickle(t, k, p.topic, keysForAll(3), 20*time.Millisecond)
		time.Sleep(5 * time.Second) // until the leaderships have settled
		f(p)
	})
}

// crash kills nodes at a moment when each of them has acknowledged entries that it has not synced.
func (p *aPowerTest) crash(nodes ...int) {
	p.t.Helper()
	eventually(p.t, "unsynced entries", func() bool {
		synctest.Wait()
		for _, i := range nodes {
			if len(p.unsyncedFiles(i)) < 2 {
				return false
			}
		}
		return true
	})
	for _, i := range nodes {
		p.kill(i)
	}
}

// timeToNextRecords returns how long the subscriber waits for as many records as the producer writes in two seconds.
func (p *aPowerTest) timeToNextRecords() time.Duration {
	p.t.Helper()
	began, had := time.Now(), p.watcher.count()
	eventually(p.t, "more records", func() bool { return p.watcher.count() > had+race.Less(100, 20) })
	return time.Since(began)
}

// check checks that the subscriber has each record once, and whether the log has a recovery.
func (p *aPowerTest) check(wantRecovery bool) {
	p.t.Helper()
	p.stop()
	all, n := expected(p.t, p.kafka, p.topic, nil)
	compare(p.t, p.watcher, all, n)
	late := watch(p.t, "/"+p.topic+"/*", -1, func(int) string { return p.addr(0) })
	compare(p.t, late, all, n)
	samePositions(p.t, p.watcher, late)
	got := p.hasRecovered.Load()
	if got != wantRecovery {
		p.t.Errorf("the log has a recovery: %v, want %v", got, wantRecovery)
	}
}

// recoveryTime is well below the time after which a voter with an incomplete log stops waiting for the others.
const recoveryTime = 10 * time.Second

func TestAllVotersLosePower(t *testing.T) {
	for _, voters := range race.Less([][]int{{0}, {0, 1, 2}, {0, 1, 2, 3, 4}}, [][]int{{0, 1, 2}}) {
		t.Run(strconv.Itoa(len(voters)), func(t *testing.T) {
			inPowerTest(t, len(voters), nil, func(p *aPowerTest) {
				p.crash(voters...)
				for _, i := range voters {
					p.losePageCache(i, 0)
					p.start(i)
					time.Sleep(130 * time.Millisecond) // so that their periodic checks do not coincide
				}
				if d := p.timeToNextRecords(); d > recoveryTime {
					p.t.Errorf("records came again after %v", d)
				}
				// Only a voter whose recovery has ended gets leaderships.
				eventually(p.t, "the leaderships to be spread", func() bool {
					leaders := map[bridge.NodeID]bool{}
					groups := p.nodes[0].node.voter.Groups()
					for _, g := range groups {
						leaders[g.Leader] = true
					}
					return len(leaders) == min(len(voters), len(groups))
				})
				p.check(true)
			})
		})
	}
}

// The other two voters have everything, so the log needs no recovery.
func TestOneVoterLosesPower(t *testing.T) {
	inPowerTest(t, 3, nil, func(p *aPowerTest) {
		p.crash(0)
		p.losePageCache(0, 0)
		p.start(0)
		time.Sleep(recoveryTime)
		if p.hasRecovered.Load() {
			p.t.Error("the log has a recovery")
		}
		// It has caught up, so the reboot no longer makes it wait after a crash of its process.
		p.crash(0, 1)
		p.start(0)
		if d := p.timeToNextRecords(); d > recoveryTime {
			p.t.Errorf("records came again after %v", d)
		}
		p.check(true)
	})
}

// The page cache has the unsynced entries, so two voters need not wait for the third, and lose nothing.
func TestKilledVotersKeepUnsyncedEntries(t *testing.T) {
	inPowerTest(t, 3, nil, func(p *aPowerTest) {
		p.crash(0, 1, 2)
		p.start(0)
		p.start(1)
		if d := p.timeToNextRecords(); d > recoveryTime {
			p.t.Errorf("records came again after %v", d)
		}
		p.check(true)
	})
}

// The boot ids stay, so nothing but the unclean stop shows that entries may be lost.
func TestVolumesAreAttachedAgain(t *testing.T) {
	for _, voters := range [][]int{{0}, {0, 1, 2}} {
		t.Run(strconv.Itoa(len(voters)), func(t *testing.T) {
			inPowerTest(t, len(voters), nil, func(p *aPowerTest) {
				p.crash(voters...)
				for _, i := range voters {
					p.loseUnsynced(i, 0)
					p.start(i)
				}
				p.timeToNextRecords()
				p.check(true)
			})
		})
	}
}

// A voter that is ready is a full voter again, so one crash after another needs no recovery.
func TestVotersCrashInTurn(t *testing.T) {
	inPowerTest(t, 3, nil, func(p *aPowerTest) {
		for i := range p.nodes {
			p.kill(i)
			p.start(i)
			p.waitReady()
		}
		p.check(false)
	})
}

// The third voter may have what the others lack, so they wait for it, but not for ever.
func TestVoterLosesPowerWhileAnotherIsDown(t *testing.T) {
	inPowerTest(t, 3, nil, func(p *aPowerTest) {
		p.crash(1, 2)
		p.losePageCache(1, 0)
		time.Sleep(3 * time.Second) // until the first voter has lost its leaderships
		p.start(1)
		if d := p.timeToNextRecords(); d < 20*time.Second || d > 20*time.Second+recoveryTime {
			p.t.Errorf("records came again after %v, want soon after 20 s", d)
		}
		p.check(true)
	})
}

// A voter that has replaced its disk counts as a newcomer for a moment after it has caught up. If only it has the last
// entries, the others must elect it, and not wait until they may ignore it.
func TestNewcomerHasTheLongestLog(t *testing.T) {
	inPowerTest(t, 3, nil, func(p *aPowerTest) {
		p.crash(0, 1, 2)
		if err := os.WriteFile(filepath.Join(p.nodes[0].cfg.DataDir, "newcomer"), nil, 0o600); err != nil {
			p.t.Fatal(err)
		}
		for i, keep := range []float64{1, 0, 0} {
			p.losePageCache(i, keep)
			p.start(i)
		}
		if d := p.timeToNextRecords(); d > recoveryTime {
			p.t.Errorf("records came again after %v", d)
		}
		p.check(true)
	})
}

// A node that has stopped cleanly has synced everything, so a reboot does not make it wait.
func TestRebootAfterACleanStop(t *testing.T) {
	inPowerTest(t, 3, nil, func(p *aPowerTest) {
		for i := range p.nodes {
			p.aCluster.stop(i)
			p.losePageCache(i, 0)
		}
		p.start(0)
		p.start(1)
		if d := p.timeToNextRecords(); d > recoveryTime {
			p.t.Errorf("records came again after %v", d)
		}
		p.check(false)
	})
}

// The state's files name positions. They must not be ahead of the logs, or a node would read the whole topic again.
func TestStateFilesSurviveAPowerCut(t *testing.T) {
	withState := func(cfg *config.Config) { cfg.State = cfg.Topics }
	inPowerTest(t, 1, withState, func(p *aPowerTest) {
		rows := func() (bytes int64) {
			synctest.Wait()
			segments, _ := filepath.Glob(filepath.Join(p.nodes[0].cfg.DataDir, "state", "*", "*"))
			for _, name := range segments {
				if info, err := os.Stat(name); err == nil {
					bytes += info.Size()
				}
			}
			return bytes
		}
		for range 3 {
			before := rows()
			for began := time.Now(); rows() == before; time.Sleep(time.Millisecond) {
				if time.Since(began) > waitTime {
					p.t.Fatal("the state's files do not grow")
				}
			}
			if files := p.unsyncedFiles(0); len(files) > 0 {
				p.t.Errorf("the state's files have grown while %v were not synced", files)
			}
		}
		p.check(false)
	})
}

// The setting takes effect also on voters that crashed while they had write-behind.
func TestPowerCutWithoutWriteBehind(t *testing.T) {
	inPowerTest(t, 3, nil, func(p *aPowerTest) {
		p.crash(0, 1, 2)
		for i, a := range p.nodes {
			a.cfg.WriteBehind = false
			p.start(i)
		}
		p.timeToNextRecords()
		for i := range p.nodes {
			p.kill(i)
			if files := p.unsyncedFiles(i); len(files) > 0 {
				p.t.Errorf("unsynced entries in %v", files)
			}
			p.losePageCache(i, 0)
		}
		p.start(0)
		p.start(1)
		if d := p.timeToNextRecords(); d > recoveryTime {
			p.t.Errorf("records came again after %v", d)
		}
		p.check(true) // from the first crash
	})
}
