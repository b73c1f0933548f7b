package webhook

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tidewire/tidewire/wsedge/auth"
)

var uncached = auth.Question{Action: auth.ActionSub, Subject: "/orders/*", Fresh: true}

// closeAfter sends some bytes in place of an answer, and closes the connection.
func closeAfter(w http.ResponseWriter, text string) {
	conn, _, _ := http.NewResponseController(w).Hijack()
	_, _ = io.WriteString(conn, text)
	_ = conn.Close()
}

// The service closes each connection at its second question, so a retry on another idle one would fail too.
func TestQuestionIsRetriedOnANewConnection(t *testing.T) {
	const idle = 4
	var used sync.Map
	var arrived atomic.Int32
	allOpen := make(chan struct{})
	s := newService(t, Config{}, func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body)
		if _, isReused := used.LoadOrStore(r.RemoteAddr, true); isReused {
			closeAfter(w, "")
			return
		}
		if arrived.Add(1) == idle {
			close(allOpen)
		}
		<-allOpen
		_, _ = io.WriteString(w, `{"allow":true}`)
	})
	var wg sync.WaitGroup
	for range idle {
		wg.Go(func() { _, _ = s.c.Decide(t.Context(), uncached) })
	}
	wg.Wait()
	d, err := s.c.Decide(t.Context(), uncached)
	if err != nil || !d.Allow || s.asked.Load() != idle+2 || s.log.Len() > 0 {
		t.Errorf("%+v, %v after %d requests, with the log %q", d, err, s.asked.Load(), &s.log)
	}
}

func TestOnlyAnUnansweredQuestionOnAReusedConnectionIsRetried(t *testing.T) {
	for name, c := range map[string]struct {
		answered, requests int32
		sent               string
	}{
		"a reused connection, and then a new one": {1, 3, ""},
		"a new connection":                        {0, 1, ""},
		"a part of an answer":                     {1, 2, "HTTP/1.1 200 OK\r\n"},
		"an error":                                {1, 2, "HTTP/1.1 500 Oops\r\nContent-Length: 0\r\n\r\n"},
	} {
		var requests atomic.Int32
		s := newService(t, Config{}, func(w http.ResponseWriter, r *http.Request) {
			_, _ = io.Copy(io.Discard, r.Body)
			if requests.Add(1) > c.answered {
				closeAfter(w, c.sent)
				return
			}
			_, _ = io.WriteString(w, `{"allow":true}`)
		})
		for range c.answered {
			_, _ = s.c.Decide(t.Context(), uncached)
		}
		if d, err := s.c.Decide(t.Context(), uncached); err == nil || d.Allow || requests.Load() != c.requests {
			t.Errorf("%s: %+v, %v after %d requests", name, d, err, requests.Load())
		}
	}
}

// The server stops its early questions only for an error that says it is a timeout.
func TestTimeoutSaysSo(t *testing.T) {
	s := newService(t, Config{Timeout: 50 * time.Millisecond}, func(_ http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body)
		<-r.Context().Done()
	})
	_, err := s.c.Decide(context.Background(), uncached)
	if cause, ok := errors.AsType[net.Error](err); !ok || !cause.Timeout() {
		t.Errorf("the error is %v", err)
	}
}
