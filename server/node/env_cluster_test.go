package node

import (
	"strings"
	"testing"

	"github.com/tidewire/tidewire/server/config"
)

const clusterSecret = "pl4nted0123456789abcdef0123456789"

// A configuration that a program fills in, without the environment, is checked in the same way.
func TestNodeRefusesAnOpenClusterPort(t *testing.T) {
	c := config.Defaults()
	c.Listen, c.AdminListen, c.ClusterListen = "127.0.0.1:0", "127.0.0.1:0", "0.0.0.0:0"
	if _, err := New(c); err == nil || !strings.Contains(err.Error(), "TIDEWIRE_CLUSTER_INSECURE=true") {
		t.Error(err)
	}
}
