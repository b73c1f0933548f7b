package login

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/segmentio/kafka-go"
	"github.com/segmentio/kafka-go/sasl"
)

const (
	// acceptedFor is how long after a success attempts may run in parallel. Otherwise they run one at a
	// time, or the connections that a node opens together could lock an account by themselves.
	acceptedFor = time.Second
	// attemptStagger is how long a login waits for one that is under way at another server. It does not wait for the
	// result, because that server may hang.
	attemptStagger = 500 * time.Millisecond
)

// ErrPaused means that a credential was not sent, because it was refused a short while ago.
var ErrPaused = errors.New("the next attempt waits for a new credential")

// A fingerprint tells credentials apart. It must stay in memory, because it can confirm a guessed password.
type fingerprint [sha256.Size]byte

func fingerprintOf[T string | []byte](parts ...T) fingerprint {
	return sha256.Sum256(fmt.Appendf(nil, "%q", parts))
}

// A backoff keeps the connections of a node from repeating a refused credential, because directories lock
// an account after a few wrong ones. A new credential starts without a pause. The zero value is ready for
// use, by any goroutine.
type backoff struct {
	file *refusalFile

	mu      sync.Mutex
	current *credential
	// previous is kept because, while one connection reads a changed file, the others get its old content.
	previous *credential
}

// A credential has the attempts with one password, token or keytab. backoff.mu guards it.
type credential struct {
	backoff *backoff
	id      fingerprint

	refusals    refusals
	reason      error          // the error of the last refusal
	running     map[string]int // the number of attempts under way, by server
	lastBegunAt time.Time      // when the last attempt began
	ended       chan struct{}  // closed and replaced when an attempt ends
}

func (b *backoff) of(id fingerprint) *credential {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.previous != nil && b.previous.id == id {
		b.previous, b.current = b.current, b.previous
	}
	if b.current == nil || b.current.id != id {
		c := &credential{backoff: b, id: id, running: map[string]int{}, ended: make(chan struct{})}
		if b.current == nil {
			b.file.restore(c)
		}
		b.previous, b.current = b.current, c
	}
	return b.current
}

// begin waits until the credential may be sent to server. During a pause it fails at once, with ErrPaused
// and the last refusal. If it succeeds, the caller must call end.
func (c *credential) begin(ctx context.Context, server string) error {
	for {
		ended, err := c.tryBegin(server)
		if ended == nil {
			return err
		}
		select {
		case <-ended:
		case <-time.After(attemptStagger):
		case <-ctx.Done():
			return fmt.Errorf("an earlier login has no answer yet: %w", ctx.Err())
		}
	}
}

// tryBegin returns a channel if the caller must wait for another attempt.
func (c *credential) tryBegin(server string) (<-chan struct{}, error) {
	c.backoff.mu.Lock()
	defer c.backoff.mu.Unlock()
	now, next := time.Now(), c.refusals.next(server)
	if now.Before(next) {
		return nil, fmt.Errorf("%w (%w, or until %s)", c.reason, ErrPaused, next.UTC().Format(time.RFC3339))
	}
	works := !c.refusals.isRefused() && now.Sub(c.refusals.acceptedAt) < acceptedFor
	if !works && (c.running[server] > 0 || len(c.running) > 0 && now.Sub(c.lastBegunAt) < attemptStagger) {
		return c.ended, nil
	}
	c.running[server]++
	c.lastBegunAt = now
	return nil, nil
}

// end records the result of an attempt. pauses is nil unless err is a refusal.
func (c *credential) end(server string, err error, pauses *schedule) {
	b := c.backoff
	b.mu.Lock()
	defer b.mu.Unlock()
	c.running[server]--
	if c.running[server] == 0 {
		delete(c.running, server)
	}
	close(c.ended)
	c.ended = make(chan struct{})
	switch {
	case err == nil:
		c.refusals.accept(server, time.Now())
	case pauses != nil:
		c.reason = err
		c.refusals.refuse(server, *pauses, time.Now())
	default:
		return
	}
	if c == b.current {
		b.file.store(c)
	}
}

// An Attempt is one login at a broker. Each session of this package's mechanisms has one. The methods of
// the zero value do nothing.
type Attempt struct {
	credential *credential
	mayLock    bool // The broker may pass the credential on to a directory.
}

func (a Attempt) attempt() Attempt { return a }

// A sessionWithAttempt is a SASL session that embeds an Attempt.
type sessionWithAttempt interface{ attempt() Attempt }

var (
	_ sessionWithAttempt = passwordSession{}
	_ sessionWithAttempt = (*oauthSession)(nil)
	_ sessionWithAttempt = (*gssapiSession)(nil)
)

// AttemptOf returns the attempt of a session, which is zero for other packages' mechanisms.
func AttemptOf(session sasl.StateMachine) Attempt {
	s, ok := session.(sessionWithAttempt)
	if !ok {
		return Attempt{}
	}
	return s.attempt()
}

// Begin waits until the credential may be sent to a broker, or fails with ErrPaused. If it succeeds, the
// caller must call End.
func (a Attempt) Begin(ctx context.Context, broker string) error {
	if a.credential == nil {
		return nil
	}
	return a.credential.begin(ctx, broker)
}

// End records the result. refused means that err is the broker's response to the credential.
func (a Attempt) End(broker string, err error, refused bool) {
	switch {
	case a.credential == nil:
	case !refused:
		a.credential.end(broker, err, nil)
	case a.mayLock && errors.Is(err, kafka.SASLAuthenticationFailed):
		a.credential.end(broker, err, &passwordPauses)
	default:
		a.credential.end(broker, err, &briefPauses)
	}
}
