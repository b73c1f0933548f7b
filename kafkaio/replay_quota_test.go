package kafkaio

import (
	"context"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/fetchqueue"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
)

// A fetchQuota throttles fetches as Kafka does: while their average over a window is too high, for as long as it
// takes to make up for that.
type fetchQuota struct {
	mu        sync.Mutex
	perSecond int // 0 lifts the quota.
	served    []time.Time
}

// excess returns for how long any connection of the client would be throttled now. The caller holds mu.
func (q *fetchQuota) excess() time.Duration {
	q.served = slices.DeleteFunc(q.served, func(at time.Time) bool { return time.Since(at) > quotaSeconds*time.Second })
	if q.perSecond == 0 {
		return 0
	}
	return time.Duration(len(q.served)+1)*time.Second/time.Duration(q.perSecond) - quotaSeconds*time.Second
}

// Replays want twenty times their broker's quota. They must leave it unexceeded nearly all the time, or the broker
// would throttle the live feed too. They still use much of it, and are as fast as before some minutes after it is
// lifted.
func TestReplaysLeaveTheQuotaToTheFeed(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		const perSecond, replays, pause = 5, 10, 100 * time.Millisecond
		c := kafkatest.Fake(t, kfake.NumBrokers(1), kfake.SeedTopics(1, "quota"))
		kafkatest.NewManualProducer(t, c.Brokers()).Produce(rec("quota", 0, "k", "v"))
		quota := &fetchQuota{perSecond: perSecond}
		total := 0
		c.ControlKey(int16(kmsg.Fetch), func(req kmsg.Request) (kmsg.Response, error, bool) {
			c.KeepControl()
			quota.mu.Lock()
			defer quota.mu.Unlock()
			if excess := quota.excess(); excess > 0 {
				res := req.ResponseKind().(*kmsg.FetchResponse)
				res.ThrottleMillis = int32(excess.Milliseconds())
				return res, nil, true
			}
			quota.served, total = append(quota.served, time.Now()), total+1
			return nil, nil, false
		})
		rp := newReplayer(t, newRigWith(t, Config{Brokers: c.Brokers()}, "quota"))
		ctx, cancel := context.WithCancel(t.Context())
		var running sync.WaitGroup
		defer running.Wait()
		defer cancel()
		for range replays {
			running.Go(func() {
				for ctx.Err() == nil {
					_ = rp.Replay(ctx, bridge.ReplayRange{TP: tp("quota", 0), To: 1}, func(bridge.Fetched) error { return nil })
					time.Sleep(pause)
				}
			})
		}
		// observe looks at the quota ten times a second.
		observe := func(seconds int) (exceeded, fetches int) {
			quota.mu.Lock()
			defer quota.mu.Unlock()
			before := total
			for range 10 * seconds {
				quota.mu.Unlock()
				time.Sleep(100 * time.Millisecond)
				quota.mu.Lock()
				if quota.excess() > 0 {
					exceeded++
				}
			}
			return exceeded, total - before
		}
		observe(15)
		if exceeded, fetches := observe(300); exceeded > 3000/20 || fetches < 300*perSecond*7/10 {
			t.Errorf("the quota was exceeded in %d of 3,000 samples, and served %d of %d fetches", exceeded, fetches, 300*perSecond)
		}
		quota.mu.Lock()
		quota.perSecond = 0
		quota.mu.Unlock()
		observe(6 * 60)
		if _, fetches := observe(10); fetches < 10*replays*int(time.Second/pause)*8/10 {
			t.Errorf("without the quota, ten seconds had only %d fetches", fetches)
		}
	})
}

// A pacedBroker has a pacer behind a broker's queue, as a Replayer has.
type pacedBroker struct {
	fetchPacer
	queues *fetchqueue.Scheduler
}

func newPacedBroker() *pacedBroker { return &pacedBroker{queues: fetchqueue.New()} }

func (p *pacedBroker) wait(ctx context.Context, maxBytes int) (f pacedFetch, err error) {
	ticket := p.queues.NewInternalTicket()
	defer ticket.End()
	err = ticket.Start(ctx, fetchqueue.Fetch{Broker: "paced", Pace: func() (pause time.Duration) {
		f, pause = p.tryStart(maxBytes)
		return pause
	}})
	return f, err
}

// After a throttle, fetches go on at three quarters of what was served: by their number or by their bytes, whichever
// allows more.
func TestPacerCountsFetchesOrBytes(t *testing.T) {
	const large, small, seconds = 1 << 20, 16 << 10, 5
	for name, c := range map[string]struct{ served, servedSize, size, maxBytes, perSecond int }{
		"small ones after a scan":  {44, large, small, 1, 3 * large / small},
		"a scan after a scan":      {44, large, large, large, 3},
		"large batches":            {44, large, large, 1, 3},
		"small ones after others":  {2200, small, small, 1, 150},
		"after the feed's backlog": {0, 0, small, 1, minFetchRate},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				p := newPacedBroker()
				for range c.served {
					p.answered(pacedFetch{maxBytes: large}, c.servedSize, 0)
				}
				time.Sleep((quotaSeconds - 1) * time.Second) // What was served leaves Kafka's average during the throttle.
				p.answered(pacedFetch{}, 0, time.Second)
				ctx, cancel := context.WithTimeout(t.Context(), (1+seconds)*time.Second)
				defer cancel()
				fetches := 0
				for f, err := p.wait(ctx, c.maxBytes); err == nil; f, err = p.wait(ctx, c.maxBytes) {
					p.answered(f, c.size, 0)
					fetches++
				}
				if want := seconds * c.perSecond; fetches < want || fetches > want*11/10+1 {
					t.Errorf("%d fetches, want about %d", fetches, want)
				}
			})
		})
	}
}

// A burst has used up the quota of ten seconds. Until it leaves Kafka's average, the feed needs all that is left.
func TestPacerWaitsUntilABurstHasLeftTheAverage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const burst = 2200
		p := newPacedBroker()
		for range burst {
			p.answered(pacedFetch{}, 1000, 0)
		}
		p.answered(pacedFetch{}, 0, 100*time.Millisecond)
		fetchesIn := func(d time.Duration) (n int) {
			ctx, cancel := context.WithTimeout(t.Context(), d)
			defer cancel()
			for f, err := p.wait(ctx, 1000); err == nil; f, err = p.wait(ctx, 1000) {
				p.answered(f, 1000, 0)
				n++
			}
			return n
		}
		if n := fetchesIn((quotaSeconds - 1) * time.Second); n != (quotaSeconds-1)*minFetchRate {
			t.Errorf("%d fetches while Kafka counts the burst", n)
		}
		time.Sleep(time.Second)
		p.answered(pacedFetch{}, 0, 100*time.Millisecond) // Kafka's second has begun later, so it still counts the burst.
		if n := fetchesIn(3 * time.Second); n < 2*burst/quotaSeconds {
			t.Errorf("%d fetches afterwards", n)
		}
	})
}

// Scans and small fetches together want far more than a quota of bytes or of requests allows, and the mix changes. The
// quota must be unexceeded nearly all the time, or the broker would throttle the live feed too.
func TestAMixOfFetchesLeavesEitherQuotaToTheFeed(t *testing.T) {
	const large, small, seconds = 1 << 20, 16 << 10, 600
	for name, cost := range map[string]func(bytes int) time.Duration{
		"bytes":    func(bytes int) time.Duration { return time.Duration(bytes) * time.Second / (4 << 20) },
		"requests": func(int) time.Duration { return time.Second / 100 },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var mu sync.Mutex
				var used, total time.Duration // The quota allows one second of costs in each second.
				excess := func() time.Duration { return max(0, used-quotaSeconds*time.Second) }
				p := newPacedBroker()
				fetch := func(ctx context.Context, maxBytes, size int) {
					for f, err := p.wait(ctx, maxBytes); err == nil; f, err = p.wait(ctx, maxBytes) {
						time.Sleep(2 * time.Millisecond)
						mu.Lock()
						used += cost(size)
						throttle := excess()
						if throttle > 0 {
							used -= cost(size) // Kafka answers without records, and does not count them.
						} else {
							total += cost(size)
							time.AfterFunc(quotaSeconds*time.Second, func() {
								mu.Lock()
								defer mu.Unlock()
								used -= cost(size)
							})
						}
						mu.Unlock()
						p.answered(f, size, throttle)
					}
				}
				var readers sync.WaitGroup
				for i := range 1 + fetchqueue.MaxWidth {
					readers.Go(func() {
						maxBytes, size := 1, small
						if i == 0 {
							maxBytes, size = large, large
						} else {
							time.Sleep(seconds / 3 * time.Second)
						}
						ctx, cancel := context.WithTimeout(t.Context(), 2*seconds/3*time.Second)
						defer cancel()
						fetch(ctx, maxBytes, size)
					})
				}
				full := 0
				for range 10 * seconds {
					time.Sleep(100 * time.Millisecond)
					mu.Lock()
					if used > quotaSeconds*time.Second*98/100 {
						full++
					}
					mu.Unlock()
				}
				readers.Wait()
				t.Logf("the quota was full in %d samples, and has served %v", full, total)
				if full > 10*seconds/10 || total < seconds*time.Second/3 {
					t.Errorf("want at most %d samples, and a third of the quota used", seconds)
				}
			})
		})
	}
}

// Small fetches use up the rate of fetches, and a large one that of bytes. The next must still start within a second.
func TestPacerAllowsAFetchEachSecond(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPacedBroker()
		for range 22 {
			p.answered(pacedFetch{}, 100_000, 0)
		}
		p.answered(pacedFetch{}, 0, time.Second)
		time.Sleep(time.Second)
		for i := range 300 {
			size, began := []int{1 << 20, 100}[min(1, i%100)], time.Now()
			f, err := p.wait(t.Context(), size)
			if took := time.Since(began); err != nil || took > time.Second {
				t.Fatalf("fetch %d has waited for %v: %v", i, took, err)
			}
			p.answered(f, size, 0)
		}
	})
}
