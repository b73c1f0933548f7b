package node

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rs/zerolog"
	"github.com/twmb/franz-go/pkg/kfake"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/server/config"
	"github.com/tidewire/tidewire/server/health"
)

const monthLimit, monthPartitions = 96 << 10, 2

// A month has three voters whose key index has room for about a third of the topic busy. The topics chat and notes get
// a message a day. The key room of each topic has numbered messages, which the mapping inbox gives to anna.
type month struct {
	t        *testing.T
	r        *rand.Rand
	c        *aCluster
	producer *kafkatest.Producer
	written  map[string][]time.Time // These are the times of each topic's messages.
	inboxes  []string               // Each voter has its own subject for anna.
	kills    int
	logged   atomic.Int32
}

// A quiet topic keeps its whole history in a full index, whatever happens to the busy topic and to the voter.
func TestAMonthOfTheKeyIndex(t *testing.T) {
	t.Parallel()
	simnet.Seeds(t, 1, func(t *testing.T, seed uint64) {
		m := startMonth(t, seed)
		for day := 1; day <= 30 && !t.Failed(); day++ {
			voter := m.r.IntN(len(m.c.nodes))
			switch day % 5 {
			case 0:
				m.returnBySnapshot(voter)
			case 3:
				m.changeMapping(voter, day)
				m.writeDay(func() {})
			default:
				kills := m.kills
				m.writeDay(func() {
					if m.kills == kills {
						m.killIfMerging(voter)
					}
				})
			}
			m.check(day, voter)
		}
		if m.kills < 3 {
			t.Errorf("only %d kills have met a merge", m.kills)
		}
		m.checkWarning()
	})
}

func startMonth(t *testing.T, seed uint64) *month {
	brokers := kafkatest.Fake(t, kfake.SeedTopics(monthPartitions, "busy", "chat", "notes")).Brokers()
	m := &month{
		t: t, r: rand.New(rand.NewPCG(seed, 0)), producer: kafkatest.NewManualProducer(t, brokers),
		written: map[string][]time.Time{}, inboxes: slices.Repeat([]string{"/inbox/anna"}, 3),
	}
	m.c = startCluster(t, &aKafka{brokers: brokers}, 3, "busy,chat,notes", func(cfg *config.Config) {
		cfg.Groups, cfg.CacheTTL, cfg.KeepEntries = 1, 2*time.Second, 4*time.Second
		cfg.KeyIndexBytes, cfg.KeyIndexFileEntries, cfg.Mappings = monthLimit, 64, m.mappings("${to}")
		cfg.Log = cfg.Log.Hook(zerolog.HookFunc(func(_ *zerolog.Event, _ zerolog.Level, message string) {
			if strings.HasPrefix(message, "the key index of ") {
				m.logged.Add(1)
			}
		}))
	})
	return m
}

func (m *month) mappings(template string) []*bridge.Mapping {
	mapping, err := bridge.ParseMapping("inbox=notes:" + template)
	if err != nil {
		m.t.Fatal(err)
	}
	return []*bridge.Mapping{mapping}
}

func monthRecord(topic, key, value string) *kafkatest.Record {
	partition := bridge.PartitionFor([]byte(key), monthPartitions)
	return &kafkatest.Record{Topic: topic, Partition: partition, Key: []byte(key), Value: []byte(value), Timestamp: time.Now()}
}

func (m *month) nextMessage(topic string) *kafkatest.Record {
	m.written[topic] = append(m.written[topic], time.Now())
	return monthRecord(topic, "room", fmt.Sprintf(`{"n":%d,"to":"anna"}`, len(m.written[topic])))
}

// writeDay calls between once in each millisecond in which the voters take in the records.
func (m *month) writeDay(between func()) {
	m.producer.Produce(m.nextMessage("chat"), m.nextMessage("notes"))
	for range 20 {
		batch := []*kafkatest.Record{m.nextMessage("busy")}
		for range 40 {
			batch = append(batch, monthRecord("busy", fmt.Sprint(m.r.Uint32()), "{}"))
		}
		m.producer.Produce(batch...)
		for range 20 {
			time.Sleep(time.Millisecond)
			between()
		}
	}
}

func (m *month) restart(voter int) {
	m.c.start(voter)
	m.c.waitReady()
}

func (m *month) killIfMerging(voter int) {
	synctest.Wait()
	if unfinished, _ := filepath.Glob(filepath.Join(m.c.nodes[voter].cfg.DataDir, "key-index", "*.tmp")); unfinished != nil {
		m.kills++
		m.c.kill(voter)
		m.restart(voter)
	}
}

func (m *month) changeMapping(voter, day int) {
	m.c.stop(voter)
	m.c.nodes[voter].cfg.Mappings, m.inboxes[voter] = m.mappings(fmt.Sprint("${to}/", day)), fmt.Sprint("/inbox/anna/", day)
	m.restart(voter)
}

// returnBySnapshot keeps a voter away until the others have removed a day from their logs.
func (m *month) returnBySnapshot(voter int) {
	m.c.kill(voter)
	time.Sleep(20 * time.Second)
	m.writeDay(func() {})
	time.Sleep(20 * time.Second)
	m.restart(voter)
	m.waitQuiet()
	subLast(m.t, m.c.addr(voter), "/chat/room", 1000)
	if m.c.nodes[voter].node.bridge.KeyIndexStatus().Backfilled == 0 {
		m.t.Error("the voter has returned without a hole in its index")
	}
}

func (m *month) waitQuiet() {
	for topic := range m.written {
		m.c.waitIngested(topic)
	}
	m.c.waitEvicted("busy", "chat", "notes", "inbox")
}

// check reads each room from each voter. Only a voter that has restarted may need a backfill for a quiet one.
func (m *month) check(day, restarted int) {
	m.waitQuiet()
	for voter, a := range m.c.nodes {
		backfilled := a.node.bridge.KeyIndexStatus().Backfilled
		for _, subject := range []string{"/chat/room", "/notes/room", m.inboxes[voter]} {
			subbed, msgs := subLast(m.t, m.c.addr(voter), subject, 1000)
			wantMessages(m.t, fmt.Sprintf("day %d, %s of %s, %q", day, subject, a.cfg.NodeID, subbed.LastLimited), msgs, 1, day)
		}
		if voter != restarted && a.node.bridge.KeyIndexStatus().Backfilled > backfilled {
			m.t.Errorf("day %d: %s has lost entries of a quiet topic", day, a.cfg.NodeID)
		}
		subbed, msgs := subLast(m.t, m.c.addr(voter), "/busy/room", 1000)
		times, status := m.written["busy"], a.node.bridge.KeyIndexStatus()
		what := fmt.Sprintf("day %d, the busy room of %s with %+v", day, a.cfg.NodeID, status)
		wantMessages(m.t, what, msgs, len(times)-len(msgs)+1, len(times))
		isCut := len(msgs) < len(times)
		if isCut && (subbed.LastLimited != "no_index" || len(msgs) < 5*20) || status.Bytes > monthLimit {
			m.t.Errorf("%s has %d of %d messages: %+v", what, len(msgs), len(times), subbed)
		}
	}
}

// checkWarning compares the reach that a voter names with what it gives, and then tries the limit that it advises.
func (m *month) checkWarning() {
	time.Sleep(6 * time.Minute)
	a, times := m.c.nodes[0], m.written["busy"]
	_, msgs := subLast(m.t, m.c.addr(0), "/busy/room", 1000)
	shortfalls := a.node.bridge.KeyIndexStatus().Shortfalls
	if len(shortfalls) != 1 || len(msgs) == len(times) {
		m.t.Fatalf("the busy room has %d of %d messages, and the index says %+v", len(msgs), len(times), shortfalls)
	}
	within := slices.DeleteFunc(slices.Clone(times), func(at time.Time) bool { return at.UnixMilli() < shortfalls[0].Oldest })
	if difference := len(msgs) - len(within); difference < -20 || difference > 20 {
		m.t.Errorf("the busy room has %d messages, but %d are within the reach", len(msgs), len(within))
	}
	var status bridge.NodeStatus
	_, text := a.ask("/status")
	_ = json.Unmarshal([]byte(text), &status)
	reach := time.UnixMilli(shortfalls[0].Oldest).UTC().Format("2006-01-02 15:04 UTC")
	want := `n1 is full at 1MiB and reaches back to ` + reach + ` for busy, which is \d+ minutes, .*_INDEX_BYTES to about 1MiB`
	isShown := slices.ContainsFunc(a.health(m.t).Problems, func(p health.Problem) bool { return strings.Contains(p.Title, "less of busy") })
	if !regexp.MustCompile(want).MatchString(fmt.Sprint(status.Warnings)) || !isShown || m.logged.Load() < 3 {
		m.t.Errorf("the status has %v, the console %+v, and the log %d lines", status.Warnings, a.health(m.t), m.logged.Load())
	}

	m.c.stop(0)
	a.cfg.KeyIndexBytes = shortfalls[0].NeededLimit
	m.restart(0)
	m.waitQuiet()
	_, msgs = subLast(m.t, m.c.addr(0), "/busy/room", 1000)
	wantMessages(m.t, fmt.Sprint("with a limit of ", a.cfg.KeyIndexBytes), msgs, 1, len(times))
	if left := a.node.bridge.KeyIndexStatus().Shortfalls; left != nil {
		m.t.Errorf("the advised limit leaves %+v", left)
	}
}
