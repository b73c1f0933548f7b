package node

import (
	"bufio"
	"fmt"
	"io"
	"net/http"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/internal/refusals"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/server/config"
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

// Without a login, no route of a voter or an edge serves a proxy's client on another machine, even by a known name.
func TestNodeWithoutLoginRefusesForwardedRequests(t *testing.T) {
	t.Parallel()
	for name, change := range map[string]func(*config.Config){
		"no login": func(*config.Config) {}, "none": func(cfg *config.Config) { cfg.IsOpen = true }, "tokens": withLogin,
		"no login, trusted proxy": func(cfg *config.Config) {
			cfg.Limits.TrustedProxies = []netip.Prefix{netip.MustParsePrefix("0.0.0.0/0")}
		},
	} {
		simnet.Bubble(t, func(t *testing.T) {
			k := &aKafka{brokers: kafkatest.Fake(t).Brokers()}
			topic := k.topic(t, 1, nil)
			c := startCluster(t, k, 2, topic, func(cfg *config.Config) {
				withEdges(cfg)
				cfg.Groups, cfg.PublishTopics, cfg.Centrifuge, cfg.Hosts = 1, cfg.Topics, true, []string{"live.example.com"}
				change(cfg)
			})
			c.addEdge("e1")
			const upgrade = "Connection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\nSec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n"
			subject := "?subject=/" + topic + "/k"
			for _, addr := range []string{c.addr(0), c.addr(2)} {
				for _, request := range []string{
					"GET /ws HTTP/1.1\r\n" + upgrade, "GET /connection/websocket HTTP/1.1\r\n" + upgrade, "GET /asyncapi.json HTTP/1.1\r\n",
					"GET /sse" + subject + " HTTP/1.1\r\n", "GET /history" + subject + " HTTP/1.1\r\n", "GET /state" + subject + " HTTP/1.1\r\n",
					"POST /publish" + subject + " HTTP/1.1\r\nContent-Length: 0\r\n", "GET /other HTTP/1.1\r\n", "GET /history" + subject + " HTTP/1.0\r\n",
				} {
					for _, host := range []string{"127.0.0.1:8080", "live.example.com"} {
						for _, client := range []string{"203.0.113.7", "127.0.0.1"} {
							got := refusalOf(t, addr, request+"Host: "+host+"\r\nX-Forwarded-For: "+client+"\r\n")
							want := name == "no login" || name == "no login, trusted proxy" && client != "127.0.0.1"
							if strings.Contains(got, "TIDEWIRE_AUTH=none") != want {
								t.Errorf("%s: %q from %s for %s at %s: the refusal is %q", name, request, client, host, addr, got)
							}
						}
					}
				}
			}
			for _, n := range c.nodes { // No setting of the client port opens the admin port.
				for _, client := range []string{"203.0.113.7", "127.0.0.1"} {
					got := refusalOf(t, n.cfg.AdminListen, "GET /status HTTP/1.1\r\nHost: live.example.com\r\nX-Forwarded-For: "+client+"\r\n")
					if isLocal := name == "no login, trusted proxy" && client == "127.0.0.1"; strings.Contains(got, "TIDEWIRE_ADMIN_TOKEN") == isLocal {
						t.Errorf("%s: the admin port's refusal of %s is %q", name, client, got)
					}
				}
			}
			for _, header := range []string{"Host: stranger.example", "Host: localhost\r\nOrigin: https://stranger.example"} {
				got := refusalOf(t, c.addr(0), "GET /state"+subject+" HTTP/1.1\r\n"+header+"\r\n")
				if strings.Contains(got, "can open its topics to everybody") != strings.HasPrefix(name, "no login") {
					t.Errorf("%s: the advice for %q is %q", name, header, got)
				}
			}
		})
	}
}

// A proxy that forwards TCP names its clients by the PROXY protocol. The node stays ready while it refuses them all,
// so it must tell its operator.
func TestNodeWithoutLoginRefusesClientsOfTheProxyProtocol(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		k := &aKafka{brokers: kafkatest.Fake(t).Brokers()}
		topic := k.topic(t, 1, nil)
		c := startCluster(t, k, 1, topic, func(cfg *config.Config) {
			cfg.Groups, cfg.Limits.ProxyProtocol = 1, true
			cfg.Limits.TrustedProxies = []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8")}
		})
		isRefused := func(client, path string) bool {
			head := "PROXY TCP4 " + client + " 127.0.0.1 5000 8080\r\nGET " + path + "?subject=/" + topic + "/k HTTP/1.1\r\nHost: localhost\r\n"
			return strings.Contains(refusalOf(t, c.addr(0), head), "this node has no login")
		}
		for _, path := range []string{"/sse", "/history"} {
			if isRefused("127.0.0.1", path) {
				t.Errorf("a local client is refused at %s", path)
			}
			for i := range 10 {
				if !isRefused(fmt.Sprint("203.0.113.", i), path) {
					t.Errorf("a client on another machine is served at %s", path)
				}
			}
		}
		time.Sleep(untilVerdict)
		if reason := c.nodes[0].refusedFor(); reason != string(refusals.Forwarded) {
			t.Errorf("the node says that it refuses most clients for the reason %q", reason)
		}
	})
}

// refusesHost sends the head of a request, and reports whether the answer is the refusal that names TIDEWIRE_HOSTS.
func refusesHost(t *testing.T, addr, head string) bool {
	t.Helper()
	return strings.Contains(refusalOf(t, addr, head), "TIDEWIRE_HOSTS")
}

// refusalOf sends the head of a request, and returns the body of the answer if its status is 403.
func refusalOf(t *testing.T, addr, head string) string {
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
		return ""
	}
	body, _ := io.ReadAll(res.Body)
	return string(body)
}
