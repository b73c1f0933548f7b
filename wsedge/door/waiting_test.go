package door

import (
	"context"
	"crypto"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rs/zerolog"

	"github.com/tidewire/tidewire/internal/fetchqueue"
	"github.com/tidewire/tidewire/internal/sched"
	"github.com/tidewire/tidewire/internal/testutil/certtest"
	"github.com/tidewire/tidewire/wsedge/limits"
	"github.com/tidewire/tidewire/wsedge/socket"
)

// slowKey is a real key whose signatures take virtual time, as those of RSA take a core's.
type slowKey struct {
	crypto.Signer
	takes time.Duration

	mu                sync.Mutex
	signed, now, most int
}

func (k *slowKey) Sign(random io.Reader, digest []byte, opts crypto.SignerOpts) ([]byte, error) {
	k.mu.Lock()
	k.signed++
	k.now++
	k.most = max(k.most, k.now)
	k.mu.Unlock()
	time.Sleep(k.takes)
	k.mu.Lock()
	k.now--
	k.mu.Unlock()
	return k.Signer.Sign(random, digest, opts)
}

// counts returns how many signatures were made, and how many at once at most.
func (k *slowKey) counts() (signed, most int) {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.signed, k.most
}

// A secureDoor is a door with TLS and one permit, which does not expire.
type secureDoor struct {
	*Door
	port    *Queue
	key     *slowKey
	client  *tls.Config
	clients sync.WaitGroup
}

func newSecureDoor(t *testing.T, given limits.Limits, change func(*tls.Config)) *secureDoor {
	ca := certtest.NewCA(t)
	cert := ca.Pair(t, 1)
	d := &secureDoor{port: NewQueue(), key: &slowKey{Signer: cert.PrivateKey.(crypto.Signer)}}
	cert.PrivateKey = d.key
	d.client = &tls.Config{RootCAs: ca.Pool(), ServerName: "127.0.0.1", CurvePreferences: []tls.CurveID{tls.X25519}}
	server := &tls.Config{GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return &cert, nil }}
	if change != nil {
		change(server)
	}
	given.SetDefaults(1 << 20)
	d.Door = New(Config{TLS: server, Paths: []string{"/ws"}, Handler: greeter{}, Limits: limits.New(&given, sched.New(), fetchqueue.New(), zerolog.Nop()), Crew: limits.NewCrew()})
	d.cpu.SetStrict()
	go func() { _ = d.Serve(d.port) }()
	t.Cleanup(func() {
		d.stop()
		d.clients.Wait()
	})
	return d
}

func (d *secureDoor) stop() {
	d.cfg.Crew.Close()
	d.Close()
	d.cfg.Crew.Wait()
}

func (d *secureDoor) connect() net.Conn {
	ours, theirs := net.Pipe()
	d.port.Put(theirs)
	return ours
}

// visit reports whether a client gets in within ten seconds, after which our clients give up.
func (d *secureDoor) visit(conn net.Conn, cfg *tls.Config) bool {
	defer conn.Close()
	_ = conn.SetDeadline(time.Now().Add(10 * time.Second))
	sealed := tls.Client(conn, cfg)
	_, _ = io.WriteString(sealed, "GET /ws HTTP/1.1\r\n\r\n")
	answer, _ := io.ReadAll(sealed)
	return string(answer) == "in"
}

// send starts a client, and waits until it can do no more. The result says whether it got in.
func (d *secureDoor) send(conn net.Conn) <-chan bool {
	result := make(chan bool, 1)
	d.clients.Go(func() { result <- d.visit(conn, d.client) })
	synctest.Wait()
	return result
}

// occupy takes the only permit.
func (d *secureDoor) occupy() *sched.Permit {
	permit := d.cpu.Permit(sched.LongRead, sched.User{})
	_ = permit.Acquire(context.Background())
	return permit
}

func (d *secureDoor) waiters() int64 { return d.cpu.NewConnections.Load() }

// Clients arrive twice as fast as the node can sign, for much longer than they wait. In order of arrival, the node
// would soon sign only for those who give up before they are in.
func TestCrowdGetsInAsFastAsTheNodeSigns(t *testing.T) {
	for name, version := range map[string]uint16{"TLS 1.2": tls.VersionTLS12, "TLS 1.3": tls.VersionTLS13} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				d := newSecureDoor(t, limits.Limits{}, nil)
				d.key.takes, d.client.MaxVersion = 50*time.Millisecond, version
				var in atomic.Int32
				for range 720 {
					conn := distantConn{d.connect()}
					d.clients.Go(func() {
						if d.visit(conn, d.client) {
							in.Add(1)
						}
					})
					time.Sleep(25 * time.Millisecond)
				}
				d.clients.Wait()
				if signed, most := d.key.counts(); most != 1 || signed < 360 || int(in.Load()) != signed {
					t.Errorf("%d got in for %d signatures, of which %d were made at once", in.Load(), signed, most)
				}
			})
		})
	}
}

// All clients share one core, as those of a load generator do, and it needs twice as long as they wait. If the node
// answered them all at once, their steps would take turns, and most would time out just before their last one.
func TestClientsThatShareACoreGetIn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := newSecureDoor(t, limits.Limits{}, nil)
		d.hellos = sched.NewHellos(8)
		core := make(chan struct{}, 1)
		var in atomic.Int32
		permit := d.occupy()
		for range 200 {
			conn := &sharedCoreConn{Conn: d.connect(), core: core}
			d.clients.Go(func() {
				if d.visit(conn, d.client) {
					in.Add(1)
				}
			})
		}
		synctest.Wait()
		permit.Release()
		d.clients.Wait()
		if signed, _ := d.key.counts(); in.Load() < 70 || int(in.Load()) != signed {
			t.Errorf("%d got in for %d signatures", in.Load(), signed)
		}
	})
}

// A sharedCoreConn needs a core for 50 ms before each write that follows the hello.
type sharedCoreConn struct {
	net.Conn
	core   chan struct{}
	writes int
}

func (c *sharedCoreConn) Write(p []byte) (int, error) {
	c.writes++
	if c.writes > 1 {
		c.core <- struct{}{}
		time.Sleep(50 * time.Millisecond)
		<-c.core
	}
	return c.Conn.Write(p)
}

// Clients of many addresses that never finish their handshakes take all answers, but only for two seconds. Those of one
// address delay nobody else.
func TestUnfinishedHandshakesKeepNobodyOut(t *testing.T) {
	for addresses, want := range map[int]time.Duration{1: 0, 100: 2 * time.Second} {
		synctest.Test(t, func(t *testing.T) {
			d := newSecureDoor(t, limits.Limits{ProxyProtocol: true, TrustedProxies: []netip.Prefix{netip.MustParsePrefix("192.0.2.1/32")}}, nil)
			d.hellos = sched.NewHellos(32)
			from := func(host int) net.Conn {
				ours, theirs := net.Pipe()
				d.port.Put(proxiedConn{theirs})
				fmt.Fprintf(ours, "PROXY TCP4 198.51.100.%d 192.0.2.2 1 2\r\n", host)
				return ours
			}
			for i := range 100 {
				_, _ = from(1 + i%addresses).Write([]byte{recordTypeHandshake, 3, 1})
			}
			synctest.Wait()
			began := time.Now()
			if !<-d.send(from(200)) || time.Since(began).Round(time.Second) != want {
				t.Errorf("beside %d addresses, the client is not in after %v", addresses, time.Since(began))
			}
		})
	}
}

// A distantConn delays what the client sends.
type distantConn struct{ net.Conn }

func (c distantConn) Write(p []byte) (int, error) {
	time.Sleep(100 * time.Millisecond)
	return c.Conn.Write(p)
}

// A backend that connects after a crowd does not wait for the crowd.
func TestLatestConnectionGoesFirst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := newSecureDoor(t, limits.Limits{}, nil)
		d.key.takes = 10 * time.Millisecond
		for range 100 {
			d.send(d.connect())
		}
		if !<-d.send(d.connect()) {
			t.Fatal("it did not get in")
		}
		// Some of the crowd get turns between the steps of its handshake, and the scheduler decides how many.
		if n := d.waiters(); n < 50 {
			t.Errorf("only %d of the crowd still wait", n)
		}
	})
}

// A stallingConn stops for ever at one of the client's writes or reads, counted from 1.
type stallingConn struct {
	net.Conn
	atWrite, atRead int
	sends           int // bytes of the write that stalls
	stalled         *atomic.Bool
	end             <-chan struct{}
}

func (c *stallingConn) stall() (int, error) {
	c.stalled.Store(true)
	<-c.end
	return 0, net.ErrClosed
}

func (c *stallingConn) Write(p []byte) (int, error) {
	c.atWrite--
	if c.atWrite != 0 {
		return c.Conn.Write(p)
	}
	if c.sends > 0 {
		_, _ = c.Conn.Write(p[:c.sends])
	}
	return c.stall()
}

func (c *stallingConn) Read(p []byte) (int, error) {
	c.atRead--
	if c.atRead == 0 {
		return c.stall()
	}
	return c.Conn.Read(p)
}

// Wherever a client stops in its handshake, it holds no permit.
func TestOpenHandshakeHoldsNoPermit(t *testing.T) {
	for name, c := range map[string]struct {
		stall   stallingConn
		version uint16
		retry   bool // The server asks for a second hello.
	}{
		"before its hello":                    {stall: stallingConn{atWrite: 1}},
		"within its hello":                    {stall: stallingConn{atWrite: 1, sends: 20}},
		"without reading the answer":          {stall: stallingConn{atRead: 1}},
		"before it finishes":                  {stall: stallingConn{atWrite: 2}},
		"without reading the retry request":   {stall: stallingConn{atRead: 1}, retry: true},
		"after the retry request":             {stall: stallingConn{atWrite: 2}, retry: true},
		"before the second flight of TLS 1.2": {stall: stallingConn{atWrite: 2}, version: tls.VersionTLS12},
		"within the second flight of TLS 1.2": {stall: stallingConn{atWrite: 2, sends: 45}, version: tls.VersionTLS12},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				d := newSecureDoor(t, limits.Limits{}, func(server *tls.Config) { server.CurvePreferences = []tls.CurveID{tls.CurveP256} })
				d.client.CurvePreferences = []tls.CurveID{tls.CurveP256}
				cfg := d.client.Clone()
				cfg.MaxVersion = c.version
				if c.retry { // The client sends a key share for the first curve only.
					cfg.CurvePreferences = []tls.CurveID{tls.X25519, tls.CurveP256}
				}
				conn := c.stall
				conn.Conn, conn.stalled, conn.end = d.connect(), new(atomic.Bool), t.Context().Done()
				d.clients.Go(func() { d.visit(&conn, cfg) })
				synctest.Wait()
				if signed, _ := d.key.counts(); !conn.stalled.Load() || d.Handshakes() != 1 || c.retry && signed > 0 {
					t.Fatalf("stalled: %v, with %d handshakes and %d signatures", conn.stalled.Load(), d.Handshakes(), signed)
				}
				next := d.send(d.connect())
				if d.waiters() != 0 || !<-next {
					t.Error("the next client had to wait")
				}
			})
		})
	}
}

// What a handshake computes after the client's first flight needs a permit too.
func TestLaterFlightNeedsAPermit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := newSecureDoor(t, limits.Limits{}, nil)
		d.client.MaxVersion = tls.VersionTLS12
		result := d.send(distantConn{d.connect()})
		time.Sleep(150 * time.Millisecond) // The hello is answered, and the second flight is on its way.
		permit := d.occupy()
		time.Sleep(time.Second)
		if len(result) > 0 {
			t.Error("the handshake has ended without a permit")
		}
		permit.Release()
		if !<-result {
			t.Error("the client did not get in")
		}
	})
}

func TestClientWithTLSIsAdmittedOnlyOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := newSecureDoor(t, limits.Limits{}, nil)
		d.client.MaxVersion = tls.VersionTLS12 // With this version the server has finished when the client has.
		conn := d.connect()
		defer conn.Close()
		sealed := tls.Client(conn, d.client)
		if err := sealed.Handshake(); err != nil {
			t.Fatal(err)
		}
		time.Sleep(2 * time.Second) // A distant client needs that long.
		defer d.occupy().Release()
		_, _ = io.WriteString(sealed, "GET /ws HTTP/1.1\r\n\r\n")
		if answer, _ := io.ReadAll(sealed); string(answer) != "in" {
			t.Errorf("the answer is %q", answer)
		}
	})
}

// Otherwise a proxy's pool of idle connections would let a whole crowd in at once.
func TestTLSConnectionOpenedInAdvanceWaitsAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := newSecureDoor(t, limits.Limits{}, nil)
		d.client.MaxVersion = tls.VersionTLS12 // With this version the server has finished when the client has.
		conn := d.connect()
		defer conn.Close()
		sealed := tls.Client(conn, d.client)
		if err := sealed.Handshake(); err != nil {
			t.Fatal(err)
		}
		time.Sleep(4 * time.Second)
		permit := d.occupy()
		_, _ = io.WriteString(sealed, "GET /ws HTTP/1.1\r\n\r\n")
		synctest.Wait()
		if n := d.waiters(); n != 1 {
			t.Errorf("%d connections wait, want 1", n)
		}
		permit.Release()
		if answer, _ := io.ReadAll(sealed); string(answer) != "in" {
			t.Errorf("the answer is %q", answer)
		}
	})
}

// An ACME authority can take seconds for a certificate.
func TestSlowCallbackHoldsNoPermit(t *testing.T) {
	for _, callback := range []string{"GetCertificate", "GetConfigForClient"} {
		t.Run(callback, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var calls atomic.Int32
				delayFirst := func() {
					if calls.Add(1) == 1 {
						time.Sleep(5 * time.Second)
					}
				}
				d := newSecureDoor(t, limits.Limits{}, func(server *tls.Config) {
					get := server.GetCertificate
					if callback == "GetCertificate" {
						server.GetCertificate = func(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
							delayFirst()
							return get(hello)
						}
						return
					}
					server.GetConfigForClient = func(*tls.ClientHelloInfo) (*tls.Config, error) {
						delayFirst()
						return &tls.Config{GetCertificate: get}, nil
					}
				})
				slow, next := d.send(d.connect()), d.send(d.connect())
				if d.waiters() != 0 || !<-next {
					t.Error("the next client had to wait")
				}
				permit := d.occupy()
				time.Sleep(6 * time.Second)
				if signed, _ := d.key.counts(); signed != 1 {
					t.Error("the slow handshake has signed without a permit")
				}
				permit.Release()
				if !<-slow {
					t.Error("the slow handshake has failed")
				}
			})
		})
	}
}

// The limit on handshakes is for clients that are slow, and not for those that the node makes wait.
func TestWaitersHaveALimitOfTheirOwn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const handshakes = 3
		d := newSecureDoor(t, limits.Limits{Handshakes: handshakes}, nil)
		d.key.takes = 10 * time.Millisecond
		permit := d.occupy()
		var results []<-chan bool
		for range waitersPerHandshake*handshakes + 2 {
			results = append(results, d.send(d.connect()))
			time.Sleep(200 * time.Millisecond)
		}
		if n := d.waiters(); n != waitersPerHandshake*handshakes || d.Handshakes() != 0 {
			t.Errorf("%d wait, and %d are in the handshake", n, d.Handshakes())
		}
		for i, result := range results[:2] {
			if <-result {
				t.Errorf("client %d was not displaced", i)
			}
		}
		if n := d.cfg.Limits.Limited[limits.Handshakes].Count.Load(); n != 2 {
			t.Errorf("%d were counted", n)
		}
		for i, result := range results[2:] {
			if len(result) > 0 {
				t.Errorf("client %d no longer waits", i+2)
			}
		}
		// Only the first turn is certain: with a limit this low, a later one may find all handshakes taken.
		permit.Release()
		if !<-results[len(results)-1] {
			t.Error("the newest client did not get in")
		}
	})
}

// A client whose turn comes late has the whole time for its handshake. One that is about to give up gets no turn.
func TestWaitIsLimited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := newSecureDoor(t, limits.Limits{HandshakeTimeout: time.Second}, nil)
		d.key.takes = 500 * time.Millisecond
		permit := d.occupy()
		early := d.send(d.connect())
		time.Sleep(100 * time.Millisecond)
		late := d.send(d.connect())
		time.Sleep(750 * time.Millisecond)
		permit.Release()
		if <-early || !<-late {
			t.Error("want only the later client to get in")
		}
		if signed, _ := d.key.counts(); signed != 1 || d.cfg.Limits.Limited[limits.HandshakeTime].Count.Load() != 1 {
			t.Errorf("%d signatures, or the timeout was not counted", signed)
		}
	})
}

func TestDrainAndStopSendWaitersAway(t *testing.T) {
	for name, end := range map[string]func(*secureDoor){"drain": (*secureDoor).Drain, "stop": (*secureDoor).stop} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				d := newSecureDoor(t, limits.Limits{}, nil)
				defer d.occupy().Release()
				for range 5 {
					d.send(d.connect())
				}
				began := time.Now()
				end(d)
				d.clients.Wait()
				synctest.Wait()
				if time.Now() != began || d.waiters() != 0 || d.Connections() != 0 {
					t.Errorf("after %v, %d wait and %d are connected", time.Since(began), d.waiters(), d.Connections())
				}
			})
		})
	}
}

// A proxiedConn comes from a proxy's address.
type proxiedConn struct{ net.Conn }

func (proxiedConn) RemoteAddr() net.Addr { return &net.TCPAddr{IP: net.IPv4(192, 0, 2, 1), Port: 1} }

// Behind a proxy, a flood of newer connections from one client's address does not keep another client waiting.
func TestOneAddressTakesEverySecondTurnAtMost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := newSecureDoor(t, limits.Limits{ProxyProtocol: true, TrustedProxies: []netip.Prefix{netip.MustParsePrefix("192.0.2.1/32")}}, nil)
		d.key.takes = 10 * time.Millisecond
		from := func(addr string) <-chan bool {
			ours, theirs := net.Pipe()
			d.port.Put(proxiedConn{theirs})
			fmt.Fprintf(ours, "PROXY TCP4 %s 192.0.2.2 1 2\r\n", addr)
			return d.send(ours)
		}
		permit := d.occupy()
		var other <-chan bool
		var flood []<-chan bool
		for i := range 100 {
			if i == 30 {
				other = from("198.51.100.1")
			}
			flood = append(flood, from("198.51.100.2"))
		}
		permit.Release()
		if !<-other {
			t.Fatal("the other client did not get in")
		}
		if n := len(slices.DeleteFunc(flood, func(result <-chan bool) bool { return len(result) > 0 })); n < 50 {
			t.Errorf("only %d of the flood still wait", n)
		}
	})
}

// A crowd that waits to be admitted is not in the queue of ops, where it would delay connected clients and backends.
func TestCrowdLeavesTheQueueOfOpsShort(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := newSecureDoor(t, limits.Limits{}, nil)
		d.tls = nil
		permit := d.occupy()
		const crowd = 200
		for range crowd {
			conn := d.connect()
			d.clients.Go(func() {
				_, _ = io.WriteString(conn, "GET /ws HTTP/1.1\r\n\r\n")
				if answer, _ := io.ReadAll(conn); string(answer) != "in" {
					t.Errorf("the answer is %q", answer)
				}
			})
		}
		synctest.Wait()
		d.clients.Go(func() {
			token := d.cpu.Permit(sched.Token, sched.User{})
			token.Await(t.Context())
			defer token.Release()
			time.Sleep(time.Millisecond)
			if n := d.waiters(); n < crowd/2 {
				t.Errorf("a token had its turn when only %d still waited", n)
			}
		})
		synctest.Wait()
		permit.Release()
		d.clients.Wait()
	})
}

// A crowd that is larger than the node must not use up the connections, or a backend could not even wait.
func TestWaitersLeaveRoomForNewConnections(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const most = 3 * spareConnections
		d := newSecureDoor(t, limits.Limits{Connections: most}, nil)
		permit := d.occupy()
		for range most {
			d.send(d.connect())
		}
		backend := d.send(d.connect())
		permit.Release()
		if !<-backend {
			t.Error("the newest connection did not get in")
		}
	})
}

// A farConn delays the client's second flight by a round trip.
type farConn struct {
	net.Conn
	roundTrip time.Duration
	writes    int
}

func (c *farConn) Write(p []byte) (int, error) {
	c.writes++
	if c.writes == 2 {
		time.Sleep(c.roundTrip)
	}
	return c.Conn.Write(p)
}

// A window that stayed at its initial size would let only half of them in before their wait ends.
func TestDistantClientsAreNotTurnedAway(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const window, crowd = 128, 1100
		d := newSecureDoor(t, limits.Limits{}, nil)
		d.hellos = sched.NewHellos(window)
		d.key.takes = 100 * time.Microsecond
		var in atomic.Int32
		for range crowd {
			conn := &farConn{Conn: d.connect(), roundTrip: 1900 * time.Millisecond}
			d.clients.Go(func() {
				if d.visit(conn, d.client) {
					in.Add(1)
				}
			})
		}
		d.clients.Wait()
		if in.Load() != crowd {
			t.Errorf("%d of %d got in", in.Load(), crowd)
		}
	})
}

// Such a request has no goroutine while it waits. Whatever ends the wait must answer it, and free all that it has used.
func TestRequestThatGetsNoTurnIsRefused(t *testing.T) {
	for name, timeouts := range map[string]int64{"drain": 0, "timeout": 1} {
		synctest.Test(t, func(t *testing.T) {
			d := newSecureDoor(t, limits.Limits{}, nil)
			d.tls = nil
			defer d.occupy().Release()
			conn := d.connect()
			time.Sleep(d.cfg.Limits.HandshakeTimeout / 2) // So the connection's first deadline passes before its wait ends.
			_, _ = io.WriteString(conn, "GET /ws HTTP/1.1\r\n\r\n")
			synctest.Wait()
			if name == "drain" {
				d.Drain()
			}
			answer, _ := io.ReadAll(conn)
			synctest.Wait()
			counted := d.cfg.Limits.Limited[limits.HandshakeTime].Count.Load()
			if !strings.Contains(string(answer), busyError().Message) || counted != timeouts || d.waiters() != 0 || d.Connections() != 0 {
				t.Errorf("%s: %q, with %d timeouts, %d waiters and %d connections", name, answer, counted, d.waiters(), d.Connections())
			}
		})
	}
}

// Heads are read into pooled buffers. If a waiting request kept its buffer, it would be served with another's token.
func TestHeadOutlivesItsBuffer(t *testing.T) {
	d := newSecureDoor(t, limits.Limits{}, nil)
	heads := map[string][]byte{}
	for i := range 20 {
		sent := fmt.Sprintf("GET /ws?%d HTTP/1.1\r\n\r\n", i)
		heads[sent], _, _ = d.readHead(&socket.Prefixed{Prefix: []byte(sent)})
	}
	for sent, head := range heads {
		if string(head) != sent {
			t.Fatalf("%q has become %q", sent, head)
		}
	}
}
