package node

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"
)

// A shopper is a client in TestStormOfStates. It keeps its map as the released libraries do, which asks
// more of a node than stateClient: it forgets deleted keys. stateStorm.mu guards it.
type shopper struct {
	s    *stateStorm
	view view // with the settings of the node that it is on
	rng  *rand.Rand
	home int // the node that it stays on; negative: it roams

	w      *wire
	floor  floor // of its subscription
	vector map[uint64]place
	seen   offsets           // the nodes had read the records before these, as it has got one
	held   map[string]*frame // by subject
	coming map[string]*frame // what waits for live, by partition and subject
	whole  bool              // coming replaces held
	live   bool
	mixed  bool // it has resumed on a node that could not know yet that others have new settings

	latest, before int64    // as in stateClient
	lives          int      // how often it was judged at live
	lines          []string // what it has got lately
}

func (f *frame) content() string {
	if f.Text != nil {
		return "text " + *f.Text
	}
	return string(f.Data)
}

// origin returns the partition and offset that a record's value names.
func (f *frame) origin() (o struct{ Partition, Offset int64 }) {
	_ = json.Unmarshal([]byte(strings.TrimPrefix(f.content(), "text ")), &o) // the model judges the content
	return o
}

func byTime(a, b *frame) int {
	kind := map[bool]int{true: 1}
	return cmp.Or(cmp.Compare(a.TS, b.TS), kind[a.Null]-kind[b.Null], cmp.Compare(a.Pos[0], b.Pos[0]))
}

func (c *shopper) run(ctx context.Context) {
	for ctx.Err() == nil {
		node := c.home
		time.Sleep(time.Duration(1+c.rng.IntN(300)) * time.Millisecond)
		if c.home < 0 {
			time.Sleep([]time.Duration{0, 0, 0, time.Second, 3 * time.Second, 12 * time.Second}[c.rng.IntN(6)])
			if c.rng.IntN(4) == 0 {
				c.get(ctx, c.rng.IntN(len(c.s.addrs)))
			}
			node = c.rng.IntN(len(c.s.addrs))
		}
		if w, err := dialWire(ctx, c.s.addrs[node]); err == nil {
			for again := true; again; {
				again = c.follow(ctx, w, node)
			}
			w.close()
		}
	}
}

// follow subscribes and applies what it gets. It reports whether to subscribe again.
func (c *shopper) follow(ctx context.Context, w *wire, node int) (again bool) {
	s := c.s
	s.mu.Lock()
	op, on := map[string]any{"op": "sub", "subject": c.view.subject, "state": true}, s.running[node]
	if c.view.open {
		op["filter"] = "open=true"
	}
	c.w, c.floor = w, s.floorOn(on)
	if c.vector != nil {
		vector := [][]uint64{}
		for p, at := range c.vector {
			vector = append(vector, []uint64{p, at.Epoch, at.Seqno})
		}
		op["resume"], c.floor.read = vector, c.floor.read.max(c.seen)
	}
	c.note("subscribes on %s, resume %v", on.name, op["resume"])
	unaware := s.mayBeUnaware(on)
	s.mu.Unlock()

	var f *frame
	for err := w.send(ctx, op); err == nil; {
		if f, err = w.next(ctx); err != nil {
			break
		}
		again = f.Op == "error" && f.RetryMS > 0 || f.Op == "unsubbed" && f.Reason == "state"
		if f.Op == "error" && !again && on.lacks.hides(c.view.subject) {
			break
		}
		s.mu.Lock()
		if again {
			c.note("%s %s%s", f.Op, f.Reason, f.Message)
		} else if c.w == w { // else it was cut
			c.apply(f, on, unaware)
		}
		s.mu.Unlock()
		if again {
			break
		}
	}
	s.mu.Lock()
	c.live = false
	s.mu.Unlock()
	if again {
		time.Sleep(time.Duration(f.RetryMS) * time.Millisecond)
	}
	return again
}

func (c *shopper) cut() {
	if c.w != nil {
		c.w.close()
	}
	c.w, c.live = nil, false
}

func (c *shopper) apply(f *frame, on *shopNode, unaware bool) {
	switch f.Op {
	case "subbed":
		recovered := f.Recovered != nil && *f.Recovered
		c.note("subbed at %v, recovered %t", f.At, recovered)
		if recovered {
			c.s.resumes++
		} else {
			c.whole, c.coming, c.seen = true, map[string]*frame{}, offsets{}
		}
		c.mixed = recovered && unaware && (c.mixed || c.view.shopSettings != on.settings)
		c.vector, c.before, c.view.shopSettings = map[uint64]place{}, c.latest, on.settings
	case "msg":
		c.receive(f)
		f.At = [][]uint64{f.Pos}
	case "live":
		c.note("live at %v", f.At)
		if c.whole {
			c.held = map[string]*frame{}
		}
		for _, r := range slices.SortedFunc(maps.Values(c.coming), byTime) {
			c.hold(r)
		}
		clear(c.coming)
		c.whole, c.live = false, true
		c.lives++
		c.judge("at live", c.floor)
	case "at", "bye":
	default:
		c.fail("got %+v", f)
	}
	for _, p := range f.At {
		if at := (place{p[1], p[2]}); f.Op == "subbed" || at.after(c.vector[p[0]]) {
			c.vector[p[0]] = at
		}
	}
}

func (c *shopper) receive(f *frame) {
	c.note("%s %v ts %d %s", f.Subject, f.Pos, f.TS, f.content())
	if !(place{f.Pos[1], f.Pos[2]}).after(c.vector[f.Pos[0]]) {
		c.fail("%v comes after %v", f.Pos, c.vector[f.Pos[0]])
	}
	if c.see(f); f.TS == 0 {
		if f.TS = c.before; c.live {
			f.TS = c.latest
		}
	}
	if c.latest = max(c.latest, f.TS); c.live {
		c.hold(f)
	} else {
		c.coming[fmt.Sprint(f.Pos[0], f.Subject)] = f
	}
}

// see checks that a record is no step back in its partition.
func (c *shopper) see(f *frame) {
	if o := f.origin(); !f.Null {
		if o.Offset < c.seen[o.Partition] && !c.mixed {
			c.fail("%s steps back: the client had got offset %d of its partition", f.Subject, c.seen[o.Partition]-1)
		}
		c.seen[o.Partition] = o.Offset + 1
	}
}

func (c *shopper) hold(f *frame) {
	if had := c.held[f.Subject]; had != nil && had.Pos[0] != f.Pos[0] && byTime(had, f) > 0 {
		return
	}
	if c.held[f.Subject] = f; f.Null {
		delete(c.held, f.Subject)
	}
}

// get replaces what the client holds with the answer to GET /state, if one comes.
func (c *shopper) get(ctx context.Context, node int) {
	s := c.s
	s.mu.Lock()
	on, query := s.running[node], url.Values{"subject": {c.view.subject}}
	least := s.floorOn(on)
	if c.view.open {
		query.Set("filter", "open=true")
	}
	s.mu.Unlock()
	records, vector, err := getState(ctx, "http://"+s.addrs[node]+"/state?"+query.Encode())
	s.mu.Lock()
	defer s.mu.Unlock()
	if c.note("GET /state on %s: %v %v", on.name, vector, err); err != nil || s.running[node] != on {
		return
	}
	c.held, c.coming, c.vector, c.seen = map[string]*frame{}, map[string]*frame{}, map[uint64]place{}, offsets{}
	c.whole, c.mixed, c.view.shopSettings = false, false, on.settings
	keys := map[string]bool{}
	for _, f := range records {
		c.note("%s %v ts %d %s", f.Subject, f.Pos, f.TS, f.content())
		if c.see(f); keys[keyOf(f.Subject)] || f.Null {
			c.fail("GET /state has %s twice, or as a null", keyOf(f.Subject))
		}
		keys[keyOf(f.Subject)], c.held[f.Subject], c.latest = true, f, max(c.latest, f.TS)
	}
	for _, p := range vector {
		c.vector[p[0]] = place{p[1], p[2]}
	}
	s.gets++
	c.judge("after GET /state", least)
}

func getState(ctx context.Context, target string) (records []*frame, vector [][]uint64, err error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, target, nil)
	if err != nil {
		return nil, nil, err
	}
	res, err := http.DefaultClient.Do(req)
	if err != nil {
		return nil, nil, err
	}
	defer res.Body.Close()
	if res.StatusCode != http.StatusOK {
		return nil, nil, fmt.Errorf("status %s", res.Status)
	}
	if err = json.NewDecoder(res.Body).Decode(&records); err == nil {
		err = json.Unmarshal([]byte(res.Header.Get("Tidewire-Vector")), &vector)
	}
	return records, vector, err
}

func (c *shopper) judge(when string, f floor) {
	if c.mixed {
		return
	}
	held := make(map[string]string, len(c.held))
	for subject, r := range c.held {
		held[subject] = r.content()
	}
	if wrong := c.s.model.judge(held, c.view, f); wrong != nil {
		c.fail("%s, with the floor %+v, %d keys are wrong: %s", when, f, len(wrong), wrong[0])
		if subject, _, _ := strings.Cut(wrong[0], " "); c.s.breaches == 1 {
			c.tell(keyOf(subject))
		}
	}
}

func (c *shopper) note(format string, args ...any) {
	c.lines = append(c.lines, c.s.stamp()+fmt.Sprintf(format, args...))
}

// tell logs what the client has got lately, of records only those of one key.
func (c *shopper) tell(key string) {
	lines := slices.DeleteFunc(slices.Clone(c.lines), func(line string) bool {
		subject := strings.Fields(line)[1]
		return subject[0] == '/' && keyOf(subject) != key
	})
	c.s.t.Log("the client:\n" + strings.Join(lines[max(0, len(lines)-25):], "\n"))
}

func (c *shopper) fail(format string, args ...any) {
	if c.s.breaches++; c.s.breaches <= 3 {
		c.s.t.Errorf("%s%+v: %s", c.s.stamp(), c.view, fmt.Sprintf(format, args...))
	}
}
