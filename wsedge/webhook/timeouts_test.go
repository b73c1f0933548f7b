package webhook

import (
	"context"
	"errors"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tidewire/tidewire/cache"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/wsedge"
	"github.com/tidewire/tidewire/wsedge/auth"
	"github.com/tidewire/tidewire/wsedge/internal/edgetest"
)

// answersAfter allows each question after the duration that its subject names.
type answersAfter map[string]time.Duration

func (a answersAfter) RoundTrip(r *http.Request) (*http.Response, error) {
	body, _ := io.ReadAll(r.Body)
	_, subject, _ := strings.Cut(string(body), `"subject":"`)
	return allowAfter(r, a[strings.TrimSuffix(subject, `"}`)])
}

func allowAfter(r *http.Request, wait time.Duration) (*http.Response, error) {
	select {
	case <-time.After(wait):
		body := strings.NewReader(`{"allow":true,"ttl_s":3600}`)
		return &http.Response{StatusCode: http.StatusOK, Body: io.NopCloser(body)}, nil
	case <-r.Context().Done():
		return nil, r.Context().Err()
	}
}

func clientOf(service http.RoundTripper) *Client {
	c := New(Config{URL: &url.URL{Scheme: "http", Host: "127.0.0.1"}})
	c.http.Transport = service
	return c
}

// One question hangs. Another is sent before or after it, and has its answer 1.5 s later.
func TestOnlyTheWaitBehindEarlyQuestionsDoesNotCount(t *testing.T) {
	const ms = time.Millisecond
	for name, c := range map[string]struct {
		isEarly        bool
		sent, timesOut time.Duration
	}{
		"behind an early question":        {true, -500 * ms, 3000 * ms},
		"together with an early question": {true, 100 * ms, 3600 * ms},
		"before an early question":        {true, 300 * ms, 2000 * ms},
		"behind another question":         {false, -500 * ms, 2000 * ms},
	} {
		synctest.Test(t, func(t *testing.T) {
			client := clientOf(answersAfter{"/other": 1500 * ms, "/hangs": time.Hour})
			var other sync.WaitGroup
			defer other.Wait()
			other.Go(func() {
				time.Sleep(time.Second + c.sent)
				_, _ = client.Decide(t.Context(), auth.Question{Subject: "/other", Early: c.isEarly})
			})
			time.Sleep(time.Second)
			began := time.Now()
			_, err := client.Decide(t.Context(), auth.Question{Subject: "/hangs"})
			if took := time.Since(began); !errors.Is(err, context.DeadlineExceeded) || took != c.timesOut {
				t.Errorf("%s: %v after %v", name, err, took)
			}
		})
	}
}

func TestAnAnswerIsTimelyIfOneMoreQuestionWouldBeInTime(t *testing.T) {
	const ms = time.Millisecond
	for _, c := range []struct {
		open  int
		takes time.Duration
		want  bool
	}{{1, 900 * ms, true}, {1, 1100 * ms, false}, {3, 1400 * ms, true}, {3, 1600 * ms, false}, {20, 1900 * ms, true}} {
		synctest.Test(t, func(t *testing.T) {
			client := clientOf(answersAfter{"/last": c.takes, "/other": c.takes})
			var others sync.WaitGroup
			defer others.Wait()
			for range c.open - 1 {
				others.Go(func() { _, _ = client.Decide(t.Context(), auth.Question{Subject: "/other"}) })
			}
			synctest.Wait()
			if d, err := client.Decide(t.Context(), auth.Question{Subject: "/last"}); err != nil || d.Timely != c.want {
				t.Errorf("%+v: got %+v, %v", c, d, err)
			}
			if d, _ := client.Decide(t.Context(), auth.Question{Subject: "/last"}); d.Timely {
				t.Errorf("%+v: a cached answer is timely", c)
			}
		})
	}
}

// oneWorker works on each question in turn, also on one whose caller has given up.
type oneWorker struct {
	takes     time.Duration
	mu        sync.Mutex
	busyUntil time.Time
	waits     []time.Duration
}

func (w *oneWorker) RoundTrip(r *http.Request) (*http.Response, error) {
	w.mu.Lock()
	wait := max(0, time.Until(w.busyUntil)) + w.takes
	w.busyUntil, w.waits = time.Now().Add(wait), append(w.waits, wait)
	w.mu.Unlock()
	return allowAfter(r, wait)
}

// The service is fast enough for one question of each connection at a time, but not for their early questions.
func TestWebhookWithOneWorkerFailsNoSubscription(t *testing.T) {
	for _, takes := range []time.Duration{100 * time.Millisecond, 500 * time.Millisecond} {
		simnet.Bubble(t, func(t *testing.T) {
			service := &oneWorker{takes: takes}
			e, a := edgetest.NewWithAuth(t, cache.Config{}, func(c *wsedge.Config) { c.Decider = clientOf(service) })
			var clients []*edgetest.Client
			for _, user := range []string{"anna", "ben", "eva"} {
				a.Give(t, user, user, 0, "/one/*")
				clients = append(clients, e.DialAs(user))
			}
			for _, c := range clients {
				for row := range 30 {
					c.Send(`{"op":"sub","subject":"/one/row%d"}`, row)
				}
			}
			time.Sleep(90 * takes)
			for _, c := range clients {
				for live := 0; live < 30; {
					switch m := c.Next(); m.Op {
					case "live":
						live++
					case "error":
						t.Fatalf("with %v for a question: %s", takes, m.Raw)
					}
				}
			}
			service.mu.Lock()
			defer service.mu.Unlock()
			if longest := slices.Max(service.waits[70:]); len(service.waits) != 90 || longest > 3*takes {
				t.Errorf("with %v for each of %d questions, one of the last waits for %v", takes, len(service.waits), longest)
			}
		})
	}
}
