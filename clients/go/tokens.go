package tidewire

import (
	"context"
	"time"
)

// tokenTimeout is how long a call of the token source may keep the client from making another.
const tokenTimeout = time.Minute

// askForToken calls the token source, and returns its answer or the end of ctx.
//
// A call that hangs must not keep the client offline, so another one begins each minute. The first
// call goes on meanwhile, because it may be waiting for a person to log in, and each later one is
// cancelled when the next begins. The first token counts. An error counts only if it is that of the
// latest call. Nobody waits for the other calls, which may ignore their context.
func (c *Client) askForToken(ctx context.Context) (string, error) {
	type result struct {
		call  int64
		token string
		err   error
	}
	results, ended := make(chan result), make(chan struct{})
	defer close(ended)
	begin := func(ctx context.Context) int64 {
		call := c.tokenCalls.Add(1)
		go func() {
			token, err := c.cfg.TokenSource(ctx)
			select {
			case results <- result{call, token, err}:
			case <-ended:
			}
		}()
		return call
	}
	latest, cancelLatest := begin(ctx), func() {}
	defer func() { cancelLatest() }()
	timeout := time.NewTicker(tokenTimeout)
	defer timeout.Stop()
	for {
		select {
		case r := <-results:
			if r.err == nil || r.call == latest {
				return r.token, r.err
			}
		case <-timeout.C:
			c.cfg.Log.Warn("the token source has not answered for a minute: calling it again")
			cancelLatest()
			again, cancel := context.WithCancel(ctx)
			latest, cancelLatest = begin(again), cancel
		case <-ctx.Done():
			return "", context.Cause(ctx)
		}
	}
}
