package jwtauth

import (
	"context"
	"crypto"
	"crypto/x509"
	"encoding/json"
	"errors"
	"math/rand/v2"
	"net"
	"net/http"
	"net/url"
	"sync/atomic"
	"time"

	"github.com/MicahParks/jwkset"
	"github.com/golang-jwt/jwt/v5"
	"github.com/rs/zerolog"

	"github.com/tidewire/tidewire/internal/httpclient"
	"github.com/tidewire/tidewire/internal/mono"
	"github.com/tidewire/tidewire/internal/refusals"
	"github.com/tidewire/tidewire/wsedge/auth"
)

// A keySet is a JSON Web Key Set (RFC 7517) from a server. The library jwkset parses the keys. We
// fetch them ourselves, because the library's fetcher has no limit for the answer, waits an hour
// after a failure, and leaks its goroutine.
//
//  1. Keys stay valid until a later set was fetched completely: while the provider is down, no
//     client is refused.
//  2. A key that a later set does not have is no longer valid.
//  3. A token with an unknown key id makes us fetch the set at once, because the provider may have
//     changed its keys. But minFetchPause must have passed since the last time, however many such
//     tokens arrive.
//  4. While it is unknown whether a key exists, a token gets a temporary error, not a permanent
//     one.
type keySet struct {
	url          *url.URL
	client       *http.Client
	log          zerolog.Logger
	keys         atomic.Pointer[[]jwkset.JWK] // of the last set that was fetched completely
	neverFetched atomic.Pointer[error]        // why there has been no such set yet; nil: there has

	life context.Context // lasts as long as run
	stop func()

	slot chan struct{} // one slot: its holder may fetch, and owns the fields below

	fetched time.Time       // when the last fetch ended
	err     error           // its error
	missing map[string]bool // key ids that the last set did not have; not all of them
}

const (
	fetchTimeout  = 5 * time.Second
	fetchEvery    = 5 * time.Minute
	minFetchPause = 10 * time.Second
	firstRetry    = time.Second
	maxRetry      = time.Minute
	maxSet        = 256 << 10 // bytes
	maxRedirects  = 3
	maxMissing    = 256
)

// CheckAddress checks the address of a service whose answers decide about rights.
func CheckAddress(text string) (*url.URL, error) {
	u, err := url.Parse(text)
	if err != nil || u.Host == "" || u.Scheme != "https" && u.Scheme != "http" {
		return nil, errors.New("want an address such as https://idp.example.com/path")
	}
	if u.User != nil {
		return nil, errors.New("want an address without user and password")
	}
	if u.Scheme == "http" && !loopback(u.Hostname()) {
		return nil, errors.New("want https: anyone who can change the answers decides about permissions; http is allowed only on the loopback interface")
	}
	return u, nil
}

func loopback(host string) bool {
	ip := net.ParseIP(host)
	return host == "localhost" || ip != nil && ip.IsLoopback()
}

func newKeySet(u *url.URL, roots func() *x509.CertPool, log zerolog.Logger) *keySet {
	s := &keySet{url: u, log: log.With().Str("jwks", u.Host+u.Path).Logger(), slot: make(chan struct{}, 1)}
	s.life, s.stop = context.WithCancel(context.Background())
	s.keys.Store(new([]jwkset.JWK))
	s.neverFetched.Store(new(errors.New("no answer yet")))
	s.client = &http.Client{
		Timeout:   fetchTimeout,
		Transport: httpclient.NewTransport(httpclient.Config{Roots: roots, DisableKeepAlives: true, HandshakeTimeout: fetchTimeout}),
		CheckRedirect: func(req *http.Request, via []*http.Request) error {
			if req.URL.Host != u.Host || req.URL.Scheme != u.Scheme {
				return errors.New("the server redirects to another host")
			}
			if len(via) > maxRedirects {
				return errors.New("the server redirects too often")
			}
			return nil
		},
	}
	return s
}

// run fetches the set at intervals until ctx ends.
func (s *keySet) run(ctx context.Context) {
	defer func() { // wait until no fetch is running
		s.stop()
		s.lock(context.Background())
		s.unlock()
	}()
	retry := firstRetry
	for ctx.Err() == nil && s.lock(ctx) {
		if s.err != nil || time.Since(s.fetched) > fetchEvery/2 {
			// A token has not caused a fetch recently.
			s.fetch(ctx)
		}
		next := fetchEvery
		if s.err == nil {
			retry = firstRetry
		} else {
			next, retry = retry, min(2*retry, maxRetry)
		}
		s.unlock()
		// Random, so that nodes do not all fetch at the same time.
		_ = mono.Sleep(ctx, next-time.Duration(rand.Int64N(int64(next)/5)))
	}
}

// lock waits for the slot, and returns false if ctx ends first. unlock releases it.
func (s *keySet) lock(ctx context.Context) bool {
	select {
	case s.slot <- struct{}{}:
		return true
	case <-ctx.Done():
		return false
	}
}

func (s *keySet) unlock() { <-s.slot }

// fetch fetches the set. The caller must have the slot.
func (s *keySet) fetch(ctx context.Context) {
	keys, err := s.get(ctx)
	switch {
	case err == nil:
		s.keys.Store(&keys)
		s.neverFetched.Store(nil)
		if s.missing = make(map[string]bool); s.err != nil {
			s.log.Info().Msg("fetched the key set again")
		}
	case s.err == nil && ctx.Err() == nil:
		s.log.Warn().Err(err).Msg("cannot fetch the key set: the known keys stay in use")
	}
	if err != nil && s.neverFetched.Load() != nil {
		s.neverFetched.Store(&err)
	}
	s.fetched, s.err = time.Now(), err
}

var errUnknownKey = refusedFor(refusals.Signature, "the key set has no key with the token's key id (kid)")

// keysFor returns the keys with which a token may be signed. It waits for a fetch if that may help.
func (s *keySet) keysFor(ctx context.Context, t *jwt.Token) ([]crypto.PublicKey, error) {
	kid, _ := t.Header[jwkset.HeaderKID].(string)
	away := &auth.UnavailableError{Message: "cannot fetch the keys now; try again", RetryAfter: 2 * time.Second, Reason: refusals.KeySet}
	for came := time.Now(); ; {
		if keys := s.find(t); len(keys) > 0 {
			return keys, nil
		}
		if !s.lock(ctx) {
			return nil, away
		}
		pause := minFetchPause - time.Since(s.fetched)
		if s.fetched.Before(came) && pause <= 0 { // the set was not fetched since this call began
			go func() { // other tokens wait for it too, and this client may disconnect
				defer s.unlock()
				s.fetch(s.life)
			}()
			continue
		}
		defer s.unlock()
		switch keys := s.find(t); {
		case len(keys) > 0:
			return keys, nil
		case s.err != nil && !s.fetched.Before(came):
			return nil, away
		case s.missing[kid]:
			return nil, errUnknownKey
		case s.fetched.Before(came):
			return nil, &auth.UnavailableError{Message: "the token's key is unknown, and the key set was fetched a moment ago; try again", RetryAfter: pause, Reason: refusals.KeySet}
		}
		if len(s.missing) < maxMissing {
			s.missing[kid] = true
		}
		return nil, errUnknownKey
	}
}

// find returns the known keys that match a token. Without a key id, any key may have signed it.
func (s *keySet) find(t *jwt.Token) (keys []crypto.PublicKey) {
	kid, named := t.Header[jwkset.HeaderKID]
	for _, k := range *s.keys.Load() {
		if m := k.MarshalPublic(); !named || m.KID == kid && (m.ALG == "" || m.ALG.String() == t.Method.Alg()) {
			keys = append(keys, k.Key())
		}
	}
	return keys
}

// get fetches and parses the set. Its error has no more of the address than the log has.
func (s *keySet) get(ctx context.Context) ([]jwkset.JWK, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, s.url.String(), nil)
	if err != nil {
		return nil, errors.New("invalid address")
	}
	req.Header.Set("Accept", "application/jwk-set+json, application/json")
	body, err := httpclient.Fetch(s.client, req, maxSet)
	if err != nil {
		return nil, err
	}
	return parseSet(body)
}

// parseSet returns the keys of a set that can verify tokens. Others are ignored, such as keys for
// encryption, secrets, and kinds from later standards.
func parseSet(body []byte) ([]jwkset.JWK, error) {
	var set struct {
		Keys []json.RawMessage `json:"keys"`
	}
	if err := json.Unmarshal(body, &set); err != nil {
		return nil, errors.New("the answer is not a JSON Web Key Set")
	}
	if len(set.Keys) > maxKeys {
		return nil, errTooManyKeys
	}
	var keys []jwkset.JWK
	for _, raw := range set.Keys {
		var m jwkset.JWKMarshal
		if json.Unmarshal(raw, &m) != nil || m.USE != "" && m.USE != jwkset.UseSig || m.KTY == jwkset.KtyOct {
			continue
		}
		// Drop the certificates that may come with a key. Only the key itself counts, and the
		// library would refuse it for a fault in them.
		m.X5U, m.X5C, m.X5T, m.X5TS256 = "", nil, "", ""
		k, err := jwkset.NewJWKFromMarshal(m, jwkset.JWKReadOptions{})
		if err == nil && isSigningKey(k.Key()) {
			keys = append(keys, k)
		}
	}
	if len(keys) == 0 {
		return nil, errors.New("the key set has no key that can verify tokens")
	}
	return keys, nil
}
