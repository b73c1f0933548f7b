package node

import (
	"bufio"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/cmd/internal/config"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
)

// A voter or edge without a login answers to no other site's name on any route, unless its operator has chosen that.
func TestNodeWithoutLoginChecksHost(t *testing.T) {
	t.Parallel()
	for _, isOpen := range []bool{false, true} {
		simnet.Bubble(t, func(t *testing.T) {
			k := &aKafka{brokers: kafkatest.Fake(t).Brokers()}
			topic := k.topic(t, 1, nil)
			c := startCluster(t, k, 3, topic, func(cfg *config.Config) {
				withEdges(cfg)
				cfg.IsOpen, cfg.PublishTopics = isOpen, cfg.Topics
			})
			c.addEdge("e1")
			const upgrade = "Connection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\nSec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n"
			subject := "?subject=/" + topic + "/k"
			for _, addr := range []string{c.addr(0), c.addr(3)} {
				for _, request := range []string{
					"GET /ws HTTP/1.1\r\n" + upgrade, "GET /connection/websocket HTTP/1.1\r\n" + upgrade, "GET /asyncapi.json HTTP/1.1\r\n",
					"GET /sse" + subject + " HTTP/1.1\r\n", "GET /history" + subject + " HTTP/1.1\r\n", "GET /state" + subject + " HTTP/1.1\r\n",
					"POST /publish" + subject + " HTTP/1.1\r\nContent-Length: 0\r\n",
				} {
					for _, host := range []string{"stranger.example:8080", "localhost.stranger.example", "localhost:8080", "10.0.2.2:8080", "[::1]:8080"} {
						// A page sends no Origin with a GET to its own host, so Host alone must decide.
						want := !isOpen && strings.Contains(host, "stranger")
						if got := refusesHost(t, addr, request+"Host: "+host+"\r\n"); got != want {
							t.Errorf("open: %v; %q for %s at %s is refused: %v", isOpen, request, host, addr, got)
						}
					}
				}
				if refusesHost(t, addr, "GET /history"+subject+" HTTP/1.0\r\n") {
					t.Errorf("%s refuses a request without a host, which no browser sends", addr)
				}
			}
		})
	}
}

// refusesHost sends the head of a request, and reports whether the answer is the refusal that names TIDEWIRE_HOSTS.
func refusesHost(t *testing.T, addr, head string) bool {
	t.Helper()
	conn, err := simnet.DialContext(t.Context(), "tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	fmt.Fprint(conn, head+"\r\n")
	res, err := http.ReadResponse(bufio.NewReader(conn), nil)
	if err != nil {
		t.Fatal(err)
	}
	if res.StatusCode != http.StatusForbidden {
		return false
	}
	body, _ := io.ReadAll(res.Body)
	return strings.Contains(string(body), "TIDEWIRE_HOSTS")
}
