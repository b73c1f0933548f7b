package tidewire

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/coder/websocket"
)

// conn is one WebSocket connection. The client's run goroutine reads from it, and another goroutine
// writes to it.
type conn struct {
	c    *Client
	ws   *websocket.Conn
	addr string

	// Set by the welcome, before other goroutines use the connection.
	node     string
	session  string
	maxFrame int64

	ctx            context.Context // ends with the connection; its cause is the reason
	cancel         context.CancelCauseFunc
	wake           chan struct{} // one slot: out has grown
	silenceTimeout time.Duration // how long the server may be silent
	since          time.Time     // heard is measured from this time
	heard          atomic.Int64  // when the last frame arrived, in nanoseconds after since
	// renewal gets a value when a token was answered: the time after which to send another, or 0 to
	// wait until the server asks for it. One slot.
	renewal chan time.Duration
	// warned gets a value when the server says that the token expires soon, or that an op needs
	// one. One slot.
	warned chan struct{}
	wg     sync.WaitGroup // for the connection's goroutines

	// Guarded by Client.mu. out has the ops that are not written yet. sendFrame limits it.
	out    [][]byte
	calls  map[int64]func(*answer) // handles the answer to an op, by id; called with mu held
	closed bool
	useful bool          // the server has done something for us, so the backoff starts again
	floor  time.Duration // the server asked us not to reconnect sooner
	// elsewhere has the nodes that the server named instead of itself.
	elsewhere []string
	login     login // the last token that was accepted
	clock     clock
	pipeline  pipeline
	authed    bool // a token was accepted
	// refused has a function for each op that was refused because it needs a token. Its argument
	// says whether the server has accepted a token since.
	refused []func(bool)
	// tokenCall is the number of the last call of the token source whose result the connection has used.
	tokenCall int64
	lateness  lateness
	lateTimer *time.Timer // It runs until lateness is due to change.
}

// outcome says how a connection, or the attempt to make one, has ended.
type outcome struct {
	err    error
	node   string
	useful bool
	floor  time.Duration
	fatal  bool // another node would give the same result
	nobody bool // the token source has no token, and the cluster requires one
	// elsewhere has the nodes to try first; nil if the server named none.
	elsewhere []string
}

// Close codes that change what the client does next (see docs/protocol.md, "close code").
const (
	closeToken   = 4001 // token missing, invalid or expired
	closeTooMany = 4009 // too many bad or rate-limited requests
)

// refusal returns why a node refused the handshake, and how long to wait. Nodes send an error op
// as the response; a proxy may send only Retry-After.
func refusal(resp *http.Response) (time.Duration, error) {
	var a answer
	if json.NewDecoder(resp.Body).Decode(&a) == nil && a.Op == "error" {
		// The library keeps only the first 1,024 bytes of the body: enough for an error op.
		return a.retry(), a.err()
	}
	seconds, _ := strconv.ParseInt(resp.Header.Get("Retry-After"), 10, 32) // 0 if it is not a number
	return (&answer{RetryMS: 1000 * seconds}).retry(), fmt.Errorf("answered with HTTP %s and not with a WebSocket: is this a node's port for clients?", resp.Status)
}

// serve connects to addr and serves the connection until it ends.
func (c *Client) serve(addr string) outcome {
	// Get the token first, because that may take long, and a node waits only ten seconds for it.
	if err := c.fetchToken(); err != nil {
		return outcome{err: fmt.Errorf("token: %w", err)}
	}
	c.mu.Lock()
	c.learn(loginOf(c.token, nil))
	c.mu.Unlock()
	dialCtx, cancel := context.WithTimeout(c.ctx, c.cfg.DialTimeout)
	defer cancel()
	ws, resp, err := websocket.Dial(dialCtx, addr, &websocket.DialOptions{
		HTTPClient: c.http, Subprotocols: []string{Subprotocol},
	})
	if err != nil {
		if resp != nil && resp.StatusCode == http.StatusUnauthorized {
			err = fmt.Errorf("%w: %w", &Error{Code: CodeUnauthenticated, Message: "the handshake was answered with 401"}, err)
			return outcome{err: err, fatal: c.cfg.TokenSource == nil}
		}
		var wait time.Duration
		if resp != nil {
			wait, err = refusal(resp)
		}
		return outcome{err: fmt.Errorf("connect: %w", err), floor: wait}
	}
	ws.SetReadLimit(c.cfg.MaxMessageBytes)
	n := &conn{
		c: c, ws: ws, addr: addr, wake: make(chan struct{}, 1), renewal: make(chan time.Duration, 1), warned: make(chan struct{}, 1),
		calls: map[int64]func(*answer){},
	}
	n.ctx, n.cancel = context.WithCancelCause(context.Background())
	defer ws.CloseNow()
	defer n.cancel(nil)
	if err := n.welcome(dialCtx); err != nil {
		return outcome{
			err: fmt.Errorf("welcome: %w", err), node: n.node,
			fatal: isUnauthenticated(err) && c.cfg.TokenSource == nil, nobody: isUnauthenticated(err) && c.cfg.TokenSource != nil,
		}
	}

	n.since = time.Now()
	n.wg.Go(n.writeLoop)
	if c.cfg.TokenSource != nil {
		n.wg.Go(n.renewLoop)
	}
	err = n.readLoop()
	status := websocket.CloseStatus(err)
	tooLarge := status == websocket.StatusMessageTooBig || status == websocket.StatusInvalidFramePayloadData
	c.detach(n, tooLarge)
	n.cancel(err)
	ws.CloseNow()
	n.wg.Wait()

	if cause := context.Cause(n.ctx); cause != nil {
		err = cause
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	out := outcome{err: err, node: n.node, useful: n.useful, floor: n.floor, elsewhere: n.elsewhere}
	if status == closeTooMany || status == closeToken || tooLarge {
		out.useful = false
	}
	if status == closeToken && !isUnauthenticated(err) {
		out.err = fmt.Errorf("%w: %w", &Error{Code: CodeUnauthenticated, Message: "the token was refused or has expired"}, err)
	}
	// A token source may have a better token next time. A fixed token does not change.
	out.fatal = isUnauthenticated(out.err) && c.cfg.TokenSource == nil
	return out
}

// welcome reads the server's first frame. If there is a token, it sends auth before every other op.
func (n *conn) welcome(ctx context.Context) error {
	c := n.c
	_, frame, err := n.ws.Read(ctx)
	if err != nil {
		return err
	}
	var w answer
	if err := json.Unmarshal(frame, &w); err != nil {
		return fmt.Errorf("%.100q: %w", frame, err)
	}
	if w.Op != "welcome" || w.Version != 1 {
		return fmt.Errorf("the server's first op is %q, version %d: this client needs welcome, version 1", w.Op, w.Version)
	}
	n.node, n.session, n.maxFrame = w.Node, w.Session, w.MaxFrame
	n.clock.set(w.Now)
	n.pipeline = newPipeline(w.Pipelining)
	const usual, longest = 25 * time.Second, 10 * time.Minute
	heartbeat := usual
	if w.HeartbeatMS > 0 {
		heartbeat = time.Duration(min(w.HeartbeatMS, int64(longest/time.Millisecond))) * time.Millisecond
	}
	n.silenceTimeout = 2 * heartbeat

	token := c.token
	c.token = ""
	if token == "" {
		if w.Auth == "required" {
			return &Error{Code: CodeUnauthenticated, Message: "the cluster requires a token, and there is none"}
		}
		n.ready()
		return nil
	}
	n.authenticate(token, n.ready)
	return nil
}

// ready lets ops use the connection.
func (n *conn) ready() {
	n.c.cfg.Log.Info("connected", "node", n.node, "addr", n.addr, "session", n.session)
	n.c.cfg.OnState(State{Connected: true, Node: n.node, Addr: n.addr, Session: n.session})
	n.c.attach(n)
}

// fetchToken sets c.token, if there is a token. One that was not used for a minute is replaced,
// because it may have expired.
func (c *Client) fetchToken() (err error) {
	if c.cfg.TokenSource == nil {
		c.token = c.cfg.Token
	} else if c.token == "" || time.Since(c.tokenAt) > time.Minute {
		c.token, err = c.askForToken(c.ctx)
		c.tokenAt = time.Now()
	}
	return err
}

// renewIn tells renewLoop that a token was answered, and when to send another. The last call
// counts. mu is held.
func (n *conn) renewIn(wait time.Duration) {
	select {
	case <-n.renewal:
	default:
	}
	n.renewal <- wait
}

// authenticate sends a token. It calls the function then, without mu held, when the server has
// accepted the token. then is nil if the connection is already used for ops. authenticate returns
// false if there is still no token. In that case ops that need one are refused.
func (n *conn) authenticate(token string, then func()) bool {
	n.c.mu.Lock()
	defer n.c.mu.Unlock()
	if token == "" && !n.authed {
		n.answerRefused(false)
		return false
	}
	// A connection never changes its user, so the publishes that are under way keep their author.
	if !n.login.matches(identityOf(token)) {
		n.cancel(errOtherUser)
		return true
	}
	id := n.c.id()
	n.send(&request{Op: "auth", ID: id, Token: token, User: n.login.user}, func(a *answer) {
		switch {
		case a.Op == "authed":
		case then == nil && n.authed && a.retry() > 0:
			// The server cannot verify it now; the last token is still valid.
			n.renewIn(max(a.retry(), time.Second))
			return
		default:
			n.floor = max(n.floor, a.retry())
			n.cancel(a.err())
			return
		}
		n.renewIn(0)
		n.authed = true
		n.login = loginOf(token, a.User)
		n.c.learn(n.login)
		n.answerRefused(true)
		if then == nil {
			return
		}
		// This runs in the read loop, which holds mu. It releases mu for the call.
		n.c.mu.Unlock()
		then()
		n.c.mu.Lock()
	})
	return true
}

// addresses returns the nodes in a bye. If this connection uses TLS, nodes without TLS are left
// out: they would get the token unencrypted.
func (n *conn) addresses(raw json.RawMessage) []string {
	const most = 16
	var nodes []string
	if json.Unmarshal(raw, &nodes) != nil {
		return nil
	}
	var out []string
	for _, node := range nodes[:min(len(nodes), most)] {
		u, err := nodeURL(node)
		if err == nil && (strings.HasPrefix(u, "wss:") || !strings.HasPrefix(n.addr, "wss:")) {
			out = append(out, u)
		}
	}
	return out
}

// renewed handles an op that was refused because it needs a token, or another one. It returns false
// if the refusal has another reason. If a token was accepted on this connection before, it is no
// longer valid, so the client connects again. Otherwise renewLoop gets a token and sends it on this
// connection, so that other pending ops still get their answers. If the server accepts the token,
// the function again repeats the op. If there is no token, the function refuse ends the op. mu is
// held.
func (n *conn) renewed(a *answer, again func(), refuse func(error)) bool {
	if a.Op != "error" || a.Code != CodeUnauthenticated || n.c.cfg.TokenSource == nil {
		return false
	}
	if n.authed { // the last token is no longer valid
		n.cancel(errors.New("connecting again with a fresh token"))
		return true
	}
	n.afterRenewal(func(accepted bool) {
		if accepted {
			again()
		} else {
			refuse(a.err())
		}
	})
	return true
}

// afterRenewal asks the token source for a token, and then tells f whether the server has accepted
// one. mu is held.
func (n *conn) afterRenewal(f func(accepted bool)) {
	n.refused = append(n.refused, f)
	if len(n.refused) == 1 { // otherwise renewLoop is already looking for a token
		n.renewSoon()
	}
}

// answerRefused tells the refused ops whether a token was accepted since. mu is held.
func (n *conn) answerRefused(accepted bool) {
	n.tokenCall = n.c.tokenCalls.Load()
	refused := n.refused
	n.refused = nil
	for _, then := range refused {
		then(accepted)
	}
}

// renewSoon makes renewLoop ask for a token now.
func (n *conn) renewSoon() {
	select {
	case n.warned <- struct{}{}:
	default:
	}
}

// renewLoop asks for a new token when the server says that the last one expires soon, or refuses an
// op because it needs a token. It does not use the device's clock, which may be wrong by hours.
func (n *conn) renewLoop() {
	timer := time.NewTimer(time.Hour)
	timer.Stop()
	defer timer.Stop()
	sent := false // a new token was sent and has no answer yet
	for {
		select {
		case <-n.ctx.Done():
			return
		case wait := <-n.renewal:
			if wait > 0 {
				timer.Reset(wait)
			}
			sent = false
			n.c.mu.Lock()
			if wait == 0 && len(n.refused) > 0 { // it came after the answer, but may have been skipped below
				n.renewSoon()
			}
			n.c.mu.Unlock()
			continue
		case <-n.warned:
			if sent {
				continue
			}
		case <-timer.C:
		}
		timer.Stop()
		token, err := n.c.askForToken(n.ctx)
		if n.ctx.Err() != nil {
			return
		}
		if err != nil {
			n.c.cfg.Log.Warn("the token source failed: asking again in 5 s", "err", err)
			timer.Reset(5 * time.Second)
			continue
		}
		sent = n.authenticate(token, nil)
	}
}

// send queues an op. then is called with its answer. mu is held.
func (n *conn) send(r *request, then func(*answer)) {
	frame, err := r.encode()
	if err != nil { // never happens: the values were checked when the application passed them
		then(&answer{Op: "error", ID: r.ID, Code: CodeBadRequest, Message: err.Error()})
		return
	}
	n.sendFrame(r.ID, frame, then)
}

func (n *conn) sendFrame(id int64, frame []byte, then func(*answer)) {
	if n.closed {
		return
	}
	if n.maxFrame > 0 && int64(len(frame)) > n.maxFrame {
		then(&answer{Op: "error", ID: id, Code: CodeTooLarge,
			Message: fmt.Sprintf("the op takes %d bytes; the server accepts frames of up to %d", len(frame), n.maxFrame)})
		return
	}
	if len(n.out) > 2*(cap(n.c.slots)+len(n.c.subs)+len(n.c.held))+64 {
		// Only an application that starts and cancels ops again and again can reach this limit.
		n.cancel(errors.New("too many ops are queued: the node does not read them"))
		return
	}
	n.calls[id] = then
	n.out = append(n.out, frame)
	select {
	case n.wake <- struct{}{}:
	default:
	}
}

// writeLoop writes queued ops until the connection or the client ends, or the server is silent for
// too long. When the client ends, it closes the WebSocket properly, which takes a second at most.
func (n *conn) writeLoop() {
	const writeTimeout = 10 * time.Second
	flush := func() error {
		for {
			n.c.mu.Lock()
			batch := n.out
			n.out = nil
			n.c.mu.Unlock()
			if len(batch) == 0 {
				return nil
			}
			for _, frame := range batch {
				ctx, cancel := context.WithTimeout(n.ctx, writeTimeout)
				err := n.write(ctx, frame)
				cancel()
				if err != nil {
					return err
				}
			}
		}
	}
	silence, late := time.NewTimer(n.silenceTimeout), false
	defer silence.Stop()
	for {
		select {
		case <-silence.C:
			// If the whole process was suspended, this runs before the frames that have arrived are
			// read. So reading them gets another second.
			left := time.Duration(n.heard.Load()) + n.silenceTimeout - time.Since(n.since)
			switch {
			case left > 0:
				late = false
			case late:
				n.cancel(errSilent)
				return
			default:
				late, left = true, time.Second
			}
			silence.Reset(left)
		case <-n.wake:
			if err := flush(); err != nil {
				n.cancel(fmt.Errorf("write: %w", err))
				return
			}
		case <-n.ctx.Done():
			return
		case <-n.c.ctx.Done():
			closeTimer := time.AfterFunc(time.Second, func() { n.cancel(ErrClosed) })
			defer closeTimer.Stop()
			if flush() == nil {
				n.ws.Close(websocket.StatusNormalClosure, "")
			}
			n.cancel(ErrClosed)
			return
		}
	}
}

// write sends a large op in fragments, between which pongs can pass. The WebSocket library stops reading while a
// pong waits, and gives up the connection after five seconds of that.
func (n *conn) write(ctx context.Context, op []byte) error {
	const fragmentBytes = 16 << 10
	if len(op) <= fragmentBytes {
		return n.ws.Write(ctx, websocket.MessageText, op)
	}
	w, err := n.ws.Writer(ctx, websocket.MessageText)
	if err != nil {
		return err
	}
	for fragment := range slices.Chunk(op, fragmentBytes) {
		_, err = w.Write(fragment)
		if err != nil {
			return err
		}
	}
	return w.Close()
}

// readLoop passes each frame to its subscription or call. It returns why the connection ended.
func (n *conn) readLoop() error {
	for {
		kind, frame, err := n.ws.Read(n.ctx)
		if err != nil {
			return fmt.Errorf("read: %w", err)
		}
		n.heard.Store(int64(time.Since(n.since)))
		if kind != websocket.MessageText {
			return errors.New("the server sent a binary frame: the protocol has only text frames")
		}
		if err := n.handle(frame); err != nil {
			return err
		}
	}
}

func (n *conn) handle(frame []byte) error {
	op, err := opOf(frame)
	if err != nil {
		return err
	}
	c := n.c
	if op == "msg" {
		r, err := decodeRecord(frame)
		if err != nil {
			return fmt.Errorf("msg: %w", err)
		}
		c.mu.Lock()
		defer c.mu.Unlock()
		n.useful = true
		if f := c.feedOf(r.Subject); f != nil {
			f.record(r)
		}
		return nil
	}
	var a answer
	if err := json.Unmarshal(frame, &a); err != nil {
		return fmt.Errorf("%s: %w", op, err)
	}
	defer c.warnings.report(&a)
	c.mu.Lock()
	defer c.mu.Unlock()
	n.clock.set(a.Now)
	if a.Now > 0 {
		c.clock = n.clock
	}
	if a.ID != 0 {
		if call, ok := n.calls[a.ID]; ok {
			delete(n.calls, a.ID)
			n.useful = n.useful || a.Op != "error" && a.Op != "authed"
			call(&a)
			return nil
		}
	}
	switch a.Op {
	case "live", "at":
		if f := c.feeds[a.Subject]; f != nil {
			f.caughtUp(a.At, a.Op == "live")
		}
	case "stale", "fresh":
		c.feeds[a.Subject].reportFreshness(&a)
	case "hb":
		n.heartbeat(&a)
	case "gap":
		if f := c.feeds[a.Subject]; f != nil {
			f.gap(&a)
		}
	case "unsubbed":
		if f := c.feeds[a.Subject]; f != nil && a.Reason != "asked" {
			f.unsubbed(&a)
		}
	case "unheld":
		if k := c.held[a.Subject]; k != nil {
			k.unheld(&a)
		}
	case "expiring":
		n.renewSoon()
	case "bye":
		n.floor = a.retry()
		n.elsewhere = n.addresses(a.Nodes)
		c.cfg.Log.Info("the node asks its clients to leave", "node", n.node, "reason", a.Reason, "retry_in", n.floor)
	case "error":
		c.cfg.Log.Warn("the node refused an op", "node", n.node, "code", a.Code, "message", a.Message)
		if a.Code == CodeUnauthenticated {
			return a.err()
		}
	}
	n.useful = n.useful || a.Op == "hb"
	// A pong, or an op of a newer server, only shows that the server is alive.
	return nil
}
