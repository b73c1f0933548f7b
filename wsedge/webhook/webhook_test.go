package webhook

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/tidewire/tidewire/internal/testutil/leaktest"
	"github.com/tidewire/tidewire/wsedge/auth"
)

func TestMain(m *testing.M) { leaktest.Main(m) }

type service struct {
	*httptest.Server
	asked atomic.Int32
	log   bytes.Buffer
	c     *Client
}

func newService(t *testing.T, cfg Config, h http.HandlerFunc) *service {
	t.Helper()
	s := &service{}
	s.Server = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		s.asked.Add(1)
		h(w, r)
	}))
	u, err := url.Parse(s.URL + "/decide?key=planted")
	if err != nil {
		t.Fatal(err)
	}
	cfg.URL, cfg.Log = u, zerolog.New(&s.log)
	if cfg.Timeout == 0 {
		cfg.Timeout = 20 * time.Second // machines are busy at times
	}
	s.c = New(cfg)
	t.Cleanup(func() { s.c.Close(); s.Close() })
	return s
}

func say(text string) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, text) }
}

var question = auth.Question{User: "alice", Session: "s1", Action: auth.ActionSub, Subject: "/orders/*", Claims: json.RawMessage(`{"sub":"alice"}`)}

func TestQuestionAndAnswer(t *testing.T) {
	got := make(chan string, 1)
	s := newService(t, Config{Token: func() string { return "t0ken" }}, func(w http.ResponseWriter, r *http.Request) {
		b, _ := io.ReadAll(r.Body)
		got <- r.Method + " " + r.Header.Get("Authorization") + " " + r.Header.Get("Content-Type") + " " + string(b)
		_, _ = io.WriteString(w, `{"allow":true,"ttl_s":90,"later":"more"}`)
	})
	d, err := s.c.Decide(context.Background(), question)
	if err != nil || !d.Allow || d.For != 90*time.Second {
		t.Errorf("%+v, %v", d, err)
	}
	want := `POST Bearer t0ken application/json {"user":"alice","session":"s1","action":"sub","subject":"/orders/*","claims":{"sub":"alice"}}`
	if q := <-got; q != want {
		t.Errorf("asked %s\nwant  %s", q, want)
	}
}

// An answer is kept for as long as it says, and used only for exactly the same question.
func TestAnswersAreKept(t *testing.T) {
	ttl := atomic.Int32{}
	ttl.Store(60)
	s := newService(t, Config{Cache: 3}, func(w http.ResponseWriter, r *http.Request) {
		b, _ := io.ReadAll(r.Body)
		fmt.Fprintf(w, `{"allow":%v,"ttl_s":%d}`, !bytes.Contains(b, []byte(`"/no`)), ttl.Load())
	})
	ask := func(allow bool, asked int32, change func(*auth.Question)) {
		t.Helper()
		q := question
		if change != nil {
			change(&q)
		}
		before := s.asked.Load()
		d, err := s.c.Decide(context.Background(), q)
		if err != nil || d.Allow != allow || d.For <= 0 || d.For > time.Minute || s.asked.Load()-before != asked {
			t.Errorf("%+v: %+v, %v, asked %d times", q, d, err, s.asked.Load()-before)
		}
	}
	ask(true, 1, nil)
	ask(true, 0, nil)
	ask(true, 1, func(q *auth.Question) { q.User = "bob" })
	ask(true, 1, func(q *auth.Question) { q.Session = "s2" })
	ask(true, 0, nil)
	ask(true, 1, func(q *auth.Question) { q.Action = auth.ActionPub })
	ask(true, 1, nil) // the oldest answer has made room
	ask(false, 1, func(q *auth.Question) { q.Subject = "/no" })
	ask(false, 0, func(q *auth.Question) { q.Subject = "/no" })
	ask(true, 1, func(q *auth.Question) { q.Claims = json.RawMessage(`{"sub":"alice","iat":1}`) })
	ask(true, 0, nil)
	ask(true, 1, func(q *auth.Question) { q.Fresh = true })
	if len(s.c.answers) != 3 || len(s.c.order) != 3 {
		t.Errorf("%d answers are kept", len(s.c.answers))
	}
	for range 2 {
		ask(false, 1, func(q *auth.Question) { q.Subject, q.Tentative = "/not-yet", true })
	}
	ask(true, 1, func(q *auth.Question) { q.Subject, q.Tentative = "/yes", true })
	ask(true, 0, func(q *auth.Question) { q.Subject = "/yes" })
	// After an answer has expired, the service is asked again.
	ttl.Store(1)
	ask(true, 1, func(q *auth.Question) { q.Subject = "/short" })
	s.c.age(time.Hour)
	ask(true, 1, func(q *auth.Question) { q.Subject = "/short" })
}

// age makes all answers older.
func (c *Client) age(by time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for k, a := range c.answers {
		a.until = a.until.Add(-by)
		c.answers[k] = a
	}
}

// A new subscription does not get a kept answer that is about to expire: it would end before the
// service can be asked again.
func TestNearlyExpiredAnswerIsNotReused(t *testing.T) {
	for _, c := range []struct {
		action string
		allow  bool
		age    time.Duration
		asked  int32
	}{
		{auth.ActionSub, true, 30 * time.Second, 1},
		{auth.ActionSub, true, 49 * time.Second, 2},
		{auth.ActionSub, false, 49 * time.Second, 1},
		{auth.ActionPub, true, 49 * time.Second, 1},
	} {
		s := newService(t, Config{}, say(fmt.Sprintf(`{"allow":%v,"ttl_s":60}`, c.allow)))
		q := question
		q.Action = c.action
		for range 2 {
			if d, err := s.c.Decide(context.Background(), q); err != nil || d.Allow != c.allow {
				t.Errorf("%+v: %+v, %v", c, d, err)
			}
			s.c.age(c.age)
		}
		if n := s.asked.Load(); n != c.asked {
			t.Errorf("%+v: asked %d times", c, n)
		}
	}
}

func TestTTL(t *testing.T) {
	for text, want := range map[string]time.Duration{
		`{"allow":true}`: time.Minute, `{"allow":true,"ttl_s":null}`: time.Minute, `{"allow":true,"ttl_s":0}`: time.Second,
		`{"allow":true,"ttl_s":-5}`: time.Second, `{"allow":true,"ttl_s":1.5}`: 1500 * time.Millisecond, `{"allow":true,"ttl_s":1e300}`: 24 * time.Hour,
	} {
		s := newService(t, Config{}, say(text))
		if d, err := s.c.Decide(context.Background(), question); err != nil || !d.Allow || d.For != want {
			t.Errorf("%s: %+v, %v", text, d, err)
		}
	}
}

// A wrong answer allows nothing and is not kept, and neither the error nor the log contains the
// service's address.
func TestNoAnswer(t *testing.T) {
	evil := httptest.NewServer(say(`{"allow":true}`))
	defer evil.Close()
	for name, h := range map[string]http.HandlerFunc{
		"status": func(w http.ResponseWriter, _ *http.Request) {
			w.WriteHeader(500)
			_, _ = io.WriteString(w, `{"allow":true}`)
		},
		"created": func(w http.ResponseWriter, _ *http.Request) {
			w.WriteHeader(201)
			_, _ = io.WriteString(w, `{"allow":true}`)
		},
		"redirect": func(w http.ResponseWriter, r *http.Request) {
			http.Redirect(w, r, evil.URL, http.StatusTemporaryRedirect)
		},
		"empty":     say(""),
		"no JSON":   say("yes"),
		"no allow":  say(`{"ttl_s":60}`),
		"null":      say(`{"allow":null}`),
		"a string":  say(`{"allow":"true"}`),
		"a list":    say(`[{"allow":true}]`),
		"cut short": say(`{"allow":true`),
		"two":       say(`{"allow":true}{"allow":true}`),
		"too long":  say(`{"allow":true}` + strings.Repeat(" ", maxAnswer)),
		"hangs": func(_ http.ResponseWriter, r *http.Request) {
			_, _ = io.Copy(io.Discard, r.Body) // only then does the server notice that the client has gone
			<-r.Context().Done()
		},
		"breaks": func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) },
	} {
		t.Run(name, func(t *testing.T) {
			cfg, hangs := Config{}, name == "hangs"
			if hangs {
				cfg.Timeout = 300 * time.Millisecond
			}
			s := newService(t, cfg, h)
			// On a busy machine the time may be over before the question is sent.
			for n := 0; n < 2 || hangs && s.asked.Load() < 2 && n < 20; n++ {
				d, err := s.c.Decide(context.Background(), question)
				if err == nil || d.Allow || strings.Contains(err.Error(), "planted") {
					t.Errorf("%+v, %v", d, err)
				}
			}
			if s.asked.Load() < 2 && name != "breaks" {
				t.Error("a failure was kept")
			}
			if log := s.log.String(); strings.Count(log, "is unavailable") != 1 || strings.Contains(log, "planted") {
				t.Errorf("logged: %s", log)
			}
		})
	}
}

// A question that waits too long for others to be answered is logged as one that the service does
// not answer, unless its client has gone. If the service answers some questions and others not, the
// log does not say so each time.
func TestWaitingInVainIsReported(t *testing.T) {
	s := newService(t, Config{Timeout: 10 * time.Millisecond}, say(`{"allow":true}`))
	var end func()
	for range maxAsking {
		end, _ = s.c.turns.Acquire(t.Context(), "", nil)
	}
	gone, cancel := context.WithCancel(context.Background())
	cancel()
	for _, ask := range []struct {
		ctx    context.Context
		logged int
	}{{gone, 0}, {context.Background(), 1}, {context.Background(), 1}} {
		if d, err := s.c.Decide(ask.ctx, question); err == nil || d.Allow {
			t.Errorf("%+v, %v", d, err)
		}
		if log := s.log.String(); strings.Count(log, "cannot keep up") != ask.logged {
			t.Errorf("logged %s, want %d lines", log, ask.logged)
		}
	}
	end()
	s.c.cfg.Timeout = 20 * time.Second
	for _, again := range []int{0, 1} {
		q := question
		q.Fresh = true
		if d, err := s.c.Decide(context.Background(), q); err != nil || !d.Allow {
			t.Errorf("%+v, %v", d, err)
		}
		if log := s.log.String(); strings.Count(log, "answers again") != again {
			t.Errorf("logged %s, want %d times that all is well", log, again)
		}
		s.c.failed = s.c.failed.Add(-recoveredAfter)
	}
}

// However many clients ask at the same time, the service gets at most maxAsking questions at a
// time.
func TestQuestionsAreBounded(t *testing.T) {
	var now, most atomic.Int32
	s := newService(t, Config{Timeout: 20 * time.Second}, func(w http.ResponseWriter, _ *http.Request) {
		n := now.Add(1)
		defer now.Add(-1)
		for m := most.Load(); n > m && !most.CompareAndSwap(m, n); m = most.Load() {
		}
		_, _ = io.WriteString(w, `{"allow":true}`)
	})
	var wg sync.WaitGroup
	for i := range 4 * maxAsking {
		wg.Go(func() {
			q := question
			q.User = fmt.Sprint("user", i)
			if _, err := s.c.Decide(context.Background(), q); err != nil {
				t.Error(err)
			}
		})
	}
	wg.Wait()
	if most.Load() > maxAsking || s.asked.Load() != 4*maxAsking {
		t.Errorf("at most %d at the same time, %d in all", most.Load(), s.asked.Load())
	}
}

// One user's questions, to which the service is slow to answer, do not keep another's waiting.
func TestOneUserLeavesQuestionsForOthers(t *testing.T) {
	arrived, answer := make(chan struct{}, 2*maxAsking), make(chan struct{})
	s := newService(t, Config{Timeout: time.Minute}, func(w http.ResponseWriter, r *http.Request) {
		if body, _ := io.ReadAll(r.Body); bytes.Contains(body, []byte("/slow/")) {
			arrived <- struct{}{}
			<-answer
		}
		_, _ = io.WriteString(w, `{"allow":true}`)
	})
	var wg sync.WaitGroup
	defer wg.Wait()
	defer close(answer)
	for i := range 2 * maxAsking {
		wg.Go(func() {
			_, _ = s.c.Decide(t.Context(), auth.Question{User: "bob", Subject: fmt.Sprint("/slow/", i)})
		})
	}
	for range maxAsking / 2 {
		<-arrived
	}
	if d, err := s.c.Decide(t.Context(), question); err != nil || !d.Allow || len(arrived) > 0 {
		t.Errorf("%+v, %v; the service has %d questions of the other user", d, err, maxAsking/2+len(arrived))
	}
}
