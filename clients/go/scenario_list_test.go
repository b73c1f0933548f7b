package tidewire_test

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"sync"
	"time"

	tidewire "github.com/tidewire/tidewire/clients/go"
)

// scriptedList is a subscription with pages, and the map that an application makes of its items.
type scriptedList struct {
	mu  sync.Mutex
	sub *tidewire.Subscription
	has map[string]tidewire.Position
}

func (r *scenario) list(name, subject, text string) error {
	opts := tidewire.SubOptions{State: true, KeepAsking: true}
	if err := json.Unmarshal([]byte(text), &opts); err != nil {
		return err
	}
	client, l := r.client, &scriptedList{has: map[string]tidewire.Position{}}
	r.lists[name], r.events[name] = l, make(chan appEvent, 100)
	r.wg.Go(func() {
		s, err := client.Subscribe(r.ctx, subject, opts)
		if err != nil {
			r.ended(name, err)
			return
		}
		for item := range s.All(r.ctx) {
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
		r.tell(name, "paged", map[string]any{})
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
