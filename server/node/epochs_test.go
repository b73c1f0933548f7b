package node

import (
	"net/url"
	"testing"
	"time"

	"github.com/tidewire/tidewire/internal/testutil/race"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/server/config"
)

// A room used to lose the records of all but the last 256 epochs. The cache still has the oldest ones here, with the
// positions that they had before their epochs were merged.
func TestARoomKeepsItsPastAfterManyRestarts(t *testing.T) {
	if race.Enabled {
		t.Skip("so many restarts take too long with the race detector")
	}
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		const unserved, restarts = 2, 262
		r := newRooms(t, 1, 0)
		r.write(unserved)
		c := startCluster(t, r.aKafka, 1, "t", func(cfg *config.Config) {
			withInbox(t, cfg)
			cfg.Groups, cfg.CacheTTL = 1, 24*time.Hour
		})
		afterMessage := map[int]string{}
		for range restarts {
			r.write(1)
			c.waitIngested("t")
			subbed := func() *frame {
				k := dial(t, c.addr(0))
				defer k.c.CloseNow()
				return k.sub(room, "")
			}()
			afterMessage[r.written] = vectorText(subbed.At)
			c.stop(0)
			c.start(0)
			c.waitReady()
		}

		for _, subject := range []string{room, inbox} {
			subLast(t, c.addr(0), subject, 1000) // This starts the backfill of the merged epoch.
			time.Sleep(time.Minute)
			subbed, msgs := subLast(t, c.addr(0), subject, 5)
			end, earlier, _ := scrollBack(t, c, subject, vectorText(subbed.At), 4, func() {})
			wantMessages(t, "pages of "+subject, append(earlier, msgs...), unserved+1, r.written)
			if limited := end.Get("Tidewire-Last-Limited"); limited != "start" {
				t.Errorf("the pages of %s end with %q", subject, limited)
			}
			_, msgs = subLast(t, c.addr(0), subject, 1000)
			wantMessages(t, "last of "+subject, msgs, unserved+1, r.written)
			_, msgs = getHistory(t, c.addr(0), url.Values{"subject": {subject}, "since": {"0"}, "limit": {"1000"}})
			wantMessages(t, "since of "+subject, msgs, unserved+1, r.written)
		}

		for newest, first := range map[int]int{r.written - 250: r.written - 249, unserved + 4: unserved + 2} {
			k := dial(t, c.addr(0))
			subbed := k.sub(room, `,"resume":`+afterMessage[newest])
			if isExact := first == newest+1; *subbed.Recovered != isExact || !isExact && subbed.Gap != "unknown_epoch" {
				t.Errorf("a resume after message %d: %+v", newest, subbed)
			}
			wantMessages(t, "a resume", k.backlog(room), first, r.written)
			k.c.CloseNow()
		}
	})
}
