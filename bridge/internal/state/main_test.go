package state_test

import (
	"testing"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/bridge/internal/state"
	"github.com/tidewire/tidewire/internal/testutil/leaktest"
)

func TestMain(m *testing.M) { leaktest.Main(m) }

// serviceOf returns a node's state.Service, including the methods that export_test.go adds.
func serviceOf(n interface{ StateService() bridge.StateService }) *state.Service {
	return n.StateService().(*state.Service)
}
