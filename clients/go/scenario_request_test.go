package tidewire_test

import (
	"context"
	"errors"
	"testing/synctest"
	"time"

	tidewire "github.com/tidewire/tidewire/clients/go"
)

func (r *scenario) request(name, subject string, m tidewire.Message) {
	client := r.client
	r.events[name] = make(chan appEvent, 100)
	r.wg.Go(func() {
		reply, err := client.Request(context.Background(), subject, m) // ends with the client
		if err != nil {
			r.refused(name, err)
			return
		}
		r.tell(name, "replied", asMsg(reply))
	})
}

func (r *scenario) requests(pattern string) error {
	return r.until(pattern, func() any {
		queued, sent := r.client.Requests()
		return map[string]any{"queued": queued, "sent": sent}
	})
}

func (r *scenario) held(h *tidewire.Hold, pattern string) error {
	return r.until(pattern, func() any {
		status := map[string]any{"subject": nil, "error": nil}
		subject, err := h.Status()
		if subject != "" {
			status["subject"] = subject
		}
		if refused, ok := errors.AsType[*tidewire.Error](err); ok {
			status["error"] = refused.Code
		} else if err != nil {
			status["error"] = err.Error()
		}
		return status
	})
}

// until waits for a value to match a pattern.
func (r *scenario) until(pattern string, value func() any) (err error) {
	for range 2000 {
		synctest.Wait()
		if err = r.match(pattern, value(), false); err == nil {
			return nil
		}
		time.Sleep(10 * time.Millisecond) // in virtual time
	}
	return err
}
