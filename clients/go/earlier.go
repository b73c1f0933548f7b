package tidewire

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"
)

// maxLast is the most records that Last and Earlier may ask for.
const maxLast = 1000

// EarlierPage has records that came before the start of a subscription.
type EarlierPage struct {
	Records []*Record // The oldest comes first.
	// HasMore says that another call may bring more, even if this page is short or empty.
	HasMore bool
	// Limited says why the node's search had to stop, such as "index". It is empty if the search was complete.
	Limited string
}

// scrollback is how far a subscription has scrolled back. Client.mu guards it, except for turn.
type scrollback struct {
	turn    chan struct{} // The running call of Earlier has its one slot.
	before  Vector        // The next page ends here.
	isDone  bool          // A page has said that there are no more.
	limited string        // That page has given this reason.
}

// begin notes where a node has first started the subscription. One that starts with a topic gets all its records.
func (b *scrollback) begin(at Vector) {
	b.before, b.isDone = slices.Clone(at), slices.Equal(at, Vector{{}})
}

// earlierAnswer is the answer to one GET /history with before.
type earlierAnswer struct {
	EarlierPage
	before  Vector
	warning string
}

// Earlier returns up to limit records, 1 to 1,000 or zero for 100, that precede all that the subscription and earlier
// calls have delivered. The subject must be one key, without a Filter or State. It waits for a connection, and uses
// GET /history, which a proxy must pass on beside /ws. Errors: *Error, that of ctx, or why the subscription has ended.
// After a failed call the subscription continues, and the next call asks for the same page.
func (s *Subscription) Earlier(ctx context.Context, limit int) (EarlierPage, error) {
	page, err := s.earlier(ctx, cmp.Or(limit, 100))
	if err != nil {
		return EarlierPage{}, fmt.Errorf("load earlier records of %s: %w", s.subject, err)
	}
	return page, nil
}

func (s *Subscription) earlier(ctx context.Context, limit int) (EarlierPage, error) {
	switch {
	case limit < 1 || limit > maxLast:
		return EarlierPage{}, &Error{Code: CodeBadRequest, Message: fmt.Sprintf("the limit is %d: use 1 to %d", limit, maxLast)}
	case s.opts.State || s.opts.Filter != "" || strings.HasSuffix(s.subject, "/*"):
		return EarlierPage{}, &Error{Code: CodeBadRequest, Message: "subscribe to one key, without a pattern, Filter or State"}
	}
	select {
	case s.back.turn <- struct{}{}:
		defer func() { <-s.back.turn }()
	case <-ctx.Done():
		return EarlierPage{}, context.Cause(ctx)
	}
	got, err := s.searchEarlier(ctx, limit)
	if got.warning != "" {
		s.c.warnings.add(s.subject, got.warning)
	}
	return got.EarlierPage, err
}

// searchEarlier moves the cursor only when it succeeds, so that a call which fails skips nothing.
func (s *Subscription) searchEarlier(ctx context.Context, limit int) (earlierAnswer, error) {
	s.c.mu.Lock()
	defer s.c.mu.Unlock()
	if s.back.isDone {
		return earlierAnswer{EarlierPage: EarlierPage{Limited: s.back.limited}}, s.end
	}
	before := s.back.before
	for {
		got, err := s.loadEarlier(ctx, before, limit)
		if err != nil {
			return earlierAnswer{}, err
		}
		if len(got.Records) > 0 || !got.HasMore || slices.Equal(got.before, before) {
			s.back.before, s.back.isDone, s.back.limited = got.before, !got.HasMore, got.Limited
			return got, nil
		}
		before = got.before
	}
}

// loadEarlier gets one answer, over any number of connections. mu is held, but not during a request or a wait.
func (s *Subscription) loadEarlier(ctx context.Context, before Vector, limit int) (earlierAnswer, error) {
	vector, _ := json.Marshal(before) // It has only numbers.
	query := url.Values{"subject": {s.subject}, "before": {string(vector)}, "limit": {strconv.Itoa(limit)}}
	for {
		err := cmp.Or(context.Cause(ctx), s.end)
		if err != nil {
			return earlierAnswer{}, err
		}
		n := s.c.conn
		if n == nil || n.ctx.Err() != nil {
			_ = s.await(ctx, nil) // The next round returns the error of ctx.
			continue
		}
		token := n.login.token
		s.c.mu.Unlock()
		got, err := n.fetchEarlier(ctx, query, token)
		s.c.mu.Lock()
		refused, isRefused := errors.AsType[*Error](err)
		switch {
		case ctx.Err() != nil || s.end != nil:
		case n.ctx.Err() != nil: // The next connection may be another user's, who must not get this page.
		case err == nil:
			return got, nil
		case !isRefused:
			return got, fmt.Errorf("%w: %w", &Error{Code: CodeUnavailable, Message: "no node has given the page"}, err)
		case refused.Retry == 0:
			return got, err
		default:
			_ = s.await(ctx, time.After(refused.Retry))
		}
	}
}

func (n *conn) fetchEarlier(ctx context.Context, query url.Values, token string) (earlierAnswer, error) {
	records, header, err := n.getRecords(ctx, "history", query, token)
	if err != nil {
		return earlierAnswer{}, err
	}
	// Such a node has answered with its newest records, which the application must not take for earlier ones.
	if header.Get("Tidewire-Before") == "" {
		return earlierAnswer{}, &Error{Code: CodeUnavailable,
			Message: n.node + " runs an older release, which cannot scroll back, or a proxy drops Tidewire-Before: upgrade it"}
	}
	before, err := ParseVector(header.Get("Tidewire-Before"))
	if err != nil {
		return earlierAnswer{}, fmt.Errorf("header Tidewire-Before: %w", err)
	}
	page := EarlierPage{Records: records, HasMore: header.Get("Tidewire-More") == "true", Limited: header.Get("Tidewire-Last-Limited")}
	return earlierAnswer{EarlierPage: page, before: normal(before), warning: header.Get("Tidewire-Warning")}, nil
}
