package node

import (
	"context"
	"maps"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"time"
)

// stateClient keeps the state by the rules of docs/protocol.md, and checks that positions rise.
type stateClient struct {
	t       *testing.T
	subject string
	dial    func(attempt int) string // the address of a node; it may wait
	ctx     context.Context

	mu      sync.Mutex
	w       *wire
	held    map[string]heldRecord // by subject; deleted keys too
	vector  map[uint64]place      // nil: it has none, and starts over
	latest  int64                 // the latest time of all records
	before  int64                 // latest at the last subbed
	live    bool
	lives   int
	refusal string   // the code of the error that the last sub got
	changes []change // all records that it got
	// expectsUnreadable accepts the gap for a record that the node cannot read.
	expectsUnreadable bool
}

type heldRecord struct {
	value     string // empty: deleted
	partition uint64
	time      int64
}

// A change is a record as a client gets it.
type change struct{ subject, value string }

// holdState starts a client that runs until the test ends.
func holdState(t *testing.T, subject string, dial func(attempt int) string) *stateClient {
	ctx, stop := context.WithCancel(context.Background())
	sc := &stateClient{t: t, subject: subject, dial: dial, ctx: ctx}
	var running sync.WaitGroup
	running.Go(sc.run)
	t.Cleanup(func() { stop(); running.Wait() })
	return sc
}

// roam is a dial that takes the nodes in turn. Its pauses are often longer than a second.
func roam(c *aCluster, first int, rng *rand.Rand) func(int) string {
	return func(attempt int) string {
		time.Sleep(time.Duration(rng.IntN(3000)) * time.Millisecond)
		return c.addr(first + attempt)
	}
}

func (sc *stateClient) wants(subject string) bool {
	prefix, pattern := strings.CutSuffix(sc.subject, "*")
	return subject == sc.subject || pattern && strings.HasPrefix(subject, prefix)
}

// await waits until the client is live and holds its part of a state.
func (sc *stateClient) await(state map[string]string) {
	sc.t.Helper()
	want := maps.Clone(state)
	maps.DeleteFunc(want, func(subject, _ string) bool { return !sc.wants(subject) })
	var got map[string]string
	for end := time.Now().Add(waitTime); time.Now().Before(end); time.Sleep(10 * time.Millisecond) {
		sc.mu.Lock()
		live := sc.live
		got = map[string]string{}
		for subject, r := range sc.held {
			if r.value != "" {
				got[subject] = r.value
			}
		}
		sc.mu.Unlock()
		if live && maps.Equal(got, want) {
			return
		}
	}
	sameState(sc.t, got, want)
	sc.t.Fatalf("the client of %s is not live with the state", sc.subject)
}

// takeChanges returns the records since the last call.
func (sc *stateClient) takeChanges() (got []change) {
	sc.mu.Lock()
	defer sc.mu.Unlock()
	got, sc.changes = sc.changes, nil
	return got
}

// cut breaks the connection. If forget is set, the client also loses its vector and starts over.
func (sc *stateClient) cut(forget bool) {
	sc.mu.Lock()
	defer sc.mu.Unlock()
	if sc.w != nil {
		sc.w.close()
	}
	if sc.w, sc.live = nil, false; forget {
		sc.vector = nil
	}
}

func (sc *stateClient) run() {
	for attempt := 0; sc.ctx.Err() == nil; attempt++ {
		if w, err := dialWire(sc.ctx, sc.dial(attempt)); err == nil {
			sc.mu.Lock()
			sc.w, sc.live = w, false
			sc.mu.Unlock()
			for again := true; again; {
				again = sc.follow(w)
			}
			w.close()
		}
		time.Sleep(20 * time.Millisecond)
	}
}

// follow subscribes and applies what it gets. It reports whether to subscribe again on the same
// connection.
func (sc *stateClient) follow(w *wire) (again bool) {
	sc.mu.Lock()
	op := map[string]any{"op": "sub", "subject": sc.subject, "state": true}
	if sc.vector != nil {
		vector := [][]uint64{}
		for p, at := range sc.vector {
			vector = append(vector, []uint64{p, at.Epoch, at.Seqno})
		}
		op["resume"] = vector
	}
	sc.mu.Unlock()
	if w.send(sc.ctx, op) != nil {
		return false
	}
	for {
		f, err := w.next(sc.ctx)
		if err != nil {
			return false
		}
		if f.Op == "error" && f.RetryMS > 0 || f.Op == "unsubbed" && f.Reason == "state" ||
			f.Reason == "topic_gone" || f.Code == "bad_subject" || f.Code == "no_state" { // while the topic is created again
			sc.mu.Lock()
			sc.live, sc.refusal = false, f.Code
			sc.mu.Unlock()
			time.Sleep(time.Duration(max(f.RetryMS, 20)) * time.Millisecond)
			return true
		}
		sc.mu.Lock()
		if sc.w == w { // else it was cut
			sc.apply(f)
		}
		sc.mu.Unlock()
	}
}

func (sc *stateClient) apply(f *frame) {
	switch f.Op {
	case "subbed":
		if f.Recovered == nil || !*f.Recovered {
			sc.held = map[string]heldRecord{}
		}
		sc.vector, sc.before, sc.refusal = map[uint64]place{}, sc.latest, ""
	case "live":
		sc.live = true
		sc.lives++
	case "msg":
		at := place{f.Pos[1], f.Pos[2]}
		if !at.after(sc.vector[f.Pos[0]]) {
			sc.t.Errorf("%s: %v after %v", sc.subject, f.Pos, sc.vector[f.Pos[0]])
		}
		r := heldRecord{string(f.Data), f.Pos[0], f.TS}
		if r.time == 0 {
			r.time = sc.before
		}
		if had := sc.held[f.Subject]; had.partition == r.partition || had.time <= r.time {
			sc.held[f.Subject] = r
		}
		sc.latest = max(sc.latest, r.time)
		sc.changes = append(sc.changes, change{f.Subject, r.value})
		f.At = [][]uint64{f.Pos}
	case "at", "bye":
	case "gap":
		if !sc.expectsUnreadable || f.Reason != "unreadable" {
			sc.t.Errorf("%s: %+v", sc.subject, f)
		}
	default:
		sc.t.Errorf("%s: %+v", sc.subject, f)
	}
	for _, p := range f.At {
		if at := (place{p[1], p[2]}); f.Op == "subbed" || at.after(sc.vector[p[0]]) {
			sc.vector[p[0]] = at
		}
	}
}
