package wire

import (
	"context"
	"io"
	"net"
	"strings"
	"syscall"
	"testing"

	"github.com/tidewire/tidewire/kafkaio/kafkatest"
)

// closedByPeer behaves like a port that Docker forwards to a broker that has stopped.
type closedByPeer struct{ net.Conn }

func (closedByPeer) Read([]byte) (int, error) { return 0, io.EOF }

func TestNoAdviceAboutSettingsForAnAddressThatHasWorked(t *testing.T) {
	defer func(marks []string) { containerMarks = marks }(containerMarks)
	containerMarks = []string{t.TempDir()}
	broker := kafkatest.Fake(t).Brokers()[0]
	connect := func() (net.Conn, error) { return net.Dial("tcp", broker) }
	refuse := func() (net.Conn, error) { return nil, syscall.ECONNREFUSED }
	hangUp := func() (net.Conn, error) {
		conn, err := connect()
		return closedByPeer{conn}, err
	}
	for _, c := range []struct {
		works, fails string
		failure      func() (net.Conn, error)
		advice       string
		stillApplies bool
	}{
		{"localhost:1", "localhost:1", refuse, "host.docker.internal", false},
		{"localhost:1", "localhost:2", refuse, "host.docker.internal", false},
		{"advertised:1", "advertised:1", refuse, "advertised.listeners", false},
		{"localhost:1", "advertised:1", refuse, "advertised.listeners", true},
		{"localhost:1", "localhost:1", hangUp, "TIDEWIRE_KAFKA_TLS", false},
	} {
		dial := c.failure
		client, err := NewClient(Config{
			Brokers: []string{"localhost:1", "localhost:2"},
			DialNet: func(context.Context, string, string) (net.Conn, error) { return dial() },
		})
		if err != nil {
			t.Fatal(err)
		}
		wantAdvice := func(want bool) {
			t.Helper()
			dial = c.failure
			_, err := client.Dial(t.Context(), c.fails)
			if err == nil || strings.Contains(err.Error(), c.advice) != want {
				t.Errorf("%s: %v; want %s in it: %v", c.fails, err, c.advice, want)
			}
		}
		wantAdvice(true)
		dial = connect
		conn, err := client.Dial(t.Context(), c.works)
		if err != nil {
			t.Fatal(err)
		}
		_ = conn.Close()
		wantAdvice(c.stillApplies)
	}
}
