package login

import (
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tidewire/tidewire/internal/secret"
)

// Package wire tests the pauses at brokers, and TestCompanyKafka in package node those at a KDC.

// The attempts are as the manual says.
func TestSchedules(t *testing.T) {
	for s, want := range map[schedule]string{
		keyPauses:          "[1m0s 4m0s 16m0s 1h4m0s 2h4m0s 3h4m0s 4h4m0s 5h4m0s]",
		passwordPauses:     "[10s 20s 40s 1m20s 2m40s 5m20s 10m20s 15m20s]",
		clientSecretPauses: "[5s 10s 20s 40s 1m20s 2m20s 3m20s 4m20s]",
		briefPauses:        "[2s 6s 18s 54s 1m54s 2m54s 3m54s 4m54s]",
	} {
		var r refusals
		var attempts []time.Duration
		start := time.Unix(1, 0)
		for now := start; len(attempts) < 8; attempts = append(attempts, now.Sub(start)) {
			r.refuse("a", s, now)
			now = r.next("a")
		}
		if fmt.Sprint(attempts) != want {
			t.Errorf("attempts after %v, want %s", attempts, want)
		}
	}
}

func TestLongRefusalDoesNotLengthenThePauseOfOthers(t *testing.T) {
	var r refusals
	now := time.Unix(1, 0)
	for range 20 {
		r.refuse("a", passwordPauses, now)
		now = r.next("a")
	}
	r.refuse("b", passwordPauses, now)
	got := r.next("healthy").Sub(now)
	if got <= 0 || got > 2*passwordPauses.first {
		t.Errorf("a healthy broker waits %v", got)
	}
}

// When a file changes, connections may come with its old and its new content in turn.
func TestAlternatingCredentialsStayPaused(t *testing.T) {
	var b backoff
	for i, password := range []string{"old", "new", "old", "new"} {
		c := b.of(fingerprintOf(password))
		err := c.begin(t.Context(), "a")
		if err == nil {
			c.end("a", errors.New("refused"), &keyPauses)
		}
		if errors.Is(err, ErrPaused) != (i >= 2) {
			t.Errorf("attempt %d: error %v", i, err)
		}
	}
}

// statusEndpoint is a token endpoint that answers with one status.
type statusEndpoint struct{ status, attempts int }

func (e *statusEndpoint) RoundTrip(req *http.Request) (*http.Response, error) {
	if req.Header.Get("Authorization") != "" { // The library repeats a failed request with the secret in its body.
		e.attempts++
	}
	res := httptest.NewRecorder()
	res.WriteHeader(e.status)
	return res.Result(), nil
}

func TestRefusedClientSecretIsPaused(t *testing.T) {
	for status, want := range map[int]int{http.StatusUnauthorized: 6, http.StatusForbidden: 5, http.StatusServiceUnavailable: 13} {
		synctest.Test(t, func(t *testing.T) {
			e := &statusEndpoint{status: status}
			c := &credentialsClient{OAuth: OAuth{TokenURL: "http://localhost", ClientID: "id", ClientSecret: secret.Of("old")}, http: &http.Client{Transport: e}}
			cache := newTokenCache(c.fetch)
			defer cache.close()
			var err error
			for range 100 {
				time.Sleep(time.Second)
				_, err = cache.get(t.Context())
			}
			refused := errors.As(err, new(ClientRefusedError))
			if e.attempts != want || refused != (status < 500) {
				t.Errorf("status %d: %d attempts, want %d; error %v", status, e.attempts, want, err)
			}
			c.ClientSecret = secret.Of("new")
			_, _ = cache.get(t.Context())
			if refused && e.attempts != want+1 {
				t.Errorf("status %d: the new secret was not tried at once", status)
			}
		})
	}
}
