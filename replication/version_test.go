package replication

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
)

// watch runs a watcher of a fake peer.
func watch(t *testing.T, p *fakePeer, log zerolog.Logger) (w *watcher, deaths chan outage) {
	deaths = make(chan outage, 10)
	w = &watcher{
		id: "b", route: newRoute(p.ln.Addr().String()), dialer: dialer{conns: newConnSet()}, log: log,
		cfg:     Config{Version: "v9.9.9", Groups: 4, PingEvery: 10 * time.Millisecond, Silence: 2 * time.Second},
		greeted: func(hello) {}, connected: func() {}, disconnected: func(d outage) { deaths <- d },
	}
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan struct{})
	go func() { defer close(done); w.run(ctx) }()
	t.Cleanup(func() { cancel(); <-done })
	return w, deaths
}

// If a node's build is incompatible, the log names both versions once, and the node counts as down.
func TestIncompatibleNodeIsLeftOut(t *testing.T) {
	future := newGreeting(Config{Version: "v12.0.0", Groups: 4})
	future.Wire, future.OldestWire = 99, 98
	var log bytes.Buffer
	p := newFakePeer(t)
	p.set(func() { p.told = future })
	lines := make(chan string, 100)
	w, deaths := watch(t, p, zerolog.New(writerFunc(func(b []byte) { lines <- string(b) })))
	log.WriteString(<-lines)
	for _, part := range []string{`"level":"error"`, fmt.Sprintf("wire version %d (down to %d) here, 99 (down to 98) there", wireVersion, oldestWire), "v9.9.9", "v12.0.0"} {
		if !strings.Contains(log.String(), part) {
			t.Errorf("the log does not say %s: %s", part, log.String())
		}
	}
	if _, err := w.route.preface(kindRaft, 0, "b"); !errors.Is(err, ErrIncompatible) {
		t.Errorf("Raft speaks to it: %v", err)
	}
	if _, ok := w.alive(); ok {
		t.Error("it counts as alive")
	}
	// A compatible build counts as alive, until it is replaced with an incompatible one.
	p.set(func() { p.told = newGreeting(Config{Groups: 4}) })
	eventually(t, "it is alive", func() bool { _, ok := w.alive(); return ok })
	p.set(func() { p.told.Entry++; p.inc++ })
	began := time.Now()
	p.cut()
	if d := <-deaths; d != outageDown && time.Since(began) < handshakeTimeout { // else the answer came too late
		t.Errorf("lost as %v", d)
	}
}

// The operator of a refused upgrade looks at the readiness and the status first, so these must not blame the network.
func TestReadinessAndStatusNameAnIncompatibleMember(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		c := newCluster(t, 3, 2, inMemory)
		c.waitLeader(0)
		c.stop(2, 0)
		c.configs[2].Dir, c.configs[2].Groups = t.TempDir(), 1
		inMemory(2, &c.configs[2])
		c.start(2)
		time.Sleep(10 * time.Second)
		_, err := c.nodes[0].Status(t.Context(), "n2")
		if !errors.Is(err, ErrIncompatible) {
			t.Errorf("the status of n2: %v", err)
		}
		isCaughtUp, reasons := c.nodes[0].CaughtUp()
		if !isCaughtUp || len(reasons) > 0 {
			t.Errorf("a node of the majority is not ready: %v", reasons)
		}
		c.stop(1, 0)
		time.Sleep(10 * time.Second)
		_, reasons = c.nodes[0].CaughtUp()
		if !strings.Contains(strings.Join(reasons, " "), "TIDEWIRE_GROUPS is 2 here, 1 there") {
			t.Errorf("the node is not ready because: %v", reasons)
		}
	})
}

// A voter that comes back with an incompatible wire version must get no entry before its greeting has been read.
func TestRaftWaitsForTheGreeting(t *testing.T) {
	r := newRoute("listed:1")
	for _, k := range []kind{kindRaft, kindAppends} {
		_, err := r.preface(k, 0, "b")
		if !errors.Is(err, errNotGreeted) {
			t.Errorf("kind %d: %v", k, err)
		}
	}
}

// A node of 0.11.0 speaks the wire version of 0.12.0, so it refuses this node only if the greeting rules that out.
func TestMemberThatIsTooOldIsMadeToRefuseThisNode(t *testing.T) {
	c := newCluster(t, 3, 1)
	c.waitLeader(0)
	c.stop(1, 0)
	c.stop(2, 0)
	greet := func() (net.Conn, greeting) {
		d := dialer{conns: newConnSet()}
		conn, err := d.dial(t.Context(), c.peers[0].ID, c.peers[0].Addr, preface{kind: kindLiveness})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = conn.Close() })
		_, h, err := readHello(conn)
		if err != nil {
			t.Fatal(err)
		}
		return conn, h.greeting
	}
	early, g := greet()
	if g.OldestWire != oldestWire {
		t.Fatalf("the greeting rules out the last release: %+v", g)
	}

	old := newGreeting(Config{Version: "v0.11.0", Groups: 1})
	old.Wire, old.OldestWire = 9, 9
	way := c.nodes[0].members.route(c.peers[1].ID)
	way.setGreeting(old, ErrIncompatible)
	if _, err := early.Write([]byte{0}); err != nil {
		t.Fatal(err)
	}
	if _, err := early.Read(make([]byte, 1)); err == nil {
		t.Error("a connection with the earlier greeting goes on")
	}
	way.setGreeting(old, ErrIncompatible)
	if _, g := greet(); g.OldestWire <= old.Wire || !strings.Contains(g.Version, skipAdvice) {
		t.Errorf("the old member accepts this greeting, or prints no advice: %+v", g)
	}

	way.mu.Lock()
	way.greetedAt = way.greetedAt.Add(-prefaceTimeout)
	way.mu.Unlock()
	if _, g := greet(); g.OldestWire != oldestWire {
		t.Errorf("the greeting rules out the last release after the old member has stopped: %+v", g)
	}

	last := old
	last.Version = "v0.12.0"
	c.nodes[0].members.route(c.peers[2].ID).setGreeting(last, nil)
	way.setGreeting(old, ErrIncompatible)
	if _, g := greet(); g.OldestWire != oldestWire {
		t.Errorf("the greeting rules out a member of the last release: %+v", g)
	}
}

type writerFunc func([]byte)

func (f writerFunc) Write(b []byte) (int, error) { f(b); return len(b), nil }

func TestCompatibleBuilds(t *testing.T) {
	own := newGreeting(Config{Version: "own", Groups: 8})
	release := func(version string) func(*greeting) {
		return func(g *greeting) { g.Version, g.Wire, g.OldestWire = version, 9, 9 }
	}
	for name, c := range map[string]struct {
		change func(*greeting)
		ok     bool
		advice string // when it is not
	}{
		"itself":                    {func(*greeting) {}, true, ""},
		"the first release":         {func(g *greeting) { g.Wire, g.OldestWire = 3, 1 }, false, "stop all nodes for this upgrade"},
		"0.6.0":                     {release("v0.6.0"), false, "stop all nodes for this upgrade"},
		"0.11.0":                    {release("v0.11.0+a9cf2de52196"), false, "upgrade the other node"},
		"0.11.0 in an image":        {release("0.11.0"), false, "stop all nodes for this upgrade"},
		"0.12.0":                    {release("v0.12.0"), true, ""},
		"no release number":         {release("nightly"), true, ""},
		"newer, knows ours":         {func(g *greeting) { g.Wire, g.OldestWire = wireVersion+1, wireVersion }, true, ""},
		"newer, has forgotten ours": {func(g *greeting) { g.Wire, g.OldestWire = wireVersion+1, wireVersion+1 }, false, "upgrade this node"},
		"older than we know":        {func(g *greeting) { g.Wire = oldestWire - 1 }, false, "upgrade the other node"},
		"newer entries":             {func(g *greeting) { g.Entry++ }, false, "upgrade this node"},
		"older snapshots":           {func(g *greeting) { g.Snapshot-- }, false, "upgrade the other node"},
		"other groups":              {func(g *greeting) { g.Groups++ }, false, "TIDEWIRE_GROUPS"},
	} {
		other := newGreeting(Config{Version: "other", Groups: 8})
		c.change(&other)
		if err := own.checkCompatible(other); (err == nil) != c.ok || err != nil && !(strings.Contains(err.Error(), "own") && strings.Contains(err.Error(), c.advice)) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// The size of a greeting is limited, and an invalid greeting is refused.
func TestGreetingIsBounded(t *testing.T) {
	head := append(binary.BigEndian.AppendUint64([]byte{1, 'b'}, 7), helloGreeting)
	for name, rest := range map[string][]byte{
		"too long":  append(binary.BigEndian.AppendUint16(nil, maxGreeting+1), append([]byte("{}"), bytes.Repeat([]byte(" "), maxGreeting-1)...)...),
		"rubbish":   append(binary.BigEndian.AppendUint16(nil, 3), "abc"...),
		"cut short": append(binary.BigEndian.AppendUint16(nil, 9), "{}"...),
	} {
		if _, _, err := readHello(bytes.NewReader(append(bytes.Clone(head), rest...))); err == nil {
			t.Errorf("%s: read", name)
		}
	}
	many := Config{}
	for range 1000 {
		many.Peers = append(many.Peers, Peer{ID: bridge.NodeID(strings.Repeat("n", maxNodeID))})
	}
	if b := newGreeting(many).encode(); len(b) > maxGreeting {
		t.Errorf("the greeting has %d bytes", len(b))
	}
}

// If one address of a node does not lead to it, the next one is tried, so an outdated list does not
// hide the node forever. A short silence is no reason to change the address.
func TestRoute(t *testing.T) {
	r := newRoute("listed:1", "configured:2", "listed:1", "")
	for _, step := range []struct {
		err  error
		want string
	}{
		{context.DeadlineExceeded, "listed:1"}, {errOtherNode, "configured:2"}, {io.EOF, "listed:1"}, {io.EOF, "configured:2"},
	} {
		if r.failed(step.err); r.addr() != step.want {
			t.Errorf("after %v at %s", step.err, r.addr())
		}
	}
	if r.set("listed:3", "configured:2"); r.addr() != "configured:2" {
		t.Errorf("it left %s, where the node is", r.addr())
	}
	if r.set("listed:3", "configured:4"); r.addr() != "listed:3" {
		t.Errorf("at %s", r.addr())
	}
	r.failed(context.DeadlineExceeded)
	r.unreachableSince = time.Now().Add(-routeTimeout)
	if r.failed(context.DeadlineExceeded); r.addr() != "configured:4" {
		t.Errorf("after a long silence at %s", r.addr())
	}
}
