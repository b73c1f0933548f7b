package kafkatest

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"

	"github.com/tidewire/tidewire/internal/child"
)

// This file runs brokers with ZooKeeper instead of KRaft. Kafka's jars before 4 include its server.

// isKafka2 reports whether a version is from before KRaft, and so needs ZooKeeper.
func isKafka2(version string) bool { return strings.HasPrefix(version, "2.") }

// startZooKeeper starts the cluster's ZooKeeper, or starts it again with its port and data. It does not wait, because
// the brokers do.
func (k *cluster) startZooKeeper() error {
	if k.source.jars == "" {
		return fmt.Errorf("%w: ZooKeeper needs a JVM and Maven", errNoKafka)
	}
	if k.zookeeper == nil {
		ports, err := freePorts(1)
		if err != nil {
			return err
		}
		k.zookeeper = &node{plain: ports[0], dir: filepath.Join(k.dir, "zookeeper"), log: filepath.Join(k.dir, "zookeeper.log")}
	}
	z := k.zookeeper
	file := filepath.Join(k.dir, "zookeeper.properties")
	settings := fmt.Sprintf("dataDir=%s\nclientPort=%d\nclientPortAddress=127.0.0.1\nadmin.enableServer=false\nforceSync=no\n", z.dir, z.plain)
	if err := os.WriteFile(file, []byte(settings), 0o600); err != nil {
		return err
	}
	flags := []string{logLevel("warn"), "-Dzookeeper.preAllocSize=1024"} // The size is in KiB.
	p, err := child.Start(k.source.command(context.Background(), k.dir, "", flags, "org.apache.zookeeper.server.ZooKeeperServerMain", file), z.log)
	if err != nil {
		return err
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	z.proc = &process{Process: p}
	return nil
}

// useZooKeeper replaces the properties of KRaft in p.
func (k *cluster) useZooKeeper(p map[string]string, n *node) {
	for _, key := range []string{"process.roles", "node.id", "controller.quorum.voters", "controller.listener.names"} {
		delete(p, key)
	}
	p["broker.id"] = strconv.Itoa(n.id)
	p["listeners"] = p["advertised.listeners"]
	p["zookeeper.connect"] = loopback(k.zookeeper.plain)
	p["zookeeper.connection.timeout.ms"] = strconv.FormatInt(startTimeout.Milliseconds(), 10)
	p["zookeeper.session.timeout.ms"] = "18000" // This is the default since Kafka 2.5. The earlier one is too short for a busy machine.
}

// layOut makes the folder of a broker. With ZooKeeper the broker formats its storage itself.
func (k *cluster) layOut(n *node, id string) error {
	if k.zookeeper == nil {
		return k.source.layOut(n.dir, id, n.id, k.properties(n))
	}
	if err := os.MkdirAll(n.dir, 0o700); err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(n.dir, propertiesFile), []byte(k.properties(n)), 0o600)
}

// Restart shuts down all brokers, and ZooKeeper if there is one. Then it starts them together, and waits until the
// brokers know each other. They may not know their topics yet.
func (c *Cluster) Restart() {
	c.t.Helper()
	var stopping sync.WaitGroup
	for i := range c.Brokers() {
		p := c.takeProcess(i)
		// A broker that is killed stays registered in ZooKeeper, and then refuses to start.
		stopping.Go(func() { p.stop(adminTimeout) })
	}
	stopping.Wait()
	if c.k.zookeeper != nil {
		c.k.process(c.k.zookeeper).stop(stopGrace)
		c.must(c.k.startZooKeeper())
	}
	for _, n := range c.k.nodes {
		c.must(c.k.launch(n))
	}
	ctx, cancel := context.WithTimeout(context.Background(), startTimeout)
	defer cancel()
	c.must(c.k.waitReady(ctx))
}
