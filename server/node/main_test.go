package node

import (
	"net/http"
	"os"
	"testing"

	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
)

func TestMain(m *testing.M) {
	http.DefaultTransport = simnet.Transport{} // tests in different bubbles, and outside, use it at the same time
	os.Exit(kafkatest.Main(m))
}
