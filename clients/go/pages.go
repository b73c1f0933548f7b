package tidewire

import (
	"cmp"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strings"
	"time"
)

// Order is the order of a state's pages, and of [Subscription.Records].
type Order string

const (
	OrderKey               Order = "key"      // by the bytes of the keys, so 10 comes before 9; the default
	OrderKeyDescending     Order = "-key"     // the reverse
	OrderChangedDescending Order = "-changed" // the latest change first
)

const maxLimit = 1000

// paging says how a state comes in pages. The zero value asks for all of it at once.
type paging struct {
	subject string // the pages of a wider subject would not do
	limit   int
	order   Order
}

func (o *SubOptions) checkPaging() error {
	switch {
	case !o.State && (o.Limit != 0 || o.Order != ""):
		return errors.New("tidewire: Limit and Order are for the current state: set State too")
	case !o.State && o.KeepAsking:
		return errors.New("tidewire: KeepAsking is for the current state: set State too")
	case o.Limit < 0 || o.Limit > maxLimit:
		return fmt.Errorf("tidewire: Limit is %d: use 1 to %d, or 0 for all records", o.Limit, maxLimit)
	case !slices.Contains([]Order{"", OrderKey, OrderKeyDescending, OrderChangedDescending}, o.Order):
		return fmt.Errorf("tidewire: Order is %q: use key, -key or -changed", o.Order)
	}
	return nil
}

// sortKey returns a subject's key in the form of a page's next, which sorts as the key's bytes do.
func sortKey(subject string) string {
	_, key, _ := strings.Cut(strings.TrimPrefix(subject, "/"), "/")
	if plain, err := url.PathUnescape(key); err == nil {
		key = plain
	}
	return "k" + hex.EncodeToString([]byte(key))
}

// isBeyond reports whether a key belongs to a page that is not loaded. To keep it would leave a hole.
func (k *keys) isBeyond(subject string) bool {
	order := k.f.want.pages.order
	return k.next != "" && (order == OrderKey && sortKey(subject) > k.next || order == OrderKeyDescending && sortKey(subject) < k.next)
}

// Records returns the records that a subscription with State has now, in its Order. They may be ahead of
// what Next has returned. After the end of the subscription there are none.
func (s *Subscription) Records() []*Record {
	s.c.mu.Lock()
	var rows []newest
	if s.feed != nil && s.feed.keys != nil {
		rows = s.feed.keys.of(s.subject)
	}
	s.c.mu.Unlock()
	keys := make(map[string]string, len(rows))
	for _, r := range rows {
		keys[r.Subject] = sortKey(r.Subject)
	}
	slices.SortFunc(rows, func(a, b newest) int {
		switch s.opts.Order {
		case OrderChangedDescending:
			return cmp.Or(byTime(b, a), cmp.Compare(b.Position.Epoch, a.Position.Epoch), cmp.Compare(b.Position.Seqno, a.Position.Seqno))
		case OrderKeyDescending:
			a, b = b, a
		}
		return cmp.Compare(keys[a.Subject], keys[b.Subject])
	})
	records := make([]*Record, len(rows))
	for i, r := range rows {
		records[i] = r.copy()
	}
	return records
}

// HasMore reports whether More may find more records.
func (s *Subscription) HasMore() bool {
	s.c.mu.Lock()
	defer s.c.mu.Unlock()
	if s.feed == nil { // it has ended, or waits to subscribe again
		return s.end == nil && s.opts.Limit > 0
	}
	return s.feed.keys != nil && s.feed.keys.next != ""
}

// More loads the next page of a subscription with a Limit, as soon as that is live. When it returns, Records
// has the page, and Next will deliver it. It uses GET /state, which a proxy must pass on beside /ws.
// Errors: *Error (refused), that of the request or of ctx, or why the subscription has ended. A failed page
// does not end the subscription, and More may be called again.
func (s *Subscription) More(ctx context.Context) error {
	if s.opts.Limit == 0 {
		return nil
	}
	for {
		done, err := s.tryPage(ctx)
		if err != nil {
			return fmt.Errorf("load a page of %s: %w", s.subject, err)
		}
		if done {
			return nil
		}
	}
}

// tryPage takes one step towards the next page, and reports whether More has nothing left to try.
func (s *Subscription) tryPage(ctx context.Context) (done bool, err error) {
	s.c.mu.Lock()
	defer s.c.mu.Unlock()
	f := s.feed
	switch {
	case s.end != nil:
		return true, s.end
	case f == nil || !f.live:
		return false, s.await(ctx, nil)
	case f.keys.next == "":
		return true, nil
	}
	k, n := f.keys, s.c.conn
	load := &pageLoad{want: f.want, after: k.next, asked: slices.Clone(f.at), token: n.login.token, changes: map[string]newest{}}
	k.loads[load] = struct{}{}
	defer delete(k.loads, load)
	s.c.mu.Unlock()
	got, err := n.fetchPage(ctx, load)
	s.c.mu.Lock()
	if _, ok := k.loads[load]; !ok || s.end != nil {
		return load.isDone, nil // the feed has subscribed again, so its changes are not complete
	}
	if refused, ok := errors.AsType[*Error](err); ok && refused.Retry > 0 {
		return false, s.await(ctx, time.After(refused.Retry))
	}
	if err != nil && n.ctx.Err() != nil { // the break is about to be noticed
		return false, s.await(ctx, nil)
	}
	if err != nil {
		return false, err
	}
	if k.next == load.after { // otherwise another call has added this page
		k.addPage(got, load)
		if k.bounded {
			k.widen(n, load, len(got.records) > 0)
		}
	}
	return len(got.records) > 0, nil // with a filter, a page may be empty
}

// addPage adds a page, which may be older or newer than the changes that have come meanwhile.
func (k *keys) addPage(p page, load *pageLoad) {
	k.next = p.next
	for _, r := range p.records {
		k.count++
		k.apply(newest{r, r.Time, k.count})
		if r.Time.After(k.latest) {
			k.latest = r.Time
		}
	}
	for _, r := range slices.SortedFunc(maps.Values(load.changes), byTime) {
		k.apply(r)
	}
	for s := range k.f.readers {
		k.show(s)
	}
}

// widen subscribes again after a page was added. Its keys may have changed since it was made, and the node has
// left that out.
func (k *keys) widen(n *conn, added *pageLoad, hasRecords bool) {
	for load := range k.loads {
		load.isDone = hasRecords
	}
	k.f.at = added.asked
	k.f.unsub(n, nil)
	k.continues = true
	k.start()
	k.continues = false
}

// await waits until the subscription gets a new state or ends, or the timer fires. mu is held, but not
// during the wait.
func (s *Subscription) await(ctx context.Context, timer <-chan time.Time) error {
	if s.stirred == nil {
		s.stirred = make(chan struct{})
	}
	stirred := s.stirred
	s.c.mu.Unlock()
	defer s.c.mu.Lock()
	select {
	case <-stirred:
	case <-timer:
	case <-ctx.Done():
	}
	return context.Cause(ctx)
}

// stir ends the waits of More and Earlier. mu is held.
func (s *Subscription) stir() {
	if s.stirred != nil {
		close(s.stirred)
		s.stirred = nil
	}
}
