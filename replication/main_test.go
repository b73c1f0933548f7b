package replication

import (
	"testing"

	"go.uber.org/goleak"

	"github.com/tidewire/tidewire/internal/testutil/leaktest"
)

func TestMain(m *testing.M) {
	leaktest.Main(m,
		// Started by a package's init, for the life of the process.
		goleak.IgnoreTopFunction("github.com/golang/glog.(*fileSink).flushDaemon"),
	)
}
