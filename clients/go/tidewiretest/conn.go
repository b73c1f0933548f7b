package tidewiretest

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/coder/websocket"
)

// conn is one client's connection to one node.
type conn struct {
	node   *Node
	ws     *websocket.Conn
	ctx    context.Context
	wg     sync.WaitGroup
	subs   map[string]*sub   // by subject. Only the reading goroutine uses it
	held   map[string]string // the full subjects of its keys, by subject. The same holds for it
	number int               // among the connections that the node has had
}

type sub struct {
	cancel context.CancelFunc
	over   chan struct{} // closed before the client hears that its state has ended: it may subscribe again at once
	ended  chan struct{} // closed when nothing more is delivered
}

func (c *conn) write(v any) {
	b, err := json.Marshal(v)
	if err != nil {
		panic(err)
	}
	c.ws.Write(c.ctx, websocket.MessageText, b)
}

type object = map[string]any

func (c *conn) serve() {
	cl := c.node.cluster
	c.write(object{
		"op": "welcome", "version": 1, "node": c.node.Name, "session": "s", "auth": cmp.Or(cl.Auth, "none"),
		"heartbeat_ms": cmp.Or(cl.HeartbeatMS, 25000), "max_frame_bytes": cmp.Or(cl.MaxFrame, 1<<20), "now": time.Now().UnixMilli(),
	})
	for {
		_, frame, err := c.ws.Read(c.ctx)
		if err != nil {
			return
		}
		for _, line := range bytes.Split(frame, []byte("\n")) {
			var op Op
			if err := json.Unmarshal(line, &op); err != nil {
				c.write(object{"op": "error", "code": "bad_request", "message": err.Error()})
				continue
			}
			c.answer(&op, cl.heard(&op))
		}
	}
}

// heard records an op, and returns how many records there were before it. The number is taken at
// the same moment, because a test that sees a sub among the Ops may append records for its
// subscription.
func (cl *Cluster) heard(op *Op) (head int) {
	cl.mu.Lock()
	defer cl.mu.Unlock()
	cl.ops = append(cl.ops, *op)
	return len(cl.records)
}

func (c *conn) answer(op *Op, head int) {
	cl := c.node.cluster
	if cl.OnOp != nil {
		if a := cl.OnOp(op); a == Silent {
			return
		} else if a != nil {
			c.write(a)
			return
		}
	}
	switch op.Op {
	case "auth":
		c.write(object{"op": "authed", "id": op.ID, "expires": nil})
	case "ping":
		c.write(object{"op": "pong", "id": op.ID})
	case "sub":
		c.subscribe(op, head)
	case "unsub":
		s, ok := c.subs[op.Subject]
		if !ok {
			c.write(object{"op": "error", "id": op.ID, "code": "not_subscribed", "message": "not subscribed"})
			return
		}
		s.cancel()
		<-s.ended
		delete(c.subs, op.Subject)
		c.write(object{"op": "unsubbed", "id": op.ID, "subject": op.Subject, "reason": "asked"})
	case "pub":
		c.publish(op)
	case "hold":
		c.hold(op)
	default:
		c.write(object{"op": "error", "id": op.ID, "code": "bad_request", "message": "unknown op " + op.Op})
	}
}

// value returns the op's value as the fields of a msg; nil if it has none.
func (op *Op) value() json.RawMessage {
	switch {
	case op.Data != nil:
		return json.RawMessage(`"data":` + string(op.Data))
	case op.Text != nil:
		b, _ := json.Marshal(*op.Text)
		return json.RawMessage(`"text":` + string(b))
	case op.B64 != nil:
		return json.RawMessage(`"b64":"` + *op.B64 + `"`)
	}
	return nil
}

// A messageID is what a retry has in common with its first attempt.
type messageID struct{ subject, mid string }

func (c *conn) publish(op *Op) {
	cl := c.node.cluster
	r := Record{Subject: op.Subject, Headers: op.Headers, Value: op.value()}
	if r.Value == nil {
		r.Value = json.RawMessage(`"null":true`)
	}
	cl.mu.Lock()
	id := messageID{op.Subject, op.Mid}
	seen, duplicate := cl.mids[id]
	if duplicate && op.Mid != "" {
		r = seen
	} else {
		r = cl.appendLocked(r)
		if op.Mid != "" {
			cl.mids[id] = r
		}
	}
	cl.mu.Unlock()
	a := object{"op": "acked", "id": op.ID, "partition": r.Partition, "offset": r.Seqno - 1, "pos": [3]uint64{uint64(r.Partition), r.Epoch, r.Seqno}}
	if duplicate {
		a["duplicate"] = true
	}
	c.write(a)
}

// subscribe answers a sub and starts the goroutine that delivers its records. head is how many
// records there were before the sub.
func (c *conn) subscribe(op *Op, head int) {
	cl := c.node.cluster
	if s, ok := c.subs[op.Subject]; ok {
		select {
		case <-s.over:
			<-s.ended
		default:
			c.write(object{"op": "error", "id": op.ID, "code": "already_subscribed", "message": op.Subject})
			return
		}
	}
	w, err := wantOf(op)
	if err != nil {
		c.write(object{"op": "error", "id": op.ID, "code": "bad_request", "message": "filter: " + err.Error()})
		return
	}
	at := make([]position, cl.Partitions)
	cl.mu.Lock()
	start, forgot := head, cl.forgot
	var list []string // with state: the messages before live
	recovered := op.Resume != nil
	if recovered {
		start = 0
		for _, p := range *op.Resume {
			at[p[0]] = position{p[1], p[2]}
		}
	}
	if op.State {
		if slices.ContainsFunc(cl.records[:forgot], func(r Record) bool { return at[r.Partition].before(r) }) {
			recovered = false
			clear(at)
		}
		list = newest(cl.records[:head], op.Subject, w, at, recovered)
	} else if op.Resume == nil {
		for n := op.History; start > 0 && n != 0; {
			start--
			if r := cl.records[start]; matches(op.Subject, r.Subject) && w.fits(r) {
				n--
			}
		}
		for _, r := range cl.records[:start] {
			at[r.Partition] = position{r.Epoch, r.Seqno}
		}
	}
	cl.mu.Unlock()
	a := object{"op": "subbed", "id": op.ID, "subject": op.Subject, "at": vector(at)}
	if op.Resume != nil {
		a["recovered"] = recovered
	}
	if op.State {
		a["state"] = true
		if !recovered && op.Resume != nil {
			a["gap"] = "state"
		}
	}
	if w.filter != nil {
		a["filter"] = true
	}
	c.write(a)

	ctx, cancel := context.WithCancel(c.ctx)
	s := &sub{cancel: cancel, over: make(chan struct{}), ended: make(chan struct{})}
	c.subs[op.Subject] = s
	c.wg.Go(func() {
		defer close(s.ended)
		for _, r := range list {
			if ctx.Err() != nil {
				return
			}
			time.Sleep(cl.Delay)
			c.write(json.RawMessage(r))
		}
		prev := map[string]*Record{}
		// silent: since the last op "at", a record was left out because it does not fit the filter.
		live, silent := false, false
		for i := 0; ; {
			cl.mu.Lock()
			grew := cl.grew
			records := cl.records[i:]
			over := op.State && cl.forgot != forgot
			cl.mu.Unlock()
			if over {
				close(s.over)
				c.write(object{"op": "unsubbed", "subject": op.Subject, "reason": "state"})
				return
			}
			for _, r := range records {
				if ctx.Err() != nil {
					return
				}
				if i == head && !live {
					live = true
					c.write(object{"op": "live", "subject": op.Subject})
				}
				i++
				if !matches(op.Subject, r.Subject) {
					continue
				}
				key := fmt.Sprint(r.Partition, r.Subject)
				before := prev[key]
				prev[key] = &r
				if !at[r.Partition].before(r) || op.State && i <= head {
					continue
				}
				at[r.Partition] = position{r.Epoch, r.Seqno}
				got, ok := w.of(r, before)
				if !ok {
					silent = true
					continue
				}
				if cl.Delay > 0 {
					time.Sleep(cl.Delay)
				}
				c.write(json.RawMessage(msg(got, firstTime+i, before)))
			}
			if i >= head && !live {
				live = true
				c.write(object{"op": "live", "subject": op.Subject})
			}
			if len(records) > 0 {
				continue
			}
			if silent {
				silent = false
				c.write(object{"op": "at", "subject": op.Subject, "at": vector(at)})
			}
			select {
			case <-grew:
			case <-ctx.Done():
				return
			}
		}
	})
}

type position struct{ epoch, seqno uint64 }

func vector(at []position) [][3]uint64 {
	v := make([][3]uint64, len(at))
	for i, p := range at {
		v[i] = [3]uint64{uint64(i), p.epoch, p.seqno}
	}
	return v
}

func (p position) before(r Record) bool {
	return r.Epoch > p.epoch || r.Epoch == p.epoch && r.Seqno > p.seqno
}

// newest returns, in order, a message for the newest record of each key. at is the client's
// position in each partition: newest leaves out the records up to there. With changes it returns
// deletions too. Their time is 0, as from a node that does not know it. Records without a key have
// no state.
func newest(records []Record, subject string, w want, at []position, changes bool) []string {
	var list []string
	seen := map[string]bool{}
	for i, r := range slices.Backward(records) {
		if seen[r.Subject] || !matches(subject, r.Subject) || strings.Count(r.Subject, "/") == 1 {
			continue
		}
		seen[r.Subject] = true
		time := firstTime + i + 1
		if r.deleted() {
			time = 0
		}
		if at[r.Partition].before(r) && (changes || !r.deleted() && w.fits(r)) {
			r, _ = w.of(r, nil)
			list = append(list, msg(r, time, nil))
		}
	}
	slices.Reverse(list)
	return list
}

// firstTime is the timestamp before the first record. Each record is a millisecond after the one
// before.
const firstTime = 1700000000000

// msg returns the frame of a record. before is the one before it with the same subject and
// partition.
func msg(r Record, time int, before *Record) string {
	subject, _ := json.Marshal(r.Subject)
	s := fmt.Sprintf(`{"op":"msg","subject":%s,"pos":[%d,%d,%d],`, subject, r.Partition, r.Epoch, r.Seqno)
	if before != nil {
		s += fmt.Sprintf(`"prev":[%d,%d],`, before.Epoch, before.Seqno)
	}
	s += fmt.Sprintf(`"ts":%d,%s`, time, r.Value)
	if len(r.Headers) > 0 {
		h, _ := json.Marshal(r.Headers)
		s += `,"headers":` + string(h)
	}
	return s + "}"
}
