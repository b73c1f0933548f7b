package wsedge_test

import (
	"os"
	"testing"

	"github.com/tidewire/tidewire/internal/testutil/leaktest"
)

func TestMain(m *testing.M) {
	if what := os.Getenv(dialVariable); what != "" {
		dialed(what)
		return
	}
	leaktest.Main(m)
}
