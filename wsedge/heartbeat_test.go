package wsedge_test

import (
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/tidewire/tidewire/cache"
	"github.com/tidewire/tidewire/internal/mono"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/wsedge"
	"github.com/tidewire/tidewire/wsedge/internal/edgetest"
)

// A client without records gets heartbeats. If it answers no pings it is disconnected, and if it
// does it stays connected.
func TestHeartbeats(t *testing.T) { simnet.Bubble(t, testHeartbeats) }

func testHeartbeats(t *testing.T) {
	e := edgetest.New(t, cache.Config{}, func(c *wsedge.Config) { c.Heartbeat = time.Second })
	c := e.Dial()
	silent := e.DialByHand(0)
	ended := make(chan struct{})
	var answering sync.WaitGroup // c answers pings while it reads
	answering.Go(func() {
		for over := false; !over; {
			select {
			case <-ended:
				over = true
			default:
			}
			c.Expect(`{"op":"hb"}`)
		}
	})
	hb, pings := 0, 0
	for pings < 2*wsedge.BeatsUntilDead {
		opcode, payload, err := silent.Frame()
		if err != nil {
			break
		}
		switch {
		case opcode == 9:
			pings++
		case string(payload) == `{"op":"hb"}`:
			hb++
		}
	}
	if hb == 0 || pings == 0 || pings > wsedge.BeatsUntilDead {
		t.Errorf("%d heartbeats and %d pings before the client that answers none was disconnected", hb, pings)
	}
	close(ended)
	answering.Wait()
	edgetest.Until(t, "the client that answers no pings to be disconnected", func() bool { return e.Server.Stats().Connections == 1 })
}

// A heartbeat comes only after a pause: a client that gets other messages needs none.
func TestNoHeartbeatBetweenMessages(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		e := edgetest.New(t, cache.Config{}, func(c *wsedge.Config) { c.Heartbeat = time.Second })
		c := e.Dial()
		for i := range 20 {
			time.Sleep(500 * time.Millisecond)
			c.Send(`{"op":"ping","id":%d}`, i+1)
			c.Expect(fmt.Sprintf(`{"op":"pong","id":%d}`, i+1))
		}
	})
}

// A node may stand still for longer than a client may leave pings unanswered. That must not
// disconnect clients: the node sent them no pings meanwhile, and has not read their answers yet.
func TestHeartbeatsAfterTheNodeStoodStill(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		const beat = time.Second
		const still = (wsedge.BeatsUntilDead + 2) * beat
		e := edgetest.New(t, cache.Config{}, func(c *wsedge.Config) {
			c.Heartbeat, c.Limits.FrameTimeout = beat, 2*beat
			c.Logger = zerolog.New(slowLog(still)).Level(zerolog.WarnLevel)
		})
		c := e.Dial()
		e.DialByHand(0).Write(edgetest.Masked(1, "{}")[:7]) // the sweep logs that the rest does not come, and stands still
		for last := time.Now(); time.Since(last) < still; {
			last = time.Now()
			c.Expect(`{"op":"hb"}`)
		}
		for range 2 * wsedge.BeatsUntilDead {
			c.Expect(`{"op":"hb"}`)
		}
	})
}

// slowLog takes this long to write a line.
type slowLog time.Duration

func (d slowLog) Write(line []byte) (int, error) {
	time.Sleep(time.Duration(d))
	return len(line), nil
}

// After a node stood still, a message that waited unread does not count as one that comes too
// slowly.
func TestFrameTimeAfterTheNodeStoodStill(t *testing.T) {
	e := edgetest.New(t, cache.Config{}, func(c *wsedge.Config) { c.Heartbeat, c.Limits.FrameTimeout = time.Hour, time.Second })
	e.Dial()
	s := onlySession(e)
	now := mono.Milliseconds()
	s.FrameSince().Store(now - 5000)
	if s.CheckFrameTime(now, now-500); s.FrameSince().Load() == 0 {
		t.Error("half a second after the node continued, the message counts as too slow")
	}
	if s.CheckFrameTime(now, 0); s.FrameSince().Load() != 0 {
		t.Error("the message does not count as too slow, although the node did not stand still")
	}
}

// Whenever a client has connected, each heartbeat comes after at least half of the interval, and at most a
// tenth of it late. An idle client then gets one in each interval, together with its ping.
func TestHeartbeatTimes(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		const beat = 2 * time.Second
		e := edgetest.New(t, cache.Config{}, func(c *wsedge.Config) { c.Heartbeat = beat })
		for range 20 {
			time.Sleep(beat / 19)
			c := e.DialByHand(0)
			last := time.Now()
			for beats := 0; beats < 4; {
				opcode, payload, err := c.Frame()
				if err != nil {
					t.Fatal(err)
				}
				if opcode == 9 {
					if beats > 1 && time.Since(last) != 0 {
						t.Fatalf("a ping came %v after heartbeat %d", time.Since(last), beats)
					}
					c.Write(edgetest.Masked(10, ""))
				}
				if string(payload) != `{"op":"hb"}` {
					continue
				}
				beats++
				pause := time.Since(last)
				if pause < beat/2 || pause > beat+beat/10 || beats > 2 && pause != beat {
					t.Fatalf("heartbeat %d came after %v", beats, pause)
				}
				last = time.Now()
			}
		}
	})
}
