package delivery_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/cache"
	"github.com/tidewire/tidewire/internal/fetchqueue"
	"github.com/tidewire/tidewire/internal/testutil/race"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/wsedge"
	"github.com/tidewire/tidewire/wsedge/internal/edgetest"
	"github.com/tidewire/tidewire/wsedge/internal/fetchtest"
	"github.com/tidewire/tidewire/wsedge/protocol"
)

const (
	fetchRecords = 200
	fetchTime    = 100 * time.Millisecond
)

// A fleet is an edge whose Kafka sends fetchRecords at a time, takes fetchTime for that, and counts them. Its topics have one
// partition, and a record's timestamp is fleetStart plus its offset.
type fleet struct {
	*edgetest.Edge
	tokens  *edgetest.Auth
	fetched atomic.Int64 // records
	// fails is asked before each fetch. It may be nil, and is set before the first client comes.
	fails func(from bridge.Offset) bool
	// isEmpty likewise makes a fetch return nothing, so that it is repeated.
	isEmpty func(from bridge.Offset) bool
	// decodeTime is how long a batch waits for its schemas. If its context ends meanwhile, its keys stay undecoded.
	decodeTime time.Duration
	// While lacksSchema is set, all keys stay undecoded.
	lacksSchema atomic.Bool
}

const fleetStart = 900_000_000_000

type fleetBackend struct {
	*edgetest.Node
	fleet *fleet
}

func newFleet(t *testing.T, change func(*wsedge.Config)) *fleet {
	f := new(fleet)
	f.Edge, f.tokens = edgetest.NewWithAuth(t, cache.Config{}, func(c *wsedge.Config) {
		c.Backend = fleetBackend{c.Backend.(*edgetest.Node), f}
		c.Heartbeat = 5 * time.Second
		if change != nil {
			change(c)
		}
	})
	return f
}

func (b fleetBackend) Replay(ctx context.Context, tp bridge.TopicPartition, from bridge.Offset, opts bridge.FetchOptions, emit func(bridge.Replayed) error) error {
	for {
		if err := fetchtest.StartFetch(ctx, opts); err != nil {
			return err
		}
		select {
		case <-time.After(fetchTime):
		case <-ctx.Done():
			return ctx.Err()
		}
		opts.Ticket.Answered(fetchqueue.Good)
		if b.fleet.fails != nil && b.fleet.fails(from) {
			return &bridge.UnavailableError{Err: errors.New("the broker is down")}
		}
		if b.fleet.isEmpty != nil && b.fleet.isEmpty(from) {
			continue
		}
		b.Lock()
		p := b.Part(tp)
		to := min(from+fetchRecords, p.Next)
		if p.Unreadable > from {
			to = min(to, p.Unreadable)
		}
		batch := bridge.Replayed{Records: slices.Clone(p.Records[from:to]), At: p.Records[to-1].Pos}
		if p.Unreadable > 0 && p.Unreadable == from {
			to, batch = from+1, bridge.Replayed{At: p.Records[from].Pos, Gap: bridge.ReasonUnreadable}
		}
		b.Unlock()
		b.fleet.fetched.Add(int64(to - from))
		batch.LacksSchema = b.fleet.lacksSchema.Load()
		if batch.LacksSchema || b.fleet.decodeTime > 0 && !pause(ctx, b.fleet.decodeTime) {
			for i := range batch.Records {
				batch.Records[i].Key = []byte("undecoded")
			}
		}
		if err := emit(batch); err != nil {
			return err
		}
		from = to
	}
}

func (b fleetBackend) ResolveTime(_ context.Context, tp bridge.TopicPartition, since int64) (port.TimeStart, error) {
	b.Lock()
	defer b.Unlock()
	p, offset := b.Part(tp), bridge.Offset(since-fleetStart)
	start := port.TimeStart{After: bridge.Position{Epoch: 1}, Head: p.Head, Complete: since}
	if offset > 0 {
		start.After = p.Records[offset-1].Pos
	}
	start.Replay = bridge.Resolution{Verdict: bridge.FromKafka, Offset: offset, At: start.After}
	return start, nil
}

// write adds records of that size. Their keys are those of 500 cars in ten groups, in turn.
func (f *fleet) write(topic string, records, size int) {
	f.Node.SetTopic(topic, bridge.TopicView{Partitions: 1, Exposed: true})
	f.Node.Lock()
	first := int(f.Node.Part(bridge.TopicPartition{Topic: topic}).Next)
	f.Node.Unlock()
	for i := first; i < first+records; i++ {
		value := fmt.Appendf(nil, `{"n":%d,"text":"%s"}`, i, strings.Repeat("x", size))
		f.Node.PutRecord(topic, 0, bridge.Record{Timestamp: fleetStart + int64(i), Key: []byte(car(i)), Value: value})
	}
}

func (f *fleet) writeUncached(topic string, records, size int) {
	f.write(topic, records, size)
	f.Node.Evict(topic, 0)
}

func car(i int) string { return fmt.Sprintf("%d/%d", i%10, i%500) }

// A trip is one client's request for the records of a subject, from an offset on.
type trip struct {
	subject string
	from    int
	kind    string // "resume", "since" or "history"
	// afterRecord is called with the number of records so far. If it returns false, the client leaves. It may be nil.
	afterRecord func(n int) bool
	tokenLife   time.Duration // 0: the token does not expire
}

// run returns the seqnos that the client gets, negative for a gap, and whether it has got to the end.
func (f *fleet) run(user string, tr trip) (got []int, isComplete bool) {
	f.tokens.Give(f.T, user, user, tr.tokenLife, tr.subject)
	if tr.kind == "history" {
		resp, body := f.Request("GET", fmt.Sprintf("/history?subject=%s&since=%d", tr.subject, fleetStart+tr.from), nil, "Authorization", "Bearer "+user)
		var messages []edgetest.Message
		if resp.StatusCode != http.StatusOK || json.Unmarshal(body, &messages) != nil {
			return nil, false
		}
		for _, m := range messages {
			got = append(got, int(m.Pos[2]))
		}
		if resp.Header.Get("Tidewire-Since-Limited") != "" {
			got = append(got, -1)
		}
		return got, true
	}
	c := f.DialAs(user)
	defer c.WS.CloseNow()
	if tr.kind == "since" {
		c.Send(`{"op":"sub","subject":%q,"since":%d}`, tr.subject, fleetStart+tr.from)
	} else {
		c.Send(`{"op":"sub","subject":%q,"resume":[[0,1,%d]]}`, tr.subject, tr.from)
	}
	for {
		m, err := c.Read()
		switch {
		case err != nil, m.Op == "error", m.Op == "unsubbed":
			return got, false
		case m.Op == "live":
			return got, true
		case m.Op == "gap":
			got = append(got, -int(m.At[0][2]))
		case m.Op == "msg":
			got = append(got, int(m.Pos[2]))
			if !strings.HasPrefix(string(m.Data), fmt.Sprintf(`{"n":%d,`, m.Pos[2]-1)) && m.Pos[1] == 1 {
				f.T.Errorf("%s got a record with the value of another: %.200s", user, m.Raw)
			}
			if tr.afterRecord != nil && !tr.afterRecord(len(got)) {
				return got, false
			}
		}
	}
}

// scan returns what run must return, by going through all records.
func (f *fleet) scan(tr trip) (want []int) {
	subject, _ := protocol.ParseSubject(tr.subject)
	f.Node.Lock()
	defer f.Node.Unlock()
	p := f.Node.Part(bridge.TopicPartition{Topic: subject.Topic})
	var last []int // A history reports a gap in a header.
	for _, r := range p.Records[tr.from:] {
		isUnreadable := p.Unreadable > 0 && r.Offset == p.Unreadable
		switch {
		case isUnreadable && tr.kind == "history":
			last = []int{-1}
		case isUnreadable:
			want = append(want, -int(r.Pos.Seqno))
		case subject.Matches(r.Key):
			want = append(want, int(r.Pos.Seqno))
		}
	}
	return append(want, last...)
}

// check runs a trip that must get all its records, and returns how long that took.
func (f *fleet) check(user string, tr trip) time.Duration {
	began := time.Now()
	got, isComplete := f.run(user, tr)
	if want := f.scan(tr); !isComplete || !slices.Equal(got, want) {
		f.T.Errorf("%s, %s of %s from %d: got %d records, want %d; complete: %v", user, tr.kind, tr.subject, tr.from, len(got), len(want), isComplete)
	}
	return time.Since(began)
}

var tripKinds = []string{"resume", "since", "history"}

// Clients arrive for as long as a pass takes, and each wants its own key. Before, Kafka sent the partition to each of them.
func TestCrowdSharesItsFetches(t *testing.T) {
	const records, clients = 20_000, 150
	const passTime = records / fetchRecords * fetchTime
	for name, from := range map[string]func(client int) int{
		"from the same time":   func(client int) int { return client },
		"from later positions": func(client int) int { return client * records / clients },
		"from any position":    func(client int) int { return client * 7919 % records },
	} {
		t.Run(name, func(t *testing.T) {
			simnet.Bubble(t, func(t *testing.T) {
				f := newFleet(t, nil)
				f.writeUncached("cars", records, 0)
				var crowd sync.WaitGroup
				for i := range clients {
					crowd.Go(func() {
						f.check(fmt.Sprint("u", i), trip{subject: "/cars/" + car(i), from: from(i), kind: tripKinds[i%3]})
					})
					time.Sleep(passTime / clients)
				}
				crowd.Wait()
				t.Logf("Kafka has sent %d records", f.fetched.Load())
				if f.fetched.Load() > 3*records {
					t.Errorf("want at most three times the %d of the partition", records)
				}
			})
		})
	}
}

// Long replays want more permits than there are. A short one waits neither for those of other topics, nor for the pass over
// its own partition.
func TestShortReplaysOvertakeLongOnes(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		const records, topics = 6000, 12
		f := newFleet(t, func(c *wsedge.Config) { c.Limits.Replays = 4 })
		f.writeUncached("chat", 20, 0)
		var crowd sync.WaitGroup
		for i := range topics {
			topic := fmt.Sprint("cars", i)
			f.writeUncached(topic, records, 0)
			crowd.Go(func() { f.check(topic, trip{subject: "/" + topic + "/" + car(i), kind: "resume"}) })
		}
		time.Sleep(3 * fetchTime)
		for i, tr := range []trip{
			{subject: "/chat/*", kind: "resume"},
			{subject: "/cars0/*", from: records - 20, kind: "since"},
			{subject: "/cars1/*", from: records - 20, kind: "history"},
		} {
			if took := f.check(fmt.Sprint("u", i), tr); took >= 2*fetchTime {
				t.Errorf("%s of %s takes %v, and its only fetch %v", tr.kind, tr.subject, took, fetchTime)
			}
		}
		crowd.Wait()
	})
}

// Phones read far less than a fetch, and then nothing for longer than recent batches are kept. Before, the node fetched the
// rest again each time.
func TestSlowPhonesHoldUpNobodyAndFetchOnce(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		const records, phones = 5 * fetchRecords, 2
		f := newFleet(t, func(c *wsedge.Config) { c.Limits.Replays, c.Heartbeat = phones, 15*time.Second })
		f.writeUncached("cars", records, 10_000)
		var slow sync.WaitGroup
		for i := range phones {
			slow.Go(func() {
				f.check(fmt.Sprint("slow", i), trip{subject: "/cars/*", kind: "resume", afterRecord: func(n int) bool {
					if n%50 == 1 {
						time.Sleep(6 * time.Second)
					}
					return true
				}})
			})
		}
		took := f.check("fast", trip{subject: "/cars/" + car(7), kind: "resume"})
		if alone := records / fetchRecords * fetchTime; took > alone+fetchTime {
			t.Errorf("a client on the same pass takes %v, and alone %v", took, alone)
		}
		slow.Wait()
		if f.fetched.Load() > (1+phones)*records {
			t.Errorf("Kafka has sent %d records for %d clients of %d", f.fetched.Load(), 1+phones, records)
		}
	})
}

// A phone that reads nothing cannot keep its batch while another reader needs the permit for that.
func TestStalledPhoneYieldsItsBatch(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		f := newFleet(t, func(c *wsedge.Config) { c.Limits.Replays, c.Heartbeat, c.StallTimeout = 1, time.Hour, time.Hour })
		stallFor := func(d time.Duration) func(int) bool {
			return func(n int) bool {
				if n == 1 {
					time.Sleep(d)
				}
				return true
			}
		}
		f.writeUncached("a", fetchRecords, 20_000)
		f.writeUncached("b", fetchRecords, 20_000)
		var stalled sync.WaitGroup
		stalled.Go(func() { f.check("stalled", trip{subject: "/a/*", kind: "resume", afterRecord: stallFor(time.Minute)}) })
		time.Sleep(time.Second)
		if took := f.check("other", trip{subject: "/b/*", kind: "resume", afterRecord: stallFor(10 * time.Second)}); took > 12*time.Second {
			t.Errorf("a client that has paused for 10s takes %v", took)
		}
		stalled.Wait()
	})
}

// Kafka loses records that the node has just fetched, and others take their offsets. No client may get the lost ones from
// that batch after the loss is known.
func TestBatchesEndWithTheirEpoch(t *testing.T) {
	for _, kind := range tripKinds {
		simnet.Bubble(t, func(t *testing.T) {
			f := newFleet(t, nil)
			f.writeUncached("cars", fetchRecords, 0)
			f.check("first", trip{subject: "/cars/*", kind: kind})
			f.Node.Truncate("cars", 0, 50)
			f.writeUncached("cars", 100, 0)
			f.check("second", trip{subject: "/cars/*", kind: kind})
		})
	}
}

// The same happens while a client waits for its fetch. Its offset then names another record, so it must resolve its position
// again and learn of the loss.
func TestWaitingReplayLearnsOfATruncation(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		f := newFleet(t, nil)
		f.writeUncached("cars", fetchRecords, 0)
		time.AfterFunc(fetchTime/2, func() {
			f.Node.Truncate("cars", 0, 50)
			f.writeUncached("cars", 100, 0)
		})
		got, _ := f.run("u", trip{subject: "/cars/*", from: 100, kind: "resume"})
		if len(got) == 0 || got[0] >= 0 {
			t.Errorf("want a gap first, got %v", got)
		}
	})
}

// One range of a partition cannot be read. The clients ahead of it, which have waited for the same pass, are served.
func TestFailingFetchFailsOnlyItsReaders(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		f := newFleet(t, nil)
		f.writeUncached("cars", 2000, 0)
		f.fails = func(from bridge.Offset) bool { return from < 500 }
		var failing sync.WaitGroup
		failing.Go(func() { f.run("early", trip{subject: "/cars/*", kind: "resume", tokenLife: 5 * time.Second}) })
		time.Sleep(fetchTime / 2)
		f.check("later", trip{subject: "/cars/*", from: 600, kind: "history"})
		failing.Wait()
	})
}

// Kafka answers without records while a segment is still being read from tiered storage.
func TestStuckFetchDelaysOnlyItsReaders(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		f := newFleet(t, nil)
		f.writeUncached("cars", 2000, 0)
		f.isEmpty = func(from bridge.Offset) bool { return from < 500 }
		var stuck sync.WaitGroup
		stuck.Go(func() { f.run("early", trip{subject: "/cars/*", kind: "resume", tokenLife: 8 * time.Second}) })
		time.Sleep(fetchTime / 2)
		began := time.Now()
		f.check("later", trip{subject: "/cars/" + car(7), from: 600, kind: "resume"})
		atMost(t, "the later resume", time.Since(began), 2*time.Second)
		stuck.Wait()
	})
}

// The next client would not find its key in that batch, and would pass its records without a gap.
func TestBatchOfACancelledFetchIsNotShared(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		f := newFleet(t, nil)
		f.writeUncached("cars", 600, 0)
		f.decodeTime = 2 * time.Second
		f.run("leaves", trip{subject: "/cars/*", kind: "resume", tokenLife: time.Second})
		time.Sleep(fetchTime)
		f.check("next", trip{subject: "/cars/" + car(7), kind: "resume"})
	})
}

// The registry times out for one client, and answers before the next one comes.
func TestBatchWithoutItsSchemaIsNotKept(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		f := newFleet(t, nil)
		f.writeUncached("cars", 600, 0)
		f.lacksSchema.Store(true)
		f.run("first", trip{subject: "/cars/*", kind: "resume"})
		f.lacksSchema.Store(false)
		f.check("next", trip{subject: "/cars/" + car(7), kind: "resume"})
	})
}

// Both are equally far from the cache, but the history ends after one fetch.
func TestShortHistoryDoesNotWaitForALongPass(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		f := newFleet(t, nil)
		f.writeUncached("cars", 20_000, 0)
		var long sync.WaitGroup
		long.Go(func() { f.check("phone", trip{subject: "/cars/" + car(7), kind: "resume"}) })
		time.Sleep(fetchTime / 2)
		f.tokens.Give(t, "backend", "backend", 0, "/cars/*")
		began := time.Now()
		resp, _ := f.Request("GET", fmt.Sprintf("/history?subject=/cars/*&limit=10&since=%d", fleetStart+10_000), nil, "Authorization", "Bearer backend")
		if took := time.Since(began); resp.StatusCode != http.StatusOK || took > 2*fetchTime {
			t.Errorf("%s after %v", resp.Status, took)
		}
		long.Wait()
	})
}

// GET /history with since asks Kafka only for what the cache lacks.
func TestHistorySinceUsesTheCache(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		const uncached = 1000
		f := newFleet(t, nil)
		f.writeUncached("cars", uncached, 100)
		f.write("cars", 2000, 100)
		for _, subject := range []string{"/cars/" + car(7), "/cars/7/*", "/cars/*"} {
			for _, from := range []int{uncached, uncached + 1, 2999} {
				f.check("u", trip{subject: subject, from: from, kind: "history"})
			}
		}
		if n := f.fetched.Load(); n != 0 {
			t.Errorf("Kafka has sent %d records for cached histories", n)
		}
		f.check("u", trip{subject: "/cars/*", from: uncached - 1, kind: "history"})
		if n := f.fetched.Load(); n != fetchRecords {
			t.Errorf("Kafka has sent %d records for a history that lacks one", n)
		}
	})
}

// Clients of all kinds come late, stall, leave and lose their tokens, while fetches fail and the cache moves on. Each gets
// exactly what a full scan gives, or the beginning of that if it does not stay.
func TestSharedReplaysAgainstScan(t *testing.T) {
	for seed := range race.Less[uint64](6, 2) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) { simnet.Bubble(t, func(t *testing.T) { sharedReplaysAgainstScan(t, seed) }) })
	}
}

func sharedReplaysAgainstScan(t *testing.T, seed uint64) {
	const records, clients = 3000, 40
	random := rand.New(rand.NewPCG(seed, 0))
	f := newFleet(t, func(c *wsedge.Config) { c.Limits.Replays = []int{1, 4, 64}[seed%3] })
	f.writeUncached("cars", records, 1500)
	f.Node.Part(bridge.TopicPartition{Topic: "cars"}).Unreadable = bridge.Offset(1 + random.IntN(records-1))
	f.write("cars", 100, 0)
	time.AfterFunc(time.Duration(random.IntN(8000))*time.Millisecond, func() { f.Node.Evict("cars", 0) })
	hasFailures := seed%2 == 1
	if hasFailures {
		var fetches atomic.Int64
		f.fails = func(bridge.Offset) bool { return fetches.Add(1)%7 == 0 }
	}
	var crowd sync.WaitGroup
	for i := range clients {
		subjects := []string{"/cars/*", fmt.Sprintf("/cars/%d/*", random.IntN(10)), "/cars/" + car(random.IntN(500)), "/cars/nobody"}
		tr := trip{subject: subjects[random.IntN(len(subjects))], from: random.IntN(2) * random.IntN(records), kind: tripKinds[random.IntN(3)]}
		mayEndEarly := hasFailures && tr.kind == "history"
		every, stall := 1+random.IntN(600), time.Duration(random.IntN(7000))*time.Millisecond
		switch random.IntN(5) {
		case 0, 1:
			tr.afterRecord = func(n int) bool {
				if n == every || n == 3*every {
					time.Sleep(stall)
				}
				return true
			}
		case 2:
			tr.afterRecord, mayEndEarly = func(n int) bool { return n < every }, true
		case 3:
			tr.tokenLife, mayEndEarly = time.Millisecond+stall/4, true
		}
		delay := time.Duration(random.IntN(8000)) * time.Millisecond
		crowd.Go(func() {
			time.Sleep(delay)
			got, isComplete := f.run(fmt.Sprint("u", i), tr)
			want := f.scan(tr)
			if !isComplete && mayEndEarly {
				want = want[:min(len(got), len(want))]
			}
			if !slices.Equal(got, want) || !isComplete && !mayEndEarly {
				t.Errorf("client %d, %s of %s from %d: got %d records, want %d; complete: %v", i, tr.kind, tr.subject, tr.from, len(got), len(want), isComplete)
			}
		})
	}
	crowd.Wait()
	edgetest.Until(t, "the replays to end", func() bool { return f.Fed() == 0 })
}

// A client's token expires in the middle of a pass. It gets no later record, and the others on that pass get all.
func TestExpiredTokenLeavesThePass(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		const fetches = 5
		f := newFleet(t, nil)
		f.writeUncached("cars", 4000, 0)
		var other sync.WaitGroup
		other.Go(func() { f.check("other", trip{subject: "/cars/7/*", kind: "resume"}) })
		got, isComplete := f.run("expiring", trip{subject: "/cars/7/*", kind: "resume", tokenLife: fetches*fetchTime + fetchTime/2})
		if isComplete || len(got) == 0 || slices.Max(got) > fetches*fetchRecords {
			t.Errorf("the token lasted for %d records, and its client got %v", fetches*fetchRecords, got)
		}
		other.Wait()
	})
}

// The page needs several fetches, all of which the long pass has made too long ago.
func TestPageOfSeveralFetchesDoesNotWaitForALongPass(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		f := newFleet(t, nil)
		f.writeUncached("cars", 30_000, 0)
		var long sync.WaitGroup
		long.Go(func() { f.check("phone", trip{subject: "/cars/" + car(7), kind: "resume"}) })
		time.Sleep(7 * time.Second)
		f.tokens.Give(t, "backend", "backend", 0, "/cars/*")
		began := time.Now()
		resp, _ := f.Request("GET", fmt.Sprintf("/history?subject=/cars/%s&limit=3&since=%d", car(8), fleetStart), nil, "Authorization", "Bearer backend")
		if took := time.Since(began); resp.StatusCode != http.StatusOK || took > 9*fetchTime {
			t.Errorf("%s after %v", resp.Status, took)
		}
		long.Wait()
	})
}

// The partitions of a key are read four at a time, and its records still come in the order of their timestamps.
func TestKeyInManyPartitionsIsReadConcurrently(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		const partitions = 48
		f := newFleet(t, nil)
		f.Node.SetTopic("cars", bridge.TopicView{Partitions: partitions, Exposed: true, Scattered: true})
		for i := range partitions {
			p := int32(i * 7 % partitions)
			f.Node.PutRecord("cars", p, bridge.Record{Timestamp: fleetStart + int64(i), Key: []byte("k"), Value: edgetest.Value(i)})
			f.Node.Evict("cars", p)
		}
		f.tokens.Give(t, "phone", "phone", 0, "/cars/k")
		c := f.DialAs("phone")
		var vector []string
		for p := range partitions {
			vector = append(vector, fmt.Sprintf("[%d,1,0]", p))
		}
		began, got := time.Now(), 0
		c.Send(`{"op":"sub","subject":"/cars/k","resume":[%s]}`, strings.Join(vector, ","))
		for m := c.Next(); m.Op != "live"; m = c.Next() {
			if m.Op == "msg" && string(m.Data) == string(edgetest.Value(got)) {
				got++
			}
		}
		if took := time.Since(began); got != partitions || took.Round(fetchTime) != partitions/4*fetchTime {
			t.Errorf("%d records in order after %v", got, took)
		}
	})
}
