package delivery_test

import (
	"testing"

	"github.com/tidewire/tidewire/internal/testutil/leaktest"
	"github.com/tidewire/tidewire/wsedge/internal/edgetest"
)

func TestMain(m *testing.M) { leaktest.Main(m) }

// The tests over plain connections pass over TLS too.
func TestOverTLS(t *testing.T) {
	edgetest.OverTLS = true
	defer func() { edgetest.OverTLS = false }()
	t.Run("CutAndResume", TestCutAndResume)
	t.Run("SlowReader", TestSlowReader)
	t.Run("DeadReaderIsCut", TestDeadReaderIsCut)
	t.Run("PartialWritesTearNoFrame", TestPartialWritesTearNoFrame)
	t.Run("ReplaysOfOneSessionTakeTurns", TestReplaysOfOneSessionShareItsPermits)
	t.Run("ConflationAgainstTwin", TestConflationAgainstTwin)
}
