package node

import (
	"bufio"
	"bytes"
	"context"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"maps"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/coder/websocket"

	"github.com/tidewire/tidewire/internal/mono"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/internal/testutil/tokentest"
)

const presenceList = "/presence/*"

const fastRate = 1 << 20

// A slowReader is a client behind a simnet.SlowLink, written from the protocol and not with a library. It reconnects to the
// next node and resumes. readerRig.mu guards what changes.
type slowReader struct {
	rig        *readerRig
	name       string
	link       simnet.SlowLink
	isStream   bool // It has an event stream with one subscription.
	compresses bool
	holds      bool
	subs       []*slowSub

	node        int
	cut         func()
	send        func(op map[string]any, after time.Duration)
	beats       heartbeats
	lastEventID string
	heldKey     string // the subject of the last `held`
	isHeld      bool
	lines       []string
}

type slowSub struct {
	ticketView
	vector    map[uint64]place
	rows      map[string]int // the ids of versions, by subject
	shown     map[string]int // what the app sees of rows
	moves     bool
	isMidMove bool
	isLoaded  bool // `live` has come
	isStale   bool
	got       [deskPartitions]int // without state: the offset of the next record
}

type slowFrame struct {
	frame
	Next    string `json:"next"`
	KeyAt   int    `json:"key_at"`
	Elapsed int64  `json:"elapsed_ms"`
	Timeout int64  `json:"timeout_ms"`
}

// heartbeats applies the rules for a late connection. All clocks of a bubble agree, so it ignores drift.
type heartbeats struct {
	began       time.Time
	baseline    time.Duration
	hasDeadline bool
	wasLate     bool
	due         time.Time // the deadline, or when a connection without one stops being late
	// The node has sent changes of lists between these times, without a pause of two seconds.
	busyFrom, busyTo time.Time
}

func (h *heartbeats) isLate() bool {
	if time.Now().Before(h.due) {
		return h.wasLate
	}
	return h.hasDeadline
}

func (h *heartbeats) receive(elapsed, timeout time.Duration) {
	h.wasLate = h.isLate()
	h.hasDeadline = timeout > 0
	if !h.hasDeadline {
		h.due, h.busyFrom = time.Now().Add(time.Second), h.busyTo
		return
	}
	offset := time.Since(h.began) - elapsed
	h.baseline = min(h.baseline, offset)
	delay := offset - h.baseline
	h.wasLate = h.wasLate && delay > timeout/2
	h.due = time.Now().Add(timeout - delay)
}

func (h *heartbeats) noteChange(sentAt time.Time) {
	if sentAt.Sub(h.busyTo) >= 2*time.Second {
		h.busyFrom = sentAt
	}
	h.busyTo = sentAt
}

// isBusy reports whether the client has a deadline, or should have one by now.
func (h *heartbeats) isBusy() bool { return h.hasDeadline || h.busyTo.Sub(h.busyFrom) > 4*time.Second }

func (r *slowReader) isLive(sub *slowSub) bool {
	return sub.isLoaded && !sub.isStale && !r.beats.isLate()
}

func (r *slowReader) run(ctx context.Context) {
	token := tokentest.HS256(tokenSecret, tokentest.Claims{
		"sub": r.name, "exp": time.Now().Add(time.Hour).Unix(),
		"tidewire": map[string][]string{"sub": {"/tickets/*", "/queue/2/*", "/ranked/2/*", presenceList}, "pub": {presenceList}},
	})
	for mono.Sleep(ctx, 300*time.Millisecond) == nil {
		visit, cut := context.WithCancel(ctx)
		r.rig.mu.Lock()
		r.cut, r.beats = cut, heartbeats{}
		addr := r.rig.addrs[r.node]
		r.rig.mu.Unlock()
		client := &http.Client{Transport: &http.Transport{
			DialContext: func(context.Context, string, string) (net.Conn, error) { return r.link.Dial(visit, addr) },
		}}
		read := r.readSocket
		if r.isStream {
			read = r.readStream
		}
		err := read(visit, client, addr, http.Header{"Authorization": {"Bearer " + token}})
		cut()
		r.rig.mu.Lock()
		r.note("has left node %d: %v", r.node+1, err)
		r.node, r.isHeld = (r.node+1)%len(r.rig.addrs), false
		for _, sub := range r.subs {
			sub.isLoaded = false
		}
		r.rig.mu.Unlock()
	}
}

func (r *slowReader) readSocket(ctx context.Context, client *http.Client, addr string, header http.Header) error {
	options := &websocket.DialOptions{HTTPClient: client, HTTPHeader: header, Subprotocols: []string{"tidewire.v1.json"}}
	if r.compresses {
		options.CompressionMode = websocket.CompressionContextTakeover
	}
	conn, resp, err := websocket.Dial(ctx, "ws://"+addr+"/ws", options)
	if err != nil {
		return err
	}
	if r.compresses && resp.Header.Get("Sec-WebSocket-Extensions") == "" {
		r.rig.t.Error("the node has refused compression")
	}
	w := &wire{c: conn}
	defer w.close()
	r.send = func(op map[string]any, after time.Duration) {
		go func() {
			if mono.Sleep(ctx, after) == nil {
				_ = w.send(ctx, op) // The next read fails too.
			}
		}()
	}
	for {
		_, data, err := conn.Read(ctx)
		if err != nil {
			return err
		}
		r.receive(data)
	}
}

func (r *slowReader) readStream(ctx context.Context, client *http.Client, addr string, header http.Header) error {
	query := url.Values{}
	for name, value := range r.subs[0].options() {
		query.Set(name, fmt.Sprint(value))
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+addr+"/sse?"+query.Encode(), nil)
	if err != nil {
		return err
	}
	req.Header = header
	header.Set("Last-Event-ID", r.lastEventID)
	resp, err := client.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	var data []byte
	id, lines := r.lastEventID, bufio.NewScanner(resp.Body)
	for lines.Scan() {
		field, value, _ := strings.Cut(lines.Text(), ":")
		switch {
		case field == "id":
			id = strings.TrimSpace(value)
		case field == "data":
			data = []byte(value)
		case lines.Text() == "" && data != nil:
			r.receive(data)
			r.lastEventID, data = id, nil
		}
	}
	return fmt.Errorf("status %d, %v", resp.StatusCode, lines.Err())
}

func (sub *slowSub) options() map[string]any {
	op := map[string]any{"subject": sub.subject, "state": !sub.isPlain}
	if sub.onlyOpen {
		op["filter"] = "open=true"
	}
	if sub.conflate > 0 {
		op["conflate_ms"] = sub.conflate.Milliseconds()
	}
	if sub.limit > 0 {
		op["limit"], op["within"] = sub.limit, true
	}
	return op
}

func (r *slowReader) subscribe(sub *slowSub, after time.Duration) {
	op := sub.options()
	op["op"], op["id"] = "sub", slices.Index(r.subs, sub)+1
	if sub.vector != nil {
		vector := [][]uint64{}
		for p, at := range sub.vector {
			vector = append(vector, []uint64{p, at.Epoch, at.Seqno})
		}
		op["resume"] = vector
		if sub.lastKey != "" {
			op["next"] = "k" + hex.EncodeToString([]byte(sub.lastKey))
		}
	}
	r.send(op, after)
}

func (r *slowReader) hold(after time.Duration) {
	op := map[string]any{"op": "hold", "id": len(r.subs) + 1, "subject": "/presence/" + r.name, "data": struct{}{}}
	if r.heldKey != "" {
		op["previous"] = r.heldKey
	}
	r.send(op, after)
}

func (r *slowReader) receive(data []byte) {
	r.rig.mu.Lock()
	defer r.rig.mu.Unlock()
	var f slowFrame
	if json.Unmarshal(data, &f) != nil {
		r.fail("got %q", data)
		return
	}
	brief, _, _ := bytes.Cut(data, []byte(`,"text"`))
	sentAt, _ := r.link.Progress()
	r.note("after %.1f s: %s", time.Since(sentAt).Seconds(), brief)
	if r.beats.began.IsZero() {
		r.beats.began = time.Now()
	}
	switch f.Op {
	case "welcome":
		for _, sub := range r.subs {
			r.subscribe(sub, 0)
		}
		if r.holds {
			r.hold(0)
		}
	case "hb":
		r.beats.receive(time.Duration(f.Elapsed)*time.Millisecond, time.Duration(f.Timeout)*time.Millisecond)
	case "held":
		r.heldKey, r.isHeld = f.Subject, true
	case "bye":
		r.cut()
	case "error":
		switch {
		case f.ID == 0 || f.RetryMS == 0 && f.Code != "forbidden":
			r.fail("got %s", data)
		case int(f.ID) > len(r.subs):
			r.hold(time.Second)
		default:
			r.subscribe(r.subs[f.ID-1], time.Second)
		}
	default:
		i := slices.IndexFunc(r.subs, func(sub *slowSub) bool { return strings.HasPrefix(f.Subject, strings.TrimSuffix(sub.subject, "*")) })
		if i < 0 || !r.apply(r.subs[i], &f) {
			r.fail("got %s", data)
		}
	}
}

// apply returns false for a frame that the subscription should never get.
func (r *slowReader) apply(sub *slowSub, f *slowFrame) bool {
	switch f.Op {
	case "subbed":
		if f.Recovered == nil || !*f.Recovered {
			lastKey, _ := hex.DecodeString(strings.TrimPrefix(f.Next, "k"))
			sub.rows, sub.lastKey = map[string]int{}, string(lastKey)
		} else {
			r.rig.counts["resumes"]++
			sentAt, _ := r.link.Progress()
			if sentAt.Before(r.rig.healed) {
				sub.resumedAt = sentAt
			}
		}
		sub.vector, sub.isStale, sub.moves = map[uint64]place{}, false, f.KeyAt > 0
	case "msg":
		if !(place{f.Pos[1], f.Pos[2]}).after(sub.vector[f.Pos[0]]) {
			return false
		}
		f.At = [][]uint64{f.Pos}
		r.applyRecord(sub, f)
	case "live":
		sub.isLoaded, sub.isMidMove = true, false
	case "at":
		sub.isMidMove = false
	case "stale", "fresh":
		sub.isStale = f.Op == "stale"
		r.rig.counts[f.Op]++
		return !sub.isPlain
	case "unsubbed":
		sub.isLoaded = false
		if !r.isStream {
			r.subscribe(sub, 100*time.Millisecond)
		}
	default:
		return false
	}
	for _, p := range f.At {
		at := place{p[1], p[2]}
		if !sub.vector[p[0]].after(at) {
			sub.vector[p[0]] = at
		}
	}
	if sub.isLoaded && !sub.isMidMove {
		sub.shown = maps.Clone(sub.rows)
	}
	return true
}

func (r *slowReader) applyRecord(sub *slowSub, f *slowFrame) {
	var value struct{ N int }
	_ = json.Unmarshal(f.Data, &value) // A null has no data.
	model := &r.rig.model
	if sub.isPlain {
		rest := model.byPartition[f.Pos[0]][sub.got[f.Pos[0]]:]
		if len(rest) == 0 || f.Subject != "/tickets/"+rest[0].key || f.Null != rest[0].isDeleted || !f.Null && value.N != rest[0].id {
			r.fail("%s at %v is not the next record of its partition", f.Subject, f.Pos)
			return
		}
		sub.got[f.Pos[0]]++
		return
	}
	if sub.isLoaded {
		sentAt, _ := r.link.Progress()
		r.beats.noteChange(sentAt)
	}
	if f.Null {
		delete(sub.rows, f.Subject)
		sub.isMidMove = sub.moves
		return
	}
	before, had := sub.rows[f.Subject]
	sub.rows[f.Subject] = value.N
	isSkipped := func(v *ticketVersion) bool { return before < v.id && v.id < value.N }
	if had && sub.isLoaded && sub.conflate == 0 && slices.ContainsFunc(model.byKey[model.all[before].key], isSkipped) {
		r.rig.counts["conflated"]++
	}
}

func (r *slowReader) note(format string, args ...any) {
	r.lines = append(r.lines, r.rig.stamp()+fmt.Sprintf(format, args...))
}

// fail reports only the first breach of a run, since it would be found again at each check.
func (r *slowReader) fail(format string, args ...any) {
	if !r.rig.t.Failed() {
		last := strings.Join(r.lines[max(0, len(r.lines)-60):], "\n")
		r.rig.t.Errorf("%s%s on node %d: %s\n%s", r.rig.stamp(), r.name, r.node+1, fmt.Sprintf(format, args...), last)
	}
}
