package node

import (
	"testing"
	"time"

	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/server/config"
)

// The waits of a crowd for the backfill must not add up.
func TestACrowdWaitsOnceForTheBackfill(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		r := newRooms(t, 1, 30)
		r.write(20)
		c := startCluster(t, r.aKafka, 1, "t", func(cfg *config.Config) { cfg.Limits.ReplayBytes, cfg.Limits.Since = 32<<10, time.Hour })
		var crowd []*talk
		for range 300 {
			crowd = append(crowd, dial(t, c.addr(0)))
		}
		began := time.Now()
		for _, k := range crowd {
			k.raw(`{"op":"sub","id":1,"subject":"/t/room","last":5}`)
		}
		for _, k := range crowd {
			if f := k.want("subbed"); f.LastLimited != "index" || time.Since(began) > 4*time.Second {
				t.Fatalf("after %v: %+v", time.Since(began), f)
			}
		}
	})
}
