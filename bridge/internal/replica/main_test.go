package replica_test

import (
	"testing"

	"github.com/tidewire/tidewire/internal/testutil/leaktest"
)

func TestMain(m *testing.M) { leaktest.Main(m) }
