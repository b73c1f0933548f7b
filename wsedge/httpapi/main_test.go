package httpapi_test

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
	t.Run("PublishOverHTTP", TestPublishOverHTTP)
	t.Run("PublishOverHTTPRefused", TestPublishOverHTTPRefused)
	t.Run("LongHistoryOverHTTP", TestLongHistoryOverHTTP)
}

// So do streams that share a connection of HTTP/2.
func TestOverHTTP2(t *testing.T) {
	edgetest.OverTLS, edgetest.OverHTTP2 = true, true
	defer func() { edgetest.OverTLS, edgetest.OverHTTP2 = false, false }()
	t.Run("StreamWithFilter", TestStreamWithFilter)
}
