package bridge_test

import (
	"testing"

	"github.com/tidewire/tidewire/internal/testutil/leaktest"
)

func TestMain(m *testing.M) { leaktest.Main(m) }

// Limits of the ledger that the tests expect. They decide what is stored, so all releases share
// them.
const (
	adoptedLeap = 1000
	maxLeaders  = 16
	maxDropped  = 1024
)
