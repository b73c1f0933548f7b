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
	hasMore *bool         // A node has last said this about the records up to there. It is nil if none has.
	limited string        // That node has given this reason.
	starts  int
	stored  Vector // The Store has this cursor beside the vector.
}

// isTopicStart reports whether a vector is before all records, also of a topic that is created later.
func isTopicStart(v Vector) bool { return slices.Equal(v, Vector{{}}) }

// begin handles the subscription's first subbed, and each later one that is no resume.
func (b *scrollback) begin(at Vector, a *answer, resumed bool) {
	b.before, b.hasMore, b.limited = slices.Clone(at), a.LastMore, a.LastLimited
	b.starts++
	if resumed && b.stored != nil {
		b.before = b.stored
		if isTopicStart(b.stored) {
			b.hasMore = new(false)
		}
	}
}

func (b *scrollback) isDone() bool { return b.hasMore != nil && !*b.hasMore }

// cursor returns what to store. An end with a reason keeps its positions, so that a node can give the reason again.
// A cursor that the cluster no longer knows is stored as empty, so that the next process begins at its vector.
func (b *scrollback) cursor() Vector {
	if slices.Contains([]string{"seek", "failover", "unknown_epoch"}, b.limited) {
		return Vector{}
	}
	if b.isDone() && (b.limited == "" || len(b.before) == 0) {
		return Vector{{}}
	}
	return slices.Clone(b.before)
}

// HasEarlier reports whether the key may have records before those that the subscription and Earlier have got. That is
// not known until a node has said so, in its answer to Last or with a page.
func (s *Subscription) HasEarlier() (has, isKnown bool) {
	s.c.mu.Lock()
	defer s.c.mu.Unlock()
	isKnown = s.back.hasMore != nil
	return isKnown && *s.back.hasMore, isKnown
}

// LastLimited returns why the node's search for Last, or for the latest page of Earlier, had to stop, or "". For Last,
// a reason other than "start" or "limit" also comes as a Gap.
func (s *Subscription) LastLimited() string {
	s.c.mu.Lock()
	defer s.c.mu.Unlock()
	return s.back.limited
}

func (s *Subscription) isPlainKey() bool {
	return !s.opts.State && s.opts.Filter == "" && !strings.HasSuffix(s.subject, "/*")
}

// earlierAnswer is the answer to one GET /history with before.
type earlierAnswer struct {
	EarlierPage
	before  Vector
	warning string
}

// Earlier returns up to limit records, 1 to 1,000 or zero for 100, that precede all that the subscription and earlier
// calls have delivered, with a Store also in earlier processes. With Resume it starts at that vector. The subject must
// be one key, without a Filter, State or Conflate. It waits for a connection, and uses GET /history, which a proxy must
// pass on beside /ws. Errors: *Error, that of ctx, or why the subscription has ended.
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
	case !s.isPlainKey():
		return EarlierPage{}, &Error{Code: CodeBadRequest, Message: "subscribe to one key, without a pattern, Filter or State"}
	case s.opts.Conflate > 0:
		return EarlierPage{}, &Error{Code: CodeBadRequest, Message: "the pages would miss the records that conflation skips: subscribe without Conflate"}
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
	before, start := s.back.before, s.back.starts
	for !s.back.isDone() && !isTopicStart(s.back.before) {
		got, err := s.loadEarlier(ctx, before, limit)
		switch {
		case err != nil:
			return earlierAnswer{}, err
		case start != s.back.starts: // The page's cursor belongs to the old start.
			before, start = s.back.before, s.back.starts
		case len(got.Records) > 0 || !got.HasMore || slices.Equal(got.before, before):
			s.back.before, s.back.hasMore, s.back.limited = got.before, new(got.HasMore), got.Limited
			s.keep.due = true
			return got, nil
		default:
			before = got.before
		}
	}
	s.back.hasMore = new(false)
	return earlierAnswer{EarlierPage: EarlierPage{Limited: s.back.limited}}, s.end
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
	if header.Get("Tidewire-Before") == "" {
		return earlierAnswer{}, &Error{Code: CodeUnavailable, Message: "Tidewire-Before is missing: let proxies pass that header"}
	}
	before, err := ParseVector(header.Get("Tidewire-Before"))
	if err != nil {
		return earlierAnswer{}, fmt.Errorf("header Tidewire-Before: %w", err)
	}
	page := EarlierPage{Records: records, HasMore: header.Get("Tidewire-More") == "true", Limited: header.Get("Tidewire-Last-Limited")}
	return earlierAnswer{EarlierPage: page, before: normal(before), warning: header.Get("Tidewire-Warning")}, nil
}
