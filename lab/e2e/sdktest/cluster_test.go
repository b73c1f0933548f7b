package sdktest

import (
	"testing"
	"time"

	"github.com/tidewire/tidewire/internal/wait"
	"github.com/tidewire/tidewire/lab/e2e/nodetest"
)

// waitTime limits every wait. It is long because machines are shared: a wait that succeeds ends
// early.
const waitTime = 2 * time.Minute

func TestMain(m *testing.M) { nodetest.Main(m) }

// eventually waits for a condition.
var eventually = wait.Sparingly(waitTime)
