package tidewire_test

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"sync"
	"time"

	tidewire "github.com/tidewire/tidewire/clients/go"
	"github.com/tidewire/tidewire/internal/testutil/scenariotest"
)

// scriptedList is a subscription with pages, and the map that an application makes of its items.
type scriptedList struct {
	mu  sync.Mutex
	sub *tidewire.Subscription
	has map[string]tidewire.Position

	began   time.Time
	cancel  context.CancelFunc
	fresh   tidewire.Freshness // It is read only when FreshnessChanged says so.
	wasLive bool               // The list has been live since the last line `stale`.
}

func (r *scenario) list(name, subject, text string) error {
	opts := tidewire.SubOptions{State: true, KeepAsking: true}
	if err := json.Unmarshal([]byte(text), &opts); err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(r.ctx)
	client, l := r.client, &scriptedList{began: time.Now(), cancel: cancel, has: map[string]tidewire.Position{}}
	r.lists[name], r.events[name] = l, make(chan appEvent, 100)
	r.wg.Go(func() {
		s, err := client.Subscribe(ctx, subject, opts)
		if errors.Is(err, context.Canceled) {
			return
		}
		if err != nil {
			r.ended(name, err)
			return
		}
		defer s.Close()
		r.wg.Go(func() { l.watchFreshness(s) })
		for item := range s.All(ctx) {
			l.mu.Lock()
			l.sub = s
			if record, ok := item.(*tidewire.Record); ok && record.Null {
				delete(l.has, record.Subject)
			} else if ok {
				l.has[record.Subject] = record.Position
			}
			l.mu.Unlock()
		}
	})
	return nil
}

func (l *scriptedList) watchFreshness(s *tidewire.Subscription) {
	for range s.FreshnessChanged() {
		l.mu.Lock()
		l.fresh = s.Freshness()
		l.wasLive = l.wasLive || l.fresh.IsLive
		l.mu.Unlock()
	}
}

func (l *scriptedList) checkFreshness(what, text string) error {
	var want struct {
		MS, After int64
		Still     bool
	}
	err := json.Unmarshal([]byte(cmp.Or(text, "{}")), &want)
	if err != nil {
		return err
	}
	notBefore := time.Now().Add(time.Duration(want.After) * time.Millisecond)
	time.Sleep(2 * time.Second) // This is virtual time, and longer than a plain heartbeat needs to take effect.
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.fresh.IsLive != (what == "fresh") {
		return fmt.Errorf("the list says %+v", l.fresh)
	}
	if want.After > 0 && l.fresh.AsOf.Before(notBefore) {
		return errors.New("the list was live too soon")
	}
	if l.fresh.IsLive {
		return nil
	}
	if want.Still && l.wasLive {
		return errors.New("the list was live in between")
	}
	l.wasLive = false
	return scenariotest.CheckAsOf(l.fresh.AsOf, l.began, want.MS)
}

func (r *scenario) more(name string) {
	l := r.lists[name]
	l.mu.Lock()
	s := l.sub
	l.mu.Unlock()
	r.wg.Go(func() {
		if err := s.More(r.ctx); err != nil {
			r.ended(name, err)
			return
		}
		values := []json.RawMessage{}
		for _, record := range s.Records() {
			values = append(values, record.Data)
		}
		r.tell(name, "paged", map[string]any{"values": values})
	})
}

func (r *scenario) shows(l *scriptedList, pattern string) error {
	time.Sleep(time.Second) // in virtual time, so all that was sent has been handled
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.sub == nil {
		return fmt.Errorf("the list has not started, and should show %s", pattern)
	}
	values, has := []json.RawMessage{}, map[string]tidewire.Position{}
	for _, record := range l.sub.Records() {
		values = append(values, record.Data)
		has[record.Subject] = record.Position
	}
	if !maps.Equal(has, l.has) {
		return fmt.Errorf("the records are %v, but Next has delivered %v", has, l.has)
	}
	return r.match(pattern, map[string]any{"values": values, "more": l.sub.HasMore()}, false)
}

type pageRequest struct {
	asks   map[string]string
	answer chan pageAnswer // one slot
}

// pageAnswer is the line `n1 page {…}`. The scenarios of all clients have After and Records. This client's own
// may have Asks, a pattern for the request, and any Body instead.
type pageAnswer struct {
	Asks, At, Records, Body json.RawMessage
	Status                  int
	After, Next             string
}

func (n *scriptedNode) servePage(w http.ResponseWriter, r *http.Request) {
	asked := pageRequest{map[string]string{"after": r.FormValue("after"), "token": r.Header.Get("Authorization")}, make(chan pageAnswer, 1)}
	n.pages <- asked
	select {
	case a := <-asked.answer:
		w.Header().Set("Tidewire-Vector", string(a.At))
		w.Header().Set("Tidewire-Next", a.Next)
		w.WriteHeader(cmp.Or(a.Status, http.StatusOK))
		_, _ = w.Write(a.Body) // the client may have left
	case <-r.Context().Done():
	}
}

func (r *scenario) answerPage(asked pageRequest, text string) error {
	var a pageAnswer
	if err := json.Unmarshal([]byte(text), &a); err != nil {
		return err
	}
	if a.After != "" {
		a.Asks, a.Body = fmt.Appendf(nil, `{"after":%q}`, a.After), a.Records
	}
	asked.answer <- a
	return r.match(string(a.Asks), asked.asks, false)
}
