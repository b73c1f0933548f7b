package bench

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/tidewire/tidewire/internal/freeport"
	"github.com/tidewire/tidewire/internal/wait"
	"github.com/tidewire/tidewire/lab/rig"
)

// This file configures and starts Centrifugo, which reads a topic with its own Kafka consumer.

const (
	centrifugoPath = "/connection/websocket"
	redisProgram   = "redis-server"
	// resumableRecords is the history of a channel. A node's 256 MiB of cache have about so many for each of 2,000 keys.
	resumableRecords = 250
)

// A centrifugoSetup says what Centrifugo must do in a scenario.
type centrifugoSetup struct {
	source  *producer // Its records must name their channel.
	servers int       // Several servers share a Redis.
	host    string    // The default is loopback.
	history int       // A channel keeps so many records. With one, a new subscriber gets it, as from a state.
	walls   walls     // Only its tokens, TLS and compression count.
	isQuiet bool      // Many connections get few writes, so their buffers should be small.
	env     []string
}

// config returns the settings of one server. README.md gives the reasons.
func (s *centrifugoSetup) config(b *bench, group string, port int, redis, log string) map[string]any {
	type object = map[string]any
	channels := object{
		"allow_subscribe_for_client": true, "allow_subscribe_for_anonymous": true,
		"allow_publish_for_client": true, "allow_publish_for_anonymous": true,
	}
	if s.history > 0 {
		channels["history_size"], channels["history_ttl"], channels["force_recovery"] = s.history, "24h", true
	}
	if s.history == 1 {
		channels["force_recovery_mode"] = "cache"
	}
	// A node has the same limit on messages. The default would refuse the upload of the scenario mobile.
	websocket := object{"message_size_limit": 1 << 20, "compression": s.walls.offer != ""}
	if s.isQuiet {
		websocket["read_buffer_size"], websocket["use_write_buffer_pool"] = 512, true
	}
	config := object{
		"usage_stats": object{"disabled": true},
		"log":         object{"level": "error", "file": log},
		"prometheus":  object{"enabled": true},
		"http_server": object{"address": s.host, "port": port, "tls": object{
			"enabled":  s.walls.tls != nil,
			"cert_pem": filepath.Join(b.o.Dir, certificateFile), "key_pem": filepath.Join(b.o.Dir, privateKeyFile),
		}},
		"client": object{
			"allow_anonymous_connect_without_token": s.walls.secret == nil,
			"token":                                 object{"hmac_secret_key": string(s.walls.secret)},
		},
		"websocket": websocket,
		"channel":   object{"without_namespace": channels},
		"consumers": []object{{"enabled": true, "name": "bench", "type": "kafka", "kafka": object{
			"brokers": b.brokers, "topics": []string{s.source.topic}, "consumer_group": group,
			"max_poll_records": 2000, "partition_queue_max_size": 20_000,
			"publication_data_mode": object{"enabled": true, "channels_header": channelHeader},
		}}},
	}
	if redis != "" {
		config["engine"] = object{"type": "redis", "redis": object{"address": redis}}
	}
	return config
}

// startCentrifugo returns when all servers listen, and each has its share of the partitions.
func (c *contender) startCentrifugo(ctx context.Context, b *bench, s centrifugoSetup) error {
	ctx, cancel := rig.WithStuckTimeout(ctx)
	defer cancel()
	b.topics++
	group := fmt.Sprint(s.source.topic, "-centrifugo-", b.topics)
	s.host = cmp.Or(s.host, "127.0.0.1")
	ports, err := freeport.Take(s.servers + 1)
	if err != nil {
		return err
	}
	redis := ""
	if s.servers > 1 {
		port := strconv.Itoa(ports[s.servers])
		redis = "127.0.0.1:" + port
		log := filepath.Join(b.o.Dir, group+"-redis.log")
		err = c.serve(ctx, b, redis, log, nil, redisProgram, "--bind", "127.0.0.1", "--port", port, "--save", "", "--dir", b.o.Dir)
		if err != nil {
			return err
		}
	}
	for i, port := range ports[:s.servers] {
		name, addr := filepath.Join(b.o.Dir, fmt.Sprint(group, "-", i)), net.JoinHostPort(s.host, strconv.Itoa(port))
		text, err := json.Marshal(s.config(b, group, port, redis, name+".log"))
		if err == nil {
			err = errors.Join(os.WriteFile(name+".json", text, 0o600), c.listens(addr, s.walls.tls))
		}
		if err == nil {
			err = c.serve(ctx, b, addr, name+".log", s.env, b.o.Centrifugo, "--config", name+".json")
		}
		if err != nil {
			return err
		}
	}
	return c.poll(ctx, func() error { return checkBalance(ctx, s, group) })
}

// serve starts a program, and waits until it listens. The program gets none of our environment, because that could
// override the address or turn the usage statistics on.
func (c *contender) serve(ctx context.Context, b *bench, addr, log string, env []string, path string, args ...string) error {
	p, err := spawn(b.measuredCPUs(), log, append([]string{}, env...), path, args...)
	if err != nil {
		return err
	}
	c.others = append(c.others, p)
	return c.poll(ctx, func() error {
		conn, err := new(net.Dialer).DialContext(ctx, "tcp", addr)
		if err != nil {
			return err
		}
		return conn.Close()
	})
}

// poll waits until check succeeds, unless a process ends before.
func (c *contender) poll(ctx context.Context, check func() error) error {
	return wait.Poll(ctx, func() error {
		if err := c.died(); err != nil {
			return errors.Join(wait.ErrStop, err)
		}
		return check()
	})
}

// checkBalance returns an error until each server has its share of the partitions.
func checkBalance(ctx context.Context, s centrifugoSetup, group string) error {
	all, err1 := createTopic(ctx, s.source.cl, s.source.topic, 0, false)
	groups, err2 := kadm.NewClient(s.source.cl).DescribeGroups(ctx, group)
	if err := errors.Join(err1, err2); err != nil {
		return err
	}
	g, assigned := groups[group], 0
	for _, m := range g.Members {
		if share, ok := m.Assigned.AsConsumer(); ok && len(share.Topics) == 1 && len(share.Topics[0].Partitions) >= all/s.servers {
			assigned += len(share.Topics[0].Partitions)
		}
	}
	if g.State != "Stable" || len(g.Members) != s.servers || assigned != all {
		return fmt.Errorf("the consumer group of Centrifugo is not complete: %s", g.State)
	}
	return nil
}

// checkRedis returns an error if one of the scenarios needs Redis, and it is not installed.
func (o *Options) checkRedis(scenarios []Scenario) error {
	needsRedis := func(s Scenario) bool {
		return (s.kind == kindPeer || s.kind == kindReplicated) && o.ClusterSize > 1 && slices.Contains(s.possible(o), ServerCentrifugo)
	}
	if _, err := exec.LookPath(redisProgram); err != nil && slices.ContainsFunc(scenarios, needsRedis) {
		return fmt.Errorf("several Centrifugo servers need Redis: install redis-server, or use -cluster-size 1: %w", err)
	}
	return nil
}
