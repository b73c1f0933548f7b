package tidewire_test

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"strconv"
	"strings"
	"time"

	tidewire "github.com/tidewire/tidewire/clients/go"
)

// An earlierRequest is a GET /history that waits for its line `answers`.
type earlierRequest struct {
	query  map[string]any
	answer chan earlierAnswer
}

type earlierAnswer struct {
	Records, Before  json.RawMessage
	More             *bool
	Limited, Warning string
	Status           int
	Error            map[string]any
}

func (n *scriptedNode) serveEarlier(w http.ResponseWriter, r *http.Request) {
	asked := earlierRequest{answer: make(chan earlierAnswer, 1), query: map[string]any{
		"subject": r.FormValue("subject"), "before": json.RawMessage(r.FormValue("before")), "limit": json.RawMessage(r.FormValue("limit")),
		"token": strings.TrimPrefix(r.Header.Get("Authorization"), "Bearer "),
	}}
	n.earlier <- asked
	select {
	case a := <-asked.answer:
		headers := map[string]string{"Before": string(a.Before), "Last-Limited": a.Limited, "Warning": a.Warning}
		if a.More != nil {
			headers["More"] = strconv.FormatBool(*a.More)
		}
		for name, value := range headers {
			if value != "" {
				w.Header().Set("Tidewire-"+name, value)
			}
		}
		w.WriteHeader(cmp.Or(a.Status, http.StatusOK))
		if a.Error != nil {
			body := map[string]any{"op": "error"}
			maps.Copy(body, a.Error)
			a.Records, _ = json.Marshal(body) // It came from JSON.
		}
		_, _ = w.Write(a.Records) // The client may have left.
	case <-r.Context().Done():
	}
}

// earlierLine executes the lines `asked` and `answers`.
func (r *scenario) earlierLine(n *scriptedNode, what, text string) error {
	if what == "answers" {
		var a earlierAnswer
		err := json.Unmarshal([]byte(text), &a)
		n.asked.answer <- a
		return err
	}
	select {
	case n.asked = <-n.earlier:
		return r.match(text, n.asked.query, false)
	case <-time.After(20 * time.Second):
		return errors.New("no request came within 20 seconds")
	}
}

// earlier calls Earlier of the subscription of, as soon as Subscribe has returned that.
func (r *scenario) earlier(name, of, text string) error {
	var o struct {
		Limit     int
		TimeoutMS int64 `json:"timeout_ms"` // Only this client's own scenarios have it.
	}
	err := json.Unmarshal([]byte(text), &o)
	if err != nil {
		return err
	}
	events, accepted := make(chan appEvent, 1), r.subs[of]
	r.events[name] = events
	r.wg.Go(func() {
		var s *tidewire.Subscription
		select {
		case s = <-accepted:
			accepted <- s
		case <-r.ctx.Done():
			return
		}
		ctx, cancel := context.WithTimeout(r.ctx, cmp.Or(time.Duration(o.TimeoutMS)*time.Millisecond, time.Hour))
		defer cancel()
		page, err := s.Earlier(ctx, o.Limit)
		events <- earlierEvent(s, page, err)
	})
	return nil
}

// withProgress adds to an event what the subscription says about earlier records at this moment.
func withProgress(fields map[string]any, s *tidewire.Subscription) map[string]any {
	fields["has_earlier"], fields["last_limited"] = nil, nil
	if has, isKnown := s.HasEarlier(); isKnown {
		fields["has_earlier"] = has
	}
	if reason := s.LastLimited(); reason != "" {
		fields["last_limited"] = reason
	}
	return fields
}

func earlierEvent(s *tidewire.Subscription, page tidewire.EarlierPage, err error) appEvent {
	refused, isRefused := errors.AsType[*tidewire.Error](err)
	switch {
	case isRefused:
		return appEvent{"refused", map[string]any{"code": refused.Code}}
	case errors.Is(err, tidewire.ErrClosed):
		return appEvent{"refused", map[string]any{"code": "closed"}}
	case errors.Is(err, context.DeadlineExceeded):
		return appEvent{"refused", map[string]any{"code": "aborted"}}
	case err != nil:
		return appEvent{"failed", fmt.Sprint(err)}
	}
	values, limited := []json.RawMessage{}, any(nil)
	for _, record := range page.Records {
		values = append(values, record.Data)
	}
	if page.Limited != "" {
		limited = page.Limited
	}
	return appEvent{"returned", plain(withProgress(map[string]any{"values": values, "more": page.HasMore, "limited": limited}, s))}
}
