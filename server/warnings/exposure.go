package warnings

import (
	"context"
	"time"

	"github.com/rs/zerolog"

	"github.com/tidewire/tidewire/internal/mono"
	"github.com/tidewire/tidewire/server/config"
)

// exposuresEvery is how often a node repeats what it leaves open.
const exposuresEvery = time.Hour

// LogExposures logs a warning for each unintended exposure, now and every hour, until ctx ends.
func LogExposures(ctx context.Context, cfg *config.Config, log zerolog.Logger) {
	for {
		for _, e := range cfg.Exposures() {
			if e.Warn {
				log.Warn().Str("open", e.Where).Str("remedy", e.Remedy).Msg(e.What)
			}
		}
		if mono.Sleep(ctx, exposuresEvery) != nil {
			return
		}
	}
}
