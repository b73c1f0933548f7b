package jwtauth

import (
	"testing"

	"github.com/tidewire/tidewire/internal/testutil/tokentest"
)

// A node without an audience is not among the recipients that a token names, whichever key has signed it.
func TestTokenWithAudienceNeedsTheSetting(t *testing.T) {
	for algorithm, c := range map[string]struct {
		cfg Config
		key any
	}{
		"HS256": {Config{Secret: secretOf(secret)}, []byte(secret)},
		"RS256": {Config{Keys: publicKeys("RS")}, keyring()["RS"]},
		"ES256": {Config{Keys: publicKeys("ES256")}, keyring()["ES256"]},
		"EdDSA": {Config{Keys: publicKeys("EdDSA")}, keyring()["EdDSA"]},
	} {
		unset := newVerifier(t, c.cfg)
		c.cfg.AllowsAnyAudience = true
		open := newVerifier(t, c.cfg)
		for _, aud := range []any{"planted", []string{"planted", "account"}, "*", "", []string{}, nil} {
			token := tokentest.Sign(algorithm, c.key, nil, claims{"sub": "u", "aud": aud})
			refusal(t, unset, token, "TIDEWIRE_AUTH_JWT_AUDIENCE")
			if _, err := open.Authenticate(t.Context(), token); err != nil {
				t.Errorf("%s, aud %v, with any audience allowed: %v", algorithm, aud, err)
			}
		}
		if _, err := unset.Authenticate(t.Context(), tokentest.Sign(algorithm, c.key, nil, claims{"sub": "u", "azp": "web"})); err != nil {
			t.Errorf("%s, without aud: %v", algorithm, err)
		}
	}
}
