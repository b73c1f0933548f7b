package node

import (
	"context"
	"fmt"
	"maps"
	"os"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/coder/websocket"

	"github.com/tidewire/tidewire/internal/mono"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/server/config"
)

// This file tests that a user stays present from one connection to the next. All times in it are virtual.

// replace holds a subject in place of an earlier connection's key, and returns the new key.
func (k *talk) replace(previous, subject, data string) string {
	k.t.Helper()
	f := k.ask(`"op":"hold","subject":%q,"data":%s,"previous":%q`, subject, data, "/presence/"+previous)
	if f.Op != "held" {
		k.t.Fatalf("hold %s: answered %+v", subject, f)
	}
	return strings.TrimPrefix(f.Subject, "/presence/")
}

// presentAfter waits for a time, and then compares the first node's state with want.
func (c *aCluster) presentAfter(d time.Duration, want map[string]string) {
	c.t.Helper()
	time.Sleep(d)
	if got, err := presentOn(c.t.Context(), c.nodes[0], presencePartitions); err != nil || !maps.Equal(got, want) {
		c.t.Fatalf("after %v the keys are %v, want %v: %v", d, got, want, err)
	}
}

// The node of the previous key believes that its connection lives, as after a change of the client's network.
func TestHoldReplacesThePreviousKey(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		c := presenceCluster(t, &aKafka{brokers: kafkatest.Fake(t).Brokers()}, 3, withTokens)
		as := func(user string, node int) *talk { return dial(t, c.addr(node)).logIn(user, mayPublish("/presence/*")) }
		old := as("anna", 0)
		typing := old.hold("/presence/room", `"typing"`)
		want := map[string]string{typing: `"typing"`}
		want[as("ben", 1).replace(typing, "/presence/room", "1")] = "1"
		want[as("anna", 1).replace(typing, "/presence/other", "2")] = "2"
		want[as("anna", 1).replace("room", "/presence/room", "3")] = "3"
		c.presentAfter(5*time.Second, want)

		want[as("anna", 1).replace(typing, "/presence/room", "4")] = "4"
		delete(want, typing)
		c.presentAfter(3*time.Second, want)
		old.loses("/presence/room", "unavailable", true)
		c.presentAfter(15*time.Second, want)
		if stats := c.nodes[0].node.presenceStats(); stats.Held != 0 || stats.Repaired != 0 {
			t.Errorf("the node of the previous key has %+v", stats)
		}
		old.refused("bad_request", `"op":"hold","subject":"/presence/room","data":1,"previous":7`)
	})
}

func TestHoldReplacesAKeyFromBeforeTheTopicGrew(t *testing.T) {
	inPresenceBubble(t, nil, func(t *testing.T, c *aCluster) {
		old, previous := dial(t, c.addr(0)), map[string]string{}
		for i := range 16 {
			subject := fmt.Sprintf("/presence/%d", i)
			previous[subject] = old.hold(subject, "1")
		}
		time.Sleep(time.Second)
		if err := kafkatest.Admin(c.kafka.brokers).AddPartitions(t.Context(), "presence", presencePartitions+1); err != nil {
			t.Fatal(err)
		}
		eventually(t, "the new partition", func() bool {
			view, _ := c.nodes[0].node.bridge.Topic("presence")
			return view.Partitions > presencePartitions
		})
		next := dial(t, c.addr(0))
		for subject, key := range previous {
			next.replace(key, subject, "2")
		}
		for range previous {
			old.want("unheld")
		}
	})
}

func TestOnlyAClientThatLeavesHasNoGracePeriod(t *testing.T) {
	inPresenceBubble(t, nil, func(t *testing.T, c *aCluster) {
		leaves, breaks, moves := dial(t, c.addr(0)), dial(t, c.addr(0)), dial(t, c.addr(0))
		left, broken, moved := leaves.hold("/presence/anna", "1"), breaks.hold("/presence/ben", "2"), moves.hold("/presence/eve", "3")
		c.awaitPresent(map[string]string{left: "1", broken: "2", moved: "3"})
		_ = leaves.c.Close(websocket.StatusNormalClosure, "")
		_ = breaks.c.CloseNow()
		_ = moves.c.Close(4000, "")
		c.presentAfter(time.Second, map[string]string{broken: "2", moved: "3"})
		c.presentAfter(3*time.Second, map[string]string{broken: "2", moved: "3"})
		c.presentAfter(3*time.Second, nil)
	})
}

// A movingHolder holds one subject, and connects to the next node whenever its node sends it away.
type movingHolder struct {
	subject  string
	isOlder  bool // like a client before 0.6.0, it does not name its previous key
	previous string
}

func (h *movingHolder) run(ctx context.Context, addrs []string, node int) {
	for ; ctx.Err() == nil; node++ {
		_ = mono.Sleep(ctx, h.visit(ctx, addrs[node%len(addrs)]))
	}
}

// visit uses one connection, and returns how long to wait before the next.
func (h *movingHolder) visit(ctx context.Context, addr string) time.Duration {
	w, err := dialWire(ctx, addr)
	if err != nil {
		return time.Second
	}
	defer w.close()
	op := map[string]any{"op": "hold", "id": 1, "subject": h.subject, "data": 1}
	if h.previous != "" && !h.isOlder {
		op["previous"] = h.previous
	}
	for err = w.send(ctx, op); err == nil; {
		var f *frame
		f, err = w.next(ctx)
		switch {
		case err != nil:
		case f.Op == "held":
			h.previous = f.Subject
		default:
			return time.Duration(f.RetryMS) * time.Millisecond
		}
	}
	return time.Second
}

// A liveList follows all keys of the topic, and counts their users after each record.
type liveList struct {
	keys    map[string]bool
	ofUser  map[string]int
	isReady atomic.Bool // it is live, and has had all users
	size    atomic.Int64
}

func (l *liveList) run(ctx context.Context, t *testing.T, addr string, users int) {
	w, err := dialWire(ctx, addr)
	if err != nil {
		t.Error(err)
		return
	}
	defer w.close()
	l.keys, l.ofUser = map[string]bool{}, map[string]int{}
	for err = w.send(ctx, map[string]any{"op": "sub", "id": 1, "subject": "/presence/users/*", "state": true}); err == nil; {
		var f *frame
		f, err = w.next(ctx)
		if err != nil || f.Op != "msg" || l.keys[f.Subject] != f.Null {
			continue
		}
		user := strings.Split(f.Subject, "/")[3]
		if f.Null {
			delete(l.keys, f.Subject)
			l.ofUser[user]--
		} else {
			l.keys[f.Subject] = true
			l.ofUser[user]++
		}
		if l.ofUser[user] == 0 {
			t.Errorf("%s is missing from the list", user)
			return
		}
		l.size.Store(int64(len(l.keys)))
		l.isReady.Store(len(l.ofUser) == users)
	}
	if ctx.Err() == nil {
		t.Errorf("the list has ended: %v", err)
	}
}

// Three nodes are restarted in turn, while a list on an edge node watches. TIDEWIRE_TEST_HOLDERS=3000 is the full size.
func TestRollingRestartKeepsUsersPresent(t *testing.T) {
	t.Parallel()
	users := 30
	if n, err := strconv.Atoi(os.Getenv("TIDEWIRE_TEST_HOLDERS")); err == nil {
		users = n
	}
	simnet.Bubble(t, func(t *testing.T) {
		c := presenceCluster(t, &aKafka{brokers: kafkatest.Fake(t).Brokers()}, 3, func(cfg *config.Config) { withEdges(cfg) })
		c.addEdge("e1")
		c.waitReady()
		addrs, edge := []string{c.addr(0), c.addr(1), c.addr(2)}, c.addr(3)
		var clients sync.WaitGroup
		ctx, end := context.WithCancel(context.Background())
		defer clients.Wait()
		defer end()
		var list liveList
		clients.Go(func() { list.run(ctx, t, edge, users) })
		for i := range users {
			h := &movingHolder{subject: fmt.Sprintf("/presence/users/%d", i), isOlder: i%10 == 0}
			clients.Go(func() { h.run(ctx, addrs, i) })
		}
		eventually(t, "all users to be present", list.isReady.Load)

		for i := range addrs {
			c.stop(i)
			c.start(i)
			c.waitReady()
			time.Sleep(3 * time.Second)
		}
		time.Sleep(5 * time.Second)
		if size := list.size.Load(); size > int64(users+users*3/10) {
			t.Errorf("%d users have %d keys, so the previous ones were not replaced", users, size)
		}
		time.Sleep(52 * time.Second)
		if size := list.size.Load(); size != int64(users) {
			t.Errorf("a minute after the last restart %d users have %d keys", users, size)
		}
	})
}
