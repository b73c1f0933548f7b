package wsedge

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/tidewire/tidewire/wsedge/delivery"
	"github.com/tidewire/tidewire/wsedge/limits"
)

// This file lists sessions for operators while the edge works. It looks at a few sessions at a time
// and keeps only the requested ones, so that neither the time under a lock nor memory grows with
// the number of connections. Server.mu is held for sessionStep sessions at a time, and a session's
// lock for some hundred cursors.

const (
	sessionStep = 256

	// MaxSessionsListed is the limit for SessionQuery.Offset and Limit together.
	MaxSessionsListed = 1000
	// MaxSubscriptionsListed is the limit for SessionQuery.Subscriptions.
	MaxSubscriptionsListed = 200
	// maxSubjectListed is how many bytes of a subject are listed: a key may have 64 KB.
	maxSubjectListed = 256
)

// SessionQuery selects the sessions to list.
type SessionQuery struct {
	ID            string // only this session; empty: all, the largest lag first
	User          string // If it is set, a session's user must contain it, in any case, or it must be the session's id.
	Offset, Limit int    // part of the list; together at most MaxSessionsListed
	// Subscriptions is how many subscriptions to list for each session, the largest lag first; at
	// most MaxSubscriptionsListed.
	Subscriptions int
}

// SessionPage is a part of the list of sessions, ordered by lag. Sessions change while the list is
// made, so two pages may overlap or miss a session.
type SessionPage struct {
	Connections   int64         `json:"connections"`
	Subscriptions int64         `json:"subscriptions"`
	Blocked       int64         `json:"blocked"`
	Behind        int           `json:"behind"` // sessions with a lag
	Found         int           `json:"found"`  // The query selects this many sessions, on all pages.
	Sessions      []SessionInfo `json:"sessions"`
}

// SessionInfo describes one client's connection.
//
// Lag is an estimate in records, summed over the subscriptions: the cached records after the last
// one that was sent. For a key or prefix it includes records of other keys. For a subscription that
// gets records from Kafka, it counts from the position at which the replay started, and only in the
// newest epoch if that position is in an older one. A conflated subscription that waits for its
// interval has no lag.
type SessionInfo struct {
	ID     string `json:"id"` // as in welcome
	Remote string `json:"remote"`
	// User is the one in the token, at most 256 bytes of it.
	User string `json:"user,omitempty"`
	// IsConsole marks the console's live view.
	IsConsole bool `json:"console,omitempty"`
	// Stream: the client uses Server-Sent Events, not a WebSocket.
	Stream        bool  `json:"stream,omitempty"`
	Since         int64 `json:"since"` // unix milliseconds
	Blocked       bool  `json:"blocked"`
	Lag           int64 `json:"lag"`
	Subscriptions int   `json:"subscriptions"`
	// Furthest has the subscriptions with the largest lag.
	Furthest []delivery.SubscriptionLag `json:"furthest"`
}

// Sessions lists sessions. If ctx ends, it stops and returns ctx's error. Any goroutine may call
// it.
func (srv *Server) Sessions(ctx context.Context, q SessionQuery) (SessionPage, error) {
	q.Offset = min(max(q.Offset, 0), MaxSessionsListed)
	q.Limit = min(max(q.Limit, 0), MaxSessionsListed-q.Offset)
	q.Subscriptions = min(max(q.Subscriptions, 0), MaxSubscriptionsListed)
	type ranked struct {
		s   *session
		lag int64
	}
	st := srv.Stats()
	page := SessionPage{Connections: st.Connections, Subscriptions: st.Subscriptions, Blocked: st.Blocked, Sessions: []SessionInfo{}}
	list := furthest[ranked]{limit: q.Offset + q.Limit, compare: func(a, b ranked) int {
		return cmp.Or(cmp.Compare(b.lag, a.lag), cmp.Compare(a.s.ID(), b.s.ID()))
	}}
	user := strings.ToLower(q.User)
	hasUser := func(s *session) bool {
		id := s.identity()
		return id != nil && strings.Contains(strings.ToLower(id.Subject), user) || q.User == s.Name()
	}
	err := srv.eachSession(ctx, func(s *session) {
		lag, _ := s.Lag(nil)
		if lag > 0 {
			page.Behind++
		}
		if (q.ID == "" || q.ID == s.Name()) && (q.User == "" || hasUser(s)) {
			page.Found++
			list.add(ranked{s, lag})
		}
	})
	if err != nil {
		return SessionPage{}, err
	}
	for _, r := range list.items[min(q.Offset, len(list.items)):] {
		page.Sessions = append(page.Sessions, r.s.info(q.Subscriptions))
	}
	return page, nil
}

// eachSession calls f, without a lock held, for every session that exists during the whole call. It
// releases Server.mu inside the range over the map: Go allows entries to be added and deleted
// between two steps of a range.
func (srv *Server) eachSession(ctx context.Context, f func(*session)) error {
	some := make([]*session, 0, sessionStep)
	look := func() {
		for _, s := range some {
			f(s)
		}
		clear(some)
		some = some[:0]
	}
	srv.mu.Lock()
	for s := range srv.sessions {
		if some = append(some, s); len(some) < sessionStep {
			continue
		}
		srv.mu.Unlock()
		look()
		if ctx.Err() != nil {
			return ctx.Err()
		}
		srv.mu.Lock()
	}
	srv.mu.Unlock()
	look()
	return ctx.Err()
}

// info describes a session and some of its subscriptions.
func (s *session) info(subscriptions int) SessionInfo {
	list := furthest[delivery.SubscriptionLag]{limit: subscriptions, items: []delivery.SubscriptionLag{}, compare: func(a, b delivery.SubscriptionLag) int {
		return cmp.Or(cmp.Compare(b.Lag, a.Lag), cmp.Compare(a.Subject, b.Subject))
	}}
	remote := s.Conn.RemoteAddr()
	info := SessionInfo{ID: s.Name(), Remote: remote.String(), Since: s.began, Stream: s.Stream, IsConsole: s.IsConsole}
	if s.addr.IsValid() && s.addr != limits.AddressOf(remote) {
		info.Remote = s.addr.String() // the connection comes from a proxy
	}
	info.Lag, info.Subscriptions = s.Lag(func(sub delivery.SubscriptionLag) {
		sub.Subject, sub.Cut = limits.Truncate(sub.Subject, maxSubjectListed)
		sub.Filter = limits.Shorten(sub.Filter, maxSubjectListed)
		list.add(sub)
	})
	if id := s.identity(); id != nil {
		info.User, _ = limits.Truncate(id.Subject, maxSubjectListed)
	}
	s.Lock()
	info.Blocked = s.Blocked()
	s.Unlock()
	info.Furthest = list.items
	return info
}

// furthest keeps the first items of an order, at most limit of them.
type furthest[T any] struct {
	limit   int
	compare func(a, b T) int
	items   []T
}

func (f *furthest[T]) add(item T) {
	if n := len(f.items); n == f.limit {
		if n == 0 || f.compare(item, f.items[n-1]) >= 0 {
			return
		}
		f.items = f.items[:n-1]
	}
	i, _ := slices.BinarySearchFunc(f.items, item, f.compare)
	f.items = slices.Insert(f.items, i, item)
}
