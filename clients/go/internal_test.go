package tidewire

import (
	"encoding/json"
	"slices"
	"testing"
	"time"
)

func TestBackoffStaysInItsBounds(t *testing.T) {
	b := backoff{base: 250 * time.Millisecond, max: 20 * time.Second}
	for n := range 100 {
		ceiling := min(b.max, b.base<<min(n, 20))
		if w := b.next(0); w < 0 || w > ceiling {
			t.Fatalf("wait %d is %s, over %s", n, w, ceiling)
		}
	}
	if w := b.next(time.Minute); w != time.Minute {
		t.Fatalf("a wait of %s is shorter than the minimum", w)
	}
}

func TestVectorText(t *testing.T) {
	v, err := ParseVector(`[[3,7,9],[0,1,0]]`)
	if err != nil {
		t.Fatal(err)
	}
	if b, _ := json.Marshal(v); string(b) != `[[0,1,0],[3,7,9]]` {
		t.Fatalf("got %s", b)
	}
	v.set(Position{1, 1, 1})
	v.set(Position{3, 8, 0})
	if b, _ := json.Marshal(v); string(b) != `[[0,1,0],[1,1,1],[3,8,0]]` {
		t.Fatalf("got %s", b)
	}
	for _, bad := range []string{``, `7`, `[[1,2]]`, `[[1,2,3,4]]`, `[[-1,0,0]]`, `[[0,0,0],[0,1,0]]`, `[[4294967296,0,0]]`, `[["a",0,0]]`} {
		if v, err := ParseVector(bad); err == nil {
			t.Errorf("%s gave %v", bad, v)
		}
	}
}

func TestNodeURL(t *testing.T) {
	for node, want := range map[string]string{
		"h:1": "ws://h:1/ws", "https://h": "wss://h/ws", "wss://h/": "wss://h/ws", "https://h/live/": "wss://h/live/ws", "ws://h:5/a/b/": "ws://h:5/a/b/", "wss://h/live/": "wss://h/live/",
		"h:6/live/": "ws://h:6/live/ws", "http://h/live": "ws://h/live", " [::1]:7 ": "ws://[::1]:7/ws",
	} {
		if got, err := nodeURL(node); got != want {
			t.Errorf("%s is %s, %v; not %s", node, got, err, want)
		}
	}
}

// A client that uses TLS must not follow a bye to an address without TLS. A malformed bye has no
// effect.
func TestAddressesOfBye(t *testing.T) {
	for _, c := range []struct {
		from, nodes string
		want        []string
	}{
		{"ws://a/ws", `["ws://b:1/ws","wss://c/ws","d:2","n1",""]`, []string{"ws://b:1/ws", "wss://c/ws", "ws://d:2/ws"}},
		{"wss://a/ws", `["ws://b:1/ws","wss://c/ws","d:2"]`, []string{"wss://c/ws"}},
		{"ws://a/ws", `{"n1":1}`, nil}, {"ws://a/ws", ``, nil},
	} {
		if got := (&conn{addr: c.from}).addresses(json.RawMessage(c.nodes)); !slices.Equal(got, c.want) {
			t.Errorf("from %s to %s: %v", c.from, c.nodes, got)
		}
	}
}

// A topic was created again before the application had read the waiting Live. The subscription must
// keep its position then, because it is needed to report the gap.
func TestLiveReadAfterAResumeWasRefused(t *testing.T) {
	s := &Subscription{c: new(Client), limit: 16, queue: []Item{&Live{}}, given: Vector{{Partition: 1, Epoch: 1, Seqno: 5}}}
	if item, err := s.pop(); err != nil || s.given == nil {
		t.Errorf("%v, %v: the position is %v", item, err, s.given)
	}
}
