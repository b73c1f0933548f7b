package kafkaio

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/fetchqueue"
	"github.com/tidewire/tidewire/internal/sched"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/kafkaio/internal/wire"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
)

// A farBroker is one broker with the topic far, whose fetches take some time. It counts the connections of its own
// client, which only the replayer and the test use.
type farBroker struct {
	t        *testing.T
	fake     *kafkatest.FakeCluster
	addr     string
	client   *Client
	replayer *Replayer

	delay, dialTime atomic.Int64
	limit           atomic.Int64 // The broker refuses connections beyond so many, unless it is 0.
	isEmpty         atomic.Bool  // The answers have no records.
	stable          atomic.Int64 // This is the last stable offset of such answers.

	fetches, dials, open, dialling, mostDialling atomic.Int64
}

type countedConn struct {
	net.Conn
	closed func()
}

func (c countedConn) Close() error {
	c.closed()
	return c.Conn.Close()
}

func newFarBroker(t *testing.T) *farBroker { return newSecureFarBroker(t, nil) }

// newSecureFarBroker gives the clients a TLS configuration, unless that is nil.
func newSecureFarBroker(t *testing.T, secure func() *tls.Config, opts ...kfake.Opt) *farBroker {
	c := kafkatest.Fake(t, append(opts, kfake.NumBrokers(1), kfake.SeedTopics(1, "far"), kfake.SleepOutOfOrder())...)
	b := &farBroker{t: t, fake: c, addr: c.Brokers()[0]}
	b.delay.Store(int64(50 * time.Millisecond))
	c.ControlKey(int16(kmsg.Fetch), func(req kmsg.Request) (kmsg.Response, error, bool) {
		c.KeepControl()
		b.fetches.Add(1)
		c.SleepControl(func() { time.Sleep(time.Duration(b.delay.Load())) })
		res := fetchAnswer(req.(*kmsg.FetchRequest), func(string, kmsg.FetchRequestTopicPartition) (int16, []byte) {
			return 0, newBatch(0, "x").bytes()
		})
		if p := &res.Topics[0].Partitions[0]; b.isEmpty.Load() {
			p.RecordBatches, p.LastStableOffset = nil, b.stable.Load()
		}
		return res, nil, true
	})
	r := newRigWith(t, Config{Brokers: c.Brokers(), TLS: secure}, "far")
	var err error
	b.client, err = NewClient(Config{Brokers: c.Brokers(), TLS: secure, DialNet: b.dial})
	must(t, err)
	b.replayer = NewReplayer(b.client, r.topics, r.offsets)
	t.Cleanup(b.replayer.Close)
	return b
}

func (b *farBroker) dial(ctx context.Context, network, addr string) (net.Conn, error) {
	b.dials.Add(1)
	b.mostDialling.Store(max(b.mostDialling.Load(), b.dialling.Add(1)))
	defer b.dialling.Add(-1)
	time.Sleep(time.Duration(b.dialTime.Load()))
	if limit := b.limit.Load(); limit != 0 && b.open.Load() >= limit {
		return nil, errors.New("too many connections")
	}
	conn, err := simnet.DialContext(ctx, network, addr)
	if err != nil {
		return nil, err
	}
	b.open.Add(1)
	return countedConn{conn, sync.OnceFunc(func() { b.open.Add(-1) })}, nil
}

// replay makes one indexed fetch for a client.
func (b *farBroker) replay(ctx context.Context) error {
	queues := b.replayer.Queues()
	what := bridge.ReplayRange{TP: tp("far", 0), To: 1, Bytes: 1, IsIndexed: true, Impatient: true, Ticket: queues.NewTicket()}
	what.Ticket.Add(queues.NewRequest(sched.User{}), false)
	return b.replayer.Replay(ctx, what, func(bridge.Fetched) error { return nil })
}

// burst makes so many replays at once, each of which stays for some time at most, and must end with an error.
func (b *farBroker) burst(n int, stay time.Duration, want error) {
	ctx, cancel := context.WithTimeout(b.t.Context(), stay)
	defer cancel()
	var replays sync.WaitGroup
	for range n {
		replays.Go(func() {
			if err := b.replay(ctx); !errors.Is(err, want) {
				b.t.Errorf("a replay has ended with %v", err)
			}
		})
	}
	replays.Wait()
}

// showPolicy gives the topic a cleanup.policy.
func (b *farBroker) showPolicy(policy string) {
	b.fake.ControlKey(int16(kmsg.DescribeConfigs), func(req kmsg.Request) (kmsg.Response, error, bool) {
		b.fake.KeepControl()
		res := req.ResponseKind().(*kmsg.DescribeConfigsResponse)
		res.Resources = []kmsg.DescribeConfigsResponseResource{{
			ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: "far",
			Configs: []kmsg.DescribeConfigsResponseResourceConfig{{Name: cleanupPolicy, Value: &policy}},
		}}
		return res, nil, true
	})
}

func (b *farBroker) width() int { return b.replayer.Queues().Brokers()[0].Width }

// Bursts of indexed fetches use the same connections, also if their readers leave at once. A few stay for the next.
func TestIndexedReplaysKeepTheirConnections(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		b := newFarBroker(t)
		b.burst(4*fetchqueue.MaxWidth, time.Minute, nil)
		dials := b.dials.Load()
		for range 3 {
			b.burst(2*fetchqueue.MaxWidth, time.Minute, nil)
			time.Sleep(2 * time.Second)
			b.fetches.Store(0)
			b.burst(2*fetchqueue.MaxWidth, 20*time.Millisecond, context.DeadlineExceeded)
			if n := b.fetches.Load(); n != fetchqueue.MaxWidth {
				t.Errorf("replays that were cancelled have sent %d fetches", n)
			}
		}
		if b.open.Load() != fetchqueue.MaxWidth || b.dials.Load() != dials || dials > 2*fetchqueue.MaxWidth {
			t.Errorf("%d connections are open after %d dials, of which the first burst had %d", b.open.Load(), b.dials.Load(), dials)
		}
		time.Sleep(6 * time.Second)
		b.burst(wire.KeptConnections, time.Minute, nil)
		if b.open.Load() != wire.KeptConnections || b.dials.Load() != dials {
			t.Errorf("after a pause, %d connections are open, and %d are new", b.open.Load(), b.dials.Load()-dials)
		}

		b.delay.Store(int64(3 * cancelGrace))
		began := time.Now()
		b.burst(2*fetchqueue.MaxWidth, 20*time.Millisecond, context.DeadlineExceeded)
		if took := time.Since(began); took > 2*cancelGrace {
			t.Errorf("cancelled replays have waited %v for the broker", took)
		}
		time.Sleep(5 * time.Second)
	})
}

// A handshake takes as long as twenty fetches. The replays use what they have meanwhile.
func TestReplaysAtFirstDialOneAtATime(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		b := newFarBroker(t)
		b.dialTime.Store(int64(time.Second))
		began := time.Now()
		b.burst(50, time.Minute, nil)
		if took := time.Since(began); took > 3*time.Second || b.mostDialling.Load() != 1 {
			t.Errorf("the replays took %v, with %d dials at a time", took, b.mostDialling.Load())
		}
		time.Sleep(2 * time.Second)
	})
}

// A crowd gets its connections to a distant broker back within a few handshakes.
func TestReplaysDialMoreAsConnectionsWork(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		const handshake = 400 * time.Millisecond
		b := newFarBroker(t)
		b.burst(1000, time.Minute, nil)
		time.Sleep(time.Minute)
		b.dialTime.Store(int64(handshake))
		var crowd sync.WaitGroup
		defer crowd.Wait()
		crowd.Go(func() { b.burst(2500, time.Minute, nil) })
		time.Sleep(8 * handshake)
		if b.open.Load() < fetchqueue.MaxWidth || b.mostDialling.Load() > fetchqueue.MaxWidth/4 {
			t.Errorf("%d connections are open, after up to %d dials at a time", b.open.Load(), b.mostDialling.Load())
		}
	})
}

// A neighbour shares the broker's limit, but the node does not see its dials. It must find room at any time, also if
// the replays want exactly as many connections as the broker allows.
func TestReplaysLeaveTheLastConnection(t *testing.T) {
	for _, limit := range []int64{2, 5, 20, fetchqueue.MaxWidth} {
		simnet.Bubble(t, func(t *testing.T) {
			b := newFarBroker(t)
			b.limit.Store(limit)
			var crowd sync.WaitGroup
			crowd.Go(func() { b.burst(250*int(limit), time.Hour, nil) })
			full := 0
			time.Sleep(time.Millisecond)
			for range 200 {
				time.Sleep(100 * time.Millisecond)
				if b.open.Load() >= limit {
					full++
				}
			}
			crowd.Wait()
			// The connections above a new limit close when their fetches end, so a sample may still find them.
			if full > 3 || b.dials.Load() > 6*limit {
				t.Errorf("of %d connections, none was free in %d samples, after %d dials", limit, full, b.dials.Load())
			}
		})
	}
}

// The broker lowers its limit during a crowd, or a neighbour has taken what was left. Then the producer dials.
func TestReplaysGiveConnectionsBack(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		b := newFarBroker(t)
		var crowd sync.WaitGroup
		defer crowd.Wait()
		crowd.Go(func() { b.burst(2000, time.Hour, nil) })
		time.Sleep(time.Second)
		b.limit.Store(b.open.Load())
		if _, err := b.client.Dial(t.Context(), b.addr); err == nil {
			t.Fatal("the broker has room")
		}
		time.Sleep(100 * time.Millisecond)
		conn, err := b.client.Dial(t.Context(), b.addr)
		must(t, err)
		defer conn.Close()
		if b.width() != fetchqueue.MaxWidth/2 {
			t.Errorf("the width is %d", b.width())
		}
	})
}

// A certificate expires. The open connections still work, and the replays could not replace one that they gave back.
func TestARefusedCertificateCostsNoConnections(t *testing.T) {
	for _, whose := range []string{"the broker's", "the node's"} {
		t.Run(whose, func(t *testing.T) {
			simnet.Bubble(t, func(t *testing.T) {
				const expiresIn = 10 * time.Second
				roots := x509.NewCertPool()
				issue := func(owner string) []tls.Certificate {
					template := &x509.Certificate{DNSNames: []string{"far"}, NotAfter: time.Now().Add(time.Hour)}
					if owner == whose {
						template.NotAfter = time.Now().Add(expiresIn)
					}
					public, private, err := ed25519.GenerateKey(nil)
					must(t, err)
					der, err := x509.CreateCertificate(rand.Reader, template, template, public, private)
					must(t, err)
					cert, err := x509.ParseCertificate(der)
					must(t, err)
					roots.AddCert(cert)
					return []tls.Certificate{{Certificate: [][]byte{der}, PrivateKey: private}}
				}
				node := &tls.Config{Certificates: issue("the node's"), RootCAs: roots, ServerName: "far"}
				broker := &tls.Config{Certificates: issue("the broker's"), ClientCAs: roots}
				broker.ClientAuth = tls.RequireAndVerifyClientCert
				b := newSecureFarBroker(t, func() *tls.Config { return node }, kfake.TLS(broker))
				b.burst(100, time.Minute, nil)
				time.Sleep(2 * expiresIn)
				for range 4 {
					b.burst(100, time.Minute, nil)
					time.Sleep(wire.LimitTime)
				}
				if open, width := b.open.Load(), b.width(); open != wire.KeptConnections || width != wire.KeptConnections {
					t.Errorf("%d connections are left, and the width is %d", open, width)
				}
			})
		})
	}
}

func TestABrokerThatIsDownFailsItsReadersSoon(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		b := newFarBroker(t)
		b.limit.Store(-1)
		began := time.Now()
		var crowd sync.WaitGroup
		for range 100 {
			crowd.Go(func() {
				if _, isDial := errors.AsType[wire.DialError](b.replay(t.Context())); !isDial {
					t.Error("a replay has not got the dial's error")
				}
			})
		}
		crowd.Wait()
		if took := time.Since(began); took > 5*time.Second {
			t.Errorf("the replays took %v", took)
		}
		b.limit.Store(0)
		time.Sleep(time.Second)
		b.burst(1000, time.Minute, nil)
		if b.width() != fetchqueue.MaxWidth {
			t.Errorf("afterwards the width is %d", b.width())
		}
	})
}

// Tiered storage that is too busy gives empty answers, but so do an open transaction and a compacted range.
func TestOnlyAnOverloadNarrowsTheQueue(t *testing.T) {
	for name, c := range map[string]struct {
		delay  time.Duration
		stable int64
		policy string
		want   int
	}{
		"tiered storage":      {time.Second, 1000, "delete", fetchqueue.FirstWidth / 2},
		"a timeout":           {time.Minute, 0, "delete", fetchqueue.FirstWidth / 2},
		"an open transaction": {time.Second, 0, "delete", fetchqueue.FirstWidth},
		"a compacted range":   {time.Second, 1000, "compact", fetchqueue.FirstWidth},
	} {
		t.Run(name, func(t *testing.T) {
			simnet.Bubble(t, func(t *testing.T) {
				b := newFarBroker(t)
				b.showPolicy(c.policy)
				b.isEmpty.Store(true)
				b.stable.Store(c.stable)
				b.delay.Store(int64(c.delay))
				// All fetches of the first round report the same overload, and none of the second ends.
				b.burst(fetchqueue.FirstWidth, min(c.delay*3/2, 20*time.Second), context.DeadlineExceeded)
				if b.width() != c.want {
					t.Errorf("the width is %d, want %d", b.width(), c.want)
				}
				time.Sleep(2 * time.Minute)
			})
		})
	}
}
