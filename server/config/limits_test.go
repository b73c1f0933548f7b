package config

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/wsedge/limits"
)

func TestLimitsOfTheEnvironment(t *testing.T) {
	setEnv(t, nil)
	c, err := FromEnv()
	if err != nil {
		t.Fatal(err)
	}
	l := c.Limits
	if l.Connections != limits.DefaultConnections() || l.ConnectionsPerAddress != l.Connections/4 || l.Handshakes != 8192 || l.HandshakeTimeout != 10*time.Second || l.IdleTimeout != 70*time.Minute ||
		l.HeaderBytes != 16384 || l.Frames != 1000 || l.Bytes != 4<<20 || l.FrameTimeout != time.Minute || l.BadRequests != 100 || l.Subscriptions != 10000 ||
		l.Positions != 16384 || l.RecordHeaders != 256 || l.RecordHeaderBytes != 64<<10 || l.Publishes != 4096 || l.SessionPublishes != 1000 ||
		l.UserPublishes != 5000 || l.Replays != 64 || l.SessionReplays != 4 || l.WaitingReplays != 65536 || l.ReplayBytes != limits.DefaultReplayBytes() || l.PendingBytes < 16<<20 ||
		l.TrustedProxies != nil || l.ProxyProtocol || l.UserConnections > 0 || l.UserSubscriptions > 0 || l.UserBytes > 0 {
		t.Errorf("defaults: %+v", l)
	}
	setEnv(t, map[string]string{
		"TIDEWIRE_MAX_CONNECTIONS": "100", "TIDEWIRE_MAX_CONNECTIONS_PER_IP": "0", "TIDEWIRE_MAX_FRAMES_PER_SECOND": "0", "TIDEWIRE_MAX_BYTES_PER_SECOND": "0",
		"TIDEWIRE_MAX_USER_PUBLISHES_PER_SECOND": "7", "TIDEWIRE_TRUSTED_PROXIES": "10.0.0.0/8, 192.168.1.7,fd00::1", "TIDEWIRE_PROXY_PROTOCOL": "true", "TIDEWIRE_MAX_PENDING_BYTES": "32MiB",
		"TIDEWIRE_MAX_REPLAY_BYTES_PER_SECOND": "8MiB", "TIDEWIRE_MAX_USER_CONNECTIONS": "5", "TIDEWIRE_MAX_USER_SUBSCRIPTIONS": "50", "TIDEWIRE_MAX_USER_BYTES_PER_SECOND": "64KiB",
	})
	if c, err = FromEnv(); err != nil {
		t.Fatal(err)
	}
	l = c.Limits
	if l.Connections != 100 || l.ConnectionsPerAddress != unlimited || l.Frames != unlimited || l.Bytes != unlimited || l.UserPublishes != 7 || !l.ProxyProtocol || l.PendingBytes != 32<<20 || l.ReplayBytes != 8<<20 ||
		l.UserConnections != 5 || l.UserSubscriptions != 50 || l.UserBytes != 64<<10 ||
		fmt.Sprint(l.TrustedProxies) != fmt.Sprint([]netip.Prefix{netip.MustParsePrefix("10.0.0.0/8"), netip.MustParsePrefix("192.168.1.7/32"), netip.MustParsePrefix("fd00::1/128")}) {
		t.Errorf("as set: %+v", l)
	}
	for name, value := range map[string]string{
		"TIDEWIRE_MAX_CONNECTIONS": "0", "TIDEWIRE_MAX_CONNECTIONS_PER_IP": "-1", "TIDEWIRE_MAX_HANDSHAKES": "x", "TIDEWIRE_HANDSHAKE_TIMEOUT": "10", "TIDEWIRE_IDLE_TIMEOUT": "0", "TIDEWIRE_MAX_HEADER_BYTES": "4096",
		"TIDEWIRE_MAX_FRAMES_PER_SECOND": "many", "TIDEWIRE_MAX_BYTES_PER_SECOND": "-1", "TIDEWIRE_FRAME_TIMEOUT": "0s", "TIDEWIRE_MAX_BAD_REQUESTS": "0", "TIDEWIRE_MAX_SUBSCRIPTIONS": "0",
		"TIDEWIRE_MAX_RESUME_POSITIONS": "20000", "TIDEWIRE_MAX_RECORD_HEADERS": "300", "TIDEWIRE_MAX_RECORD_HEADER_BYTES": "0", "TIDEWIRE_MAX_PUBLISHES": "0",
		"TIDEWIRE_MAX_SESSION_PUBLISHES_PER_SECOND": "1.5", "TIDEWIRE_MAX_USER_PUBLISHES_PER_SECOND": "-5", "TIDEWIRE_MAX_USER_CONNECTIONS": "-1", "TIDEWIRE_MAX_USER_SUBSCRIPTIONS": "all", "TIDEWIRE_MAX_USER_BYTES_PER_SECOND": "-2", "TIDEWIRE_MAX_REPLAYS": "0", "TIDEWIRE_MAX_SESSION_REPLAYS": "0",
		"TIDEWIRE_MAX_WAITING_REPLAYS": "0", "TIDEWIRE_MAX_REPLAY_BYTES_PER_SECOND": "-1", "TIDEWIRE_MAX_PENDING_BYTES": "1MiB", "TIDEWIRE_TRUSTED_PROXIES": "10.0.0.1/8", "TIDEWIRE_PROXY_PROTOCOL": "true",
	} {
		setEnv(t, map[string]string{"TIDEWIRE_NODE_ID": "n1", name: value})
		if _, err := FromEnv(); err == nil || !strings.Contains(err.Error(), name) || !strings.Contains(err.Error(), value) || strings.Contains(err.Error(), "\n") {
			t.Errorf("%s=%s: %v", name, value, err)
		}
	}
}

// The default of TIDEWIRE_MAX_PENDING_BYTES is a valid value. In a small container, or with large
// frames, it used to be below the minimum that the variable accepts.
func TestDefaultOfPendingBytesIsEnough(t *testing.T) {
	const mib = 1 << 20
	for _, c := range []struct {
		memory        int64
		maxFrameBytes int
		want          int64
	}{
		{100 * mib, mib, 16 * mib}, {400 * mib, mib, 40 * mib}, {1000 * mib, 64 * mib, 256 * mib}, {4000 * mib, 64 * mib, 400 * mib},
	} {
		if got := defaultPending(c.memory, minPending(c.maxFrameBytes)); got != c.want {
			t.Errorf("of %d bytes, frames of up to %d: %d, want %d", c.memory, c.maxFrameBytes, got, c.want)
		}
	}
	setEnv(t, map[string]string{"TIDEWIRE_MAX_FRAME_BYTES": "64MiB"})
	c, err := FromEnv()
	if err != nil {
		t.Fatal(err)
	}
	if c.Limits.PendingBytes < 256*mib {
		t.Errorf("with frames of 64 MiB: %d", c.Limits.PendingBytes)
	}
	// `tidewire config` prints the default, so the variable must accept it.
	t.Setenv("TIDEWIRE_MAX_PENDING_BYTES", fmt.Sprint(c.Limits.PendingBytes))
	if _, err := FromEnv(); err != nil {
		t.Error(err)
	}
}
