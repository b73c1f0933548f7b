package tidewire

import (
	"cmp"
	"errors"
	"reflect"
	"slices"
	"time"
)

// Hold is a key that exists while the client is connected. Its methods may be called from any goroutine.
type Hold struct {
	key     *heldKey
	changed chan struct{} // one slot

	// Guarded by Client.mu.
	value   *Value
	end     error
	awaited identity // This is the hold's user, once a token has been missing.
}

// heldKey brings what the node has of a subject in line with its holds. Client.mu guards it.
type heldKey struct {
	c        *Client
	subject  string
	holds    []*Hold // the value of the last one counts
	err      error   // the last refusal
	refusals int     // how many verdicts in a row
	previous string  // full on an earlier connection, until a node has been told to replace it

	// These end with the connection.
	full   string      // the key's subject, while the node has it
	sent   *Value      // the value that need not be sent again
	asking bool        // an op waits for its answer
	stuck  string      // the code with which any other value would be refused too
	retry  *time.Timer // set until the next op may be sent
	hurry  func()      // ends the latest backoff, if that still runs
}

// Hold puts a value under a key of the topic of TIDEWIRE_PRESENCE, for as long as the client is connected and
// the hold is open. It does not wait for the cluster, and holds the key again on each new connection. Holds of
// one subject share a key, which has the value that was set last. Errors: ErrClosed, or that the value is
// invalid. For a refusal see [Hold.Status].
func (c *Client) Hold(subject string, v Value) (*Hold, error) {
	if err := v.checkHeld(); err != nil {
		return nil, err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if err := c.reason(); err != nil {
		return nil, err
	}
	k := c.held[subject]
	if k == nil {
		k = &heldKey{c: c, subject: subject}
		c.held[subject] = k
	}
	h := &Hold{key: k, changed: make(chan struct{}, 1), value: &v}
	k.holds = append(k.holds, h)
	if k.full != "" || k.err != nil {
		h.notify()
	}
	k.send()
	return h, nil
}

func (v Value) checkHeld() error {
	if v.null || reflect.ValueOf(v).IsZero() {
		return errors.New("tidewire: a hold needs a value: call Close to let go")
	}
	return (&Message{Value: v}).check()
}

// Set replaces the value. Of values that follow each other quickly, only the newest may be sent. Errors: why the
// hold has ended, or that the value is invalid.
func (h *Hold) Set(v Value) error {
	if err := v.checkHeld(); err != nil {
		return err
	}
	k := h.key
	k.c.mu.Lock()
	defer k.c.mu.Unlock()
	if h.end != nil {
		return h.end
	}
	h.value = &v
	k.remove(h)
	k.holds = append(k.holds, h)
	k.send()
	return nil
}

// Close lets go, without waiting for the cluster. It may be called again.
func (h *Hold) Close() {
	k := h.key
	k.c.mu.Lock()
	defer k.c.mu.Unlock()
	if h.end == nil {
		h.finish(ErrClosed)
		k.remove(h)
		k.send()
	}
}

// Status returns the key's full subject, as subscribers get it. That differs for each connection, and is empty
// while no node has the key. A lost connection is not an error. The error is an *Error if the cluster refuses the
// hold or its newest value; the client tries again by itself where that may help. While its user has no token
// the hold waits, with CodeUnauthenticated. It ends for good with ErrClosed, and with CodeOtherUser.
func (h *Hold) Status() (subject string, err error) {
	h.key.c.mu.Lock()
	defer h.key.c.mu.Unlock()
	if h.end != nil {
		return "", h.end
	}
	return h.key.full, h.key.err
}

// Changed returns a channel that gets a value when Status may have changed. It is closed when the hold has ended.
func (h *Hold) Changed() <-chan struct{} { return h.changed }

func (h *Hold) notify() {
	select {
	case h.changed <- struct{}{}:
	default:
	}
}

func (h *Hold) finish(why error) {
	h.end = why
	close(h.changed)
}

// endHolds ends every hold. The connection that has their keys must have ended, or be about to. mu is held.
func (c *Client) endHolds(why error) {
	for _, k := range c.held {
		k.end(why)
	}
}

func (k *heldKey) end(why error) {
	k.stopRetry()
	for _, h := range k.holds {
		h.finish(why)
	}
	k.holds = nil
	delete(k.c.held, k.subject)
}

// reviewHolds compares the holds of c.user with a new login. A token may be missing only for a moment, so the holds
// wait for their user's next one. They end with the token of somebody else. mu is held.
func (c *Client) reviewHolds(l login) {
	for _, k := range c.held {
		k.review(l)
	}
}

// review decides for each hold by itself, because one that was made while nobody was logged in is the next user's.
func (k *heldKey) review(l login) {
	var mustWait, hasEnded, isBack bool
	for _, h := range slices.Clone(k.holds) {
		user := cmp.Or(h.awaited, k.c.user)
		switch {
		case l.speaksFor(user):
			// awaited stays, because a node may yet say that this token is somebody else's.
			isBack = isBack || h.awaited != (identity{})
		case l.token == "":
			h.awaited = user
			mustWait = true
		default:
			h.finish(errUserChanged())
			k.remove(h)
			hasEnded = true
		}
	}
	switch {
	case mustWait:
		k.show(k.full, errLoggedOut())
	case hasEnded && len(k.holds) == 0:
		k.end(errUserChanged())
	case hasEnded:
		// The key of the earlier user is not the next one's to replace.
		k.previous, k.refusals = "", 0
		k.stopRetry()
		k.show(k.full, nil)
		k.send()
	case isBack && isUnauthenticated(k.err):
		k.stopRetry()
		k.send()
	}
}

func (k *heldKey) remove(h *Hold) {
	k.holds = slices.DeleteFunc(k.holds, func(other *Hold) bool { return other == h })
}

// send sends what the node lacks, if that is allowed now.
func (k *heldKey) send() {
	if k.c.held[k.subject] != k || k.asking {
		return
	}
	var value *Value
	if len(k.holds) > 0 {
		value = k.holds[len(k.holds)-1].value
	}
	if value == nil && k.full == "" {
		k.stopRetry()
		if k.stuck == "" { // otherwise the next hold of the subject would be another bad request
			delete(k.c.held, k.subject)
		}
		return
	}
	n := k.c.conn
	if n == nil || k.retry != nil || value != nil && (k.stuck != "" || reflect.DeepEqual(value, k.sent)) {
		return
	}
	if slices.ContainsFunc(k.holds, func(h *Hold) bool { return !n.login.speaksFor(h.awaited) }) {
		k.sendLater(&answer{})
		return
	}
	r := request{Op: "hold", ID: k.c.id(), Subject: k.subject}
	if value != nil {
		r.Previous = k.previous
		r.Data, r.Text, r.B64 = value.data, value.text, value.b64
	}
	k.asking, k.sent = true, value
	n.send(&r, func(a *answer) {
		k.asking = false
		k.answered(a, value != nil)
		k.send()
	})
}

func (k *heldKey) answered(a *answer, hasValue bool) {
	switch {
	case !hasValue && a.retry() == 0:
		k.show("", nil)
		k.c.useRoom()
	case a.Op == "held":
		k.refusals, k.previous = 0, ""
		k.show(a.Subject, nil)
	case a.retry() > 0 || a.Code == CodeForbidden || a.Code == CodeUnauthenticated:
		k.sendLater(a)
		k.show(k.full, a.err())
	case a.Code == CodeTooLarge:
		k.show(k.full, a.err())
	default:
		k.stuck = cmp.Or(a.Code, CodeBadRequest)
		k.show(k.full, a.err())
	}
}

// unheld is called when the node has taken the key away.
func (k *heldKey) unheld(a *answer) {
	// If Kafka or the topic's schema has refused this value, only another one is worth sending.
	isBadValue := a.retry() == 0 && (a.Reason == CodeBadRequest || a.Reason == CodeTooLarge)
	if !isBadValue {
		k.sendLater(a)
	}
	k.show("", &Error{Code: a.Reason, Message: "the node has taken away " + k.subject, Retry: a.retry()})
	k.c.useRoom()
}

func (k *heldKey) sendLater(a *answer) {
	k.stopRetry()
	k.sent = nil
	wait, isVerdict := a.retry(), a.retry() == 0
	if isVerdict {
		wait = waitAfterRefusal(k.refusals)
		k.refusals++
	}
	var timer *time.Timer
	again := func() {
		if k.retry == timer {
			k.retry = nil
			k.send()
		}
	}
	calls := k.c.tokenCalls.Load()
	timer = k.c.later(wait, isVerdict, again)
	k.retry = timer
	k.hurry = func() {
		if isVerdict && timer.Stop() {
			k.c.withToken(true, calls, again)
		}
	}
}

// retryHolds ends the backoff of refused holds, because the user may just have got the permission. A wait that the
// node has asked for goes on. mu is held.
func (c *Client) retryHolds() {
	for _, k := range c.held {
		if k.hurry != nil {
			k.hurry()
		}
	}
}

func (k *heldKey) stopRetry() {
	if k.retry != nil {
		k.retry.Stop()
		k.retry = nil
	}
}

// useRoom is called when the node has one key less, so that one that was too many may fit. mu is held.
func (c *Client) useRoom() {
	for _, k := range c.held {
		if k.stuck == CodeLimit {
			k.stuck, k.sent = "", nil
			k.send()
		}
	}
}

func (k *heldKey) disconnected() {
	k.stopRetry()
	k.sent, k.asking, k.stuck = nil, false, ""
	k.previous = cmp.Or(k.full, k.previous)
	k.show("", k.err)
	k.send() // it forgets a key that nobody holds
}

func (k *heldKey) show(full string, err error) {
	if full == k.full && err == k.err {
		return
	}
	k.full, k.err = full, err
	for _, h := range k.holds {
		h.notify()
	}
}
