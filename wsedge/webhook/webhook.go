// Package webhook asks an HTTP service what clients may do.
package webhook

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptrace"
	"net/url"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"

	"github.com/tidewire/tidewire/internal/httpclient"
	"github.com/tidewire/tidewire/internal/limiter"
	"github.com/tidewire/tidewire/wsedge/auth"
)

// Config configures a Client. URL is required. For every other field the zero value selects the
// default.
type Config struct {
	URL     *url.URL
	Token   func() string         // bearer token that identifies us to the service; nil: none
	Roots   func() *x509.CertPool // authorities for the service's certificate; nil: the system's
	Timeout time.Duration         // for one question; default 2 s
	Cache   int                   // how many answers are cached; default 100000
	Log     zerolog.Logger
}

// Client is an auth.Decider. Any goroutine may use it.
//
//  1. Only a complete, well-formed answer with status 200 can allow something.
//  2. An answer is used only as long as it says, and only for exactly the same question.
//  3. At most maxAsking questions are sent at the same time, half as many for one user. Others wait,
//     for at most Config.Timeout. A question that is sent has that time again for its answer.
//  4. A renewal (auth.Question.Fresh) waits behind at most maxAsking other questions that are no renewals.
//  5. A question is sent once more, within its time, if a reused connection closes before any answer.
//  6. The wait behind early questions (auth.Question.Early) does not count towards that time: see timeouts.
type Client struct {
	cfg  Config
	http *http.Client
	// retries opens a connection for each request, because the service may have closed the other idle ones too.
	retries  *http.Client
	timeouts timeouts

	turns *limiter.FairSemaphore[string] // one for each question that was sent
	// firstQuestions has a permit for each question that is no renewal, and holds a turn or waits for one. Otherwise
	// the permissions of connected clients would expire while their renewals wait behind a crowd.
	firstQuestions *limiter.FairSemaphore[string]

	mu      sync.Mutex
	answers map[[32]byte]answer
	order   [][32]byte // keys of answers; once the cache is full, the oldest is at next
	next    int
	failed  time.Time // when a question last failed; zero: no outage, or its end was logged
}

type answer struct {
	auth.Decision
	until time.Time
}

const (
	maxAsking  = 64
	maxAnswer  = 4 << 10 // bytes
	usualTTL   = time.Minute
	longestTTL = 24 * time.Hour
	// shortestTTL is the minimum time for which an answer holds: with 0 a subscription would ask
	// all the time.
	shortestTTL = time.Second
	// recoveredAfter is how long no question may fail before the log says that the service works
	// again: a slow service answers some questions and not others.
	recoveredAfter = 10 * time.Second
)

// New makes a Client. Close must be called at the end.
func New(cfg Config) *Client {
	if cfg.Timeout <= 0 {
		cfg.Timeout = 2 * time.Second
	}
	if cfg.Cache <= 0 {
		cfg.Cache = 100_000
	}
	return &Client{
		cfg: cfg, turns: limiter.NewFairSemaphore[string](maxAsking), answers: make(map[[32]byte]answer),
		firstQuestions: limiter.NewFairSemaphore[string](maxAsking),
		http:           newHTTPClient(cfg, false), retries: newHTTPClient(cfg, true),
		timeouts: timeouts{limit: cfg.Timeout, open: make(map[*timeout]struct{})},
	}
}

// newHTTPClient returns a client that follows no redirects, because questions and the token are only for this service.
func newHTTPClient(cfg Config, disableKeepAlives bool) *http.Client {
	transport := httpclient.NewTransport(httpclient.Config{
		Roots: cfg.Roots, MaxConnections: maxAsking, HandshakeTimeout: cfg.Timeout, DisableKeepAlives: disableKeepAlives,
	})
	return &http.Client{Transport: transport, CheckRedirect: httpclient.NoRedirects}
}

// Close closes the connections. No question may be under way.
func (c *Client) Close() { c.http.CloseIdleConnections() }

// Decide implements auth.Decider.
func (c *Client) Decide(ctx context.Context, q auth.Question) (auth.Decision, error) {
	body, err := json.Marshal(q)
	if err != nil {
		return auth.Decision{}, fmt.Errorf("encode the question: %w", err)
	}
	key := sha256.Sum256(body)
	if !q.Fresh {
		if d, ok := c.cached(key, q.Action); ok {
			return d, nil
		}
	}
	d, err := c.ask(ctx, q, body)
	if !errors.Is(ctx.Err(), context.Canceled) {
		// A canceled question says nothing about the service: the client has disconnected.
		c.report(err)
	}
	if err != nil {
		return auth.Decision{}, err
	}
	if d.Allow || !q.Tentative {
		c.store(key, auth.Decision{Allow: d.Allow, For: d.For})
	}
	return d, nil
}

// awaitTurn waits until a question may be sent. After a nil error, the caller must call end.
func (c *Client) awaitTurn(ctx context.Context, q auth.Question) (end func(), err error) {
	ctx, cancel := context.WithTimeout(ctx, c.cfg.Timeout)
	defer cancel()
	leave := func() {}
	if !q.Fresh {
		leave, err = c.firstQuestions.Acquire(ctx, q.User, nil)
		if err != nil {
			return nil, err
		}
	}
	endTurn, err := c.turns.Acquire(ctx, q.User, nil)
	if err != nil {
		leave()
		return nil, err
	}
	return func() {
		endTurn()
		leave()
	}, nil
}

var errNoTurn = errors.New("the question was not sent")

func (c *Client) ask(ctx context.Context, q auth.Question, body []byte) (auth.Decision, error) {
	end, err := c.awaitTurn(ctx, q)
	if err != nil {
		return auth.Decision{}, fmt.Errorf("%w, since %d other requests are waiting for an answer: %w", errNoTurn, c.turns.InUse(), err)
	}
	defer end()
	open := time.Duration(c.turns.InUse())
	// The time starts now. If the wait counted, a long queue would let each question go just before its time is over,
	// and the service would work only for answers that nobody waits for.
	ctx, timeout := c.timeouts.start(ctx)
	defer c.timeouts.stop(timeout)
	text, err := c.postWithRetry(ctx, body)
	if err != nil {
		return auth.Decision{}, cmp.Or(context.Cause(ctx), err) // With HTTP/2, err does not have the cause.
	}
	if q.Early {
		c.timeouts.restartBehind(timeout)
	}
	var a struct {
		Allow *bool    `json:"allow"`
		TTL   *float64 `json:"ttl_s"`
	}
	if err := json.Unmarshal(text, &a); err != nil || a.Allow == nil {
		return auth.Decision{}, errors.New(`the answer is not JSON such as {"allow":true,"ttl_s":60}`)
	}
	took := time.Since(timeout.sent)
	// At worst the service has one worker, and then each further question adds took/open to the wait.
	d := auth.Decision{Allow: *a.Allow, For: usualTTL, Late: took > c.cfg.Timeout, Timely: took+took/open < c.cfg.Timeout}
	if a.TTL != nil {
		d.For = time.Duration(min(max(*a.TTL, shortestTTL.Seconds()), longestTTL.Seconds()) * float64(time.Second))
	}
	return d, nil
}

// postWithRetry returns the body of the service's answer. A healthy service may close an idle connection just as a
// question is sent on it, and net/http does not retry a POST then.
func (c *Client) postWithRetry(ctx context.Context, body []byte) ([]byte, error) {
	var isReused, hasAnswered atomic.Bool
	text, err := c.post(httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{
		GotConn:              func(got httptrace.GotConnInfo) { isReused.Store(got.Reused) },
		GotFirstResponseByte: func() { hasAnswered.Store(true) },
	}), c.http, body)
	if err != nil && ctx.Err() == nil && isReused.Load() && !hasAnswered.Load() {
		return c.post(ctx, c.retries, body)
	}
	return text, err
}

func (c *Client) post(ctx context.Context, client *http.Client, body []byte) ([]byte, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, c.cfg.URL.String(), bytes.NewReader(body))
	if err != nil {
		return nil, errors.New("invalid address")
	}
	req.Header.Set("Content-Type", "application/json")
	req.Header.Set("Accept", "application/json")
	if c.cfg.Token != nil {
		req.Header.Set("Authorization", "Bearer "+c.cfg.Token())
	}
	return httpclient.Fetch(client, req, maxAnswer)
}

// cached returns a cached answer that still holds. For a subscription it ignores a permission in
// the last fifth of its time: the subscription would have to ask again at once, and would end if
// the service needed longer than the rest of that time.
func (c *Client) cached(key [32]byte, action string) (auth.Decision, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	a, ok := c.answers[key]
	left := time.Until(a.until)
	needsRenewalSoon := a.Allow && action == auth.ActionSub && left < a.For/5
	if !ok || left <= 0 || needsRenewalSoon {
		return auth.Decision{}, false
	}
	return auth.Decision{Allow: a.Allow, For: left}, true
}

// store caches an answer. If the cache is full, it replaces the oldest.
func (c *Client) store(key [32]byte, d auth.Decision) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if _, ok := c.answers[key]; !ok {
		if len(c.order) < c.cfg.Cache {
			c.order = append(c.order, key)
		} else {
			delete(c.answers, c.order[c.next])
			c.order[c.next] = key
			c.next = (c.next + 1) % len(c.order)
		}
	}
	c.answers[key] = answer{d, time.Now().Add(d.For)}
}

// report logs when the service stops answering, and when it works again.
func (c *Client) report(err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	well := c.failed.IsZero()
	if err != nil {
		c.failed = time.Now()
	}
	switch {
	case errors.Is(err, errNoTurn) && well:
		c.cfg.Log.Warn().Err(err).Str("webhook", c.cfg.URL.Host).Msg("the authorization service cannot keep up with the questions: some requests are denied")
	case err != nil && well:
		c.cfg.Log.Warn().Err(err).Str("webhook", c.cfg.URL.Host).Msg("the authorization service is unavailable: requests are denied")
	case err == nil && !well && time.Since(c.failed) >= recoveredAfter:
		c.failed = time.Time{}
		c.cfg.Log.Info().Str("webhook", c.cfg.URL.Host).Msg("the authorization service answers again")
	}
}
