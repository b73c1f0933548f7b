package tidewire

import (
	"context"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"
)

// The first call hangs or waits for a login. The second ends when it is cancelled, which is no answer.
func TestTokenSourceThatHangsIsCalledAgain(t *testing.T) {
	for want, firstTakes := range map[string]time.Duration{"first": 90 * time.Second, "third": time.Hour} {
		synctest.Test(t, func(t *testing.T) {
			c := &Client{cfg: Config{Log: slog.New(slog.DiscardHandler)}}
			c.cfg.TokenSource = func(ctx context.Context) (string, error) {
				switch c.tokenCalls.Load() {
				case 1:
					time.Sleep(firstTakes)
					return "first", nil
				case 2:
					<-ctx.Done()
					return "", ctx.Err()
				}
				time.Sleep(time.Second)
				return "third", nil
			}
			if got, err := c.askForToken(t.Context()); got != want || err != nil {
				t.Errorf("got %q, %v; want %q", got, err, want)
			}
			time.Sleep(firstTakes) // The first call must end too.
		})
	}
}
