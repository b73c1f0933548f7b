package warnings

import (
	"bytes"
	"context"
	"strings"
	"testing"

	"github.com/rs/zerolog"

	"github.com/tidewire/tidewire/server/config"
)

// When a node starts, it logs what its configuration leaves open.
func TestNodeWarnsOfWhatIsOpen(t *testing.T) {
	var log bytes.Buffer
	cfg := config.Defaults()
	over, cancel := context.WithCancel(t.Context())
	cancel()
	LogExposures(over, &cfg, zerolog.New(&log))
	if strings.Count(log.String(), "\n") != 1 || !strings.Contains(log.String(), `"level":"warn"`) || !strings.Contains(log.String(), "client port :8080") {
		t.Errorf("the log of a node that everybody may use: %s", &log)
	}
}
