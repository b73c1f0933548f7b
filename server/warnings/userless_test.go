package warnings

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rs/zerolog"

	"github.com/tidewire/tidewire/wsedge/auth"
)

type identities map[string]*auth.Identity

func (ids identities) Authenticate(_ context.Context, token string) (*auth.Identity, error) {
	if ids[token] == nil {
		return nil, &auth.RefusedError{}
	}
	return ids[token], nil
}

func TestUserlessTokensWarnUntilTheyExpire(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log strings.Builder
		u := UserlessTokens{Log: zerolog.New(&log), Next: identities{
			"anna": {Subject: "anna"}, "long": {Expires: time.Now().Add(time.Hour)}, "short": {Expires: time.Now().Add(time.Minute)}, "endless": {},
		}}
		for i, step := range []struct {
			token           string
			wait            time.Duration
			warnings, lines int
		}{
			{"invalid", 0, 0, 0}, {"anna", 0, 0, 0}, {"long", 0, 1, 2}, {"long", 0, 1, 2}, {"short", 59 * time.Minute, 1, 3},
			{"anna", 2 * time.Minute, 0, 3}, {"endless", 1000 * time.Hour, 1, 5},
		} {
			_, _ = u.Authenticate(t.Context(), step.token)
			time.Sleep(step.wait)
			u.LogAtRevocation()
			if len(u.Warnings()) != step.warnings || strings.Count(log.String(), "TIDEWIRE_AUTH_JWT_USER_CLAIM") != step.lines {
				t.Fatalf("step %d, %+v: %v\n%s", i, step, u.Warnings(), &log)
			}
		}
	})
}
