package bench

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/netip"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/wait"
	"github.com/tidewire/tidewire/lab/rig"
)

// tidewire is a Tidewire cluster as a system. Its messages are records of a topic. If cluster is
// set, the nodes were started for one measurement. Otherwise the cluster was already running.
type tidewire struct {
	feed
	prod    *producer
	topic   string
	suffix  string        // end of all keys, if other programs also use the topic
	token   func() string // returns a token for the next client; nil: no tokens
	sdk     bool          // clients use the protocol of Centrifugo's SDKs
	offer   string        // WebSocket extensions that clients offer
	cluster *rig.Nodes
	edges   *rig.Nodes
	own     *kgo.Client  // client for deleting the topic; nil: the topic must not be deleted
	schemas *http.Server // schema registry; nil: not needed
	addrs   []netip.AddrPort
	hosts   []string
	tls     []*tls.Config // for the clients of each node; nil: no TLS
	admin   []string      // admin addresses of a cluster that was already running
	http    http.Client
}

const (
	partitions = 6        // number of partitions of a new topic
	maxMetrics = 16 << 20 // limit for a node's answer, in bytes
)

// startTidewire starts a cluster with a new topic, and waits until every node leads its share of
// the groups.
func (b *bench) startTidewire(ctx context.Context, keys int, w walls) (*tidewire, error) {
	t, err := b.launchTidewire(ctx, keys, w, func(*producer) error { return nil })
	if err != nil {
		return nil, err
	}
	if err := t.settle(ctx); err != nil {
		t.close()
		return nil, err
	}
	return t, nil
}

// settle waits until every node leads its share of the groups, and then chooses the keys.
func (t *tidewire) settle(ctx context.Context) error {
	if err := settled(ctx, t.cluster, t.topic); err != nil {
		return err
	}
	by, err := t.cluster.Coordinators(ctx, t.topic, partitions)
	if err != nil {
		return err
	}
	maps.DeleteFunc(by, func(_ int32, node string) bool { return node != t.cluster.Name(0) })
	t.nameKeys(by)
	return nil
}

// program returns the path of this build, or of the older one.
func (b *bench) program(old bool) string {
	if old {
		return b.o.Old
	}
	return b.o.Tidewire
}

// programOf returns the path of the build that a server's name begins with.
func (b *bench) programOf(server string) string {
	if strings.HasPrefix(server, ServerPrevious) {
		return b.o.Previous
	}
	return b.program(!isTidewire(server))
}

// launchTidewire creates a topic, calls prepare, and starts nodes that expose the topic. It does
// not wait until they are ready.
func (b *bench) launchTidewire(ctx context.Context, keys int, w walls, prepare func(*producer) error) (_ *tidewire, err error) {
	b.topics++
	topic := fmt.Sprintf("bench-%d-%d", b.began.Unix(), b.topics)
	t := &tidewire{feed: feed{keys: keys}, topic: topic, token: w.tokens(topic), sdk: w.sdk, offer: w.offer}
	defer func() {
		if err != nil {
			t.close()
		}
	}()
	if t.prod, err = newProducer(b.brokers, b.o.Kafka, topic, b.o.Size, 0); err != nil {
		return nil, err
	}
	t.own, t.prod.form, t.prod.quotes = t.prod.cl, w.form, w.quotes
	if _, err := createTopic(ctx, t.own, topic, partitions, true); err != nil {
		return nil, err
	}
	t.nameKeys(nil)
	if err := prepare(t.prod); err != nil {
		return nil, err
	}
	env := w.env
	if w.form != nil {
		var url string
		if t.schemas, url, err = w.form.registry(); err != nil {
			return nil, err
		}
		env = append(env, "TIDEWIRE_KAFKA_FORMATS="+topic+"=schema", "TIDEWIRE_SCHEMA_REGISTRY="+url)
	}
	program := b.program(w.old)
	if w.previous {
		program = b.o.Previous
	}
	if w.alsoExposed != "" {
		env = append(env, "TIDEWIRE_KAFKA_TOPICS="+topic+","+w.alsoExposed)
	}
	if t.cluster, err = b.startCluster(program, topic, topic, env); err != nil {
		return nil, err
	}
	for _, n := range t.cluster.List {
		a, err := netip.ParseAddrPort(n.Client)
		if err != nil {
			return nil, err
		}
		if err := t.has(n.Client, a, w.tls); err != nil {
			return nil, err
		}
	}
	return t, nil
}

// has adds a node to the list of servers.
func (t *tidewire) has(host string, addr netip.AddrPort, tlsOfAll *tls.Config) error {
	c, err := namedFor(tlsOfAll, host)
	t.addrs, t.hosts, t.tls = append(t.addrs, addr), append(t.hosts, host), append(t.tls, c)
	return err
}

// nameKeys chooses the keys. A single key is in a partition that the node under test coordinates.
// So this node has the same work in every run, including reading from Kafka and replication.
func (t *tidewire) nameKeys(ours map[int32]string) {
	t.prod.keys = make([][]byte, t.keys)
	for i := range t.prod.keys {
		t.prod.keys[i] = []byte(keyName(i) + t.suffix)
	}
	for i := 0; t.keys == 1 && len(ours) > 0; i++ {
		k := []byte(keyName(i) + t.suffix)
		if ours[bridge.PartitionFor(k, partitions)] != "" {
			t.prod.keys[0] = k
			return
		}
	}
}

// joinTidewire uses a cluster that is already running. All measurements use the same topic, but
// each has its own keys. Otherwise clients could get late records of the previous measurement.
func (b *bench) joinTidewire(ctx context.Context, keys int) (_ *tidewire, err error) {
	b.topics++
	t := &tidewire{feed: feed{keys: keys}, topic: b.o.Topic, suffix: "." + strconv.FormatInt(b.began.Unix(), 36) + "." + strconv.Itoa(b.topics), admin: b.o.Admin, http: http.Client{Timeout: 5 * time.Second, Transport: b.o.AdminTransport}}
	defer func() {
		if err != nil {
			t.close()
		}
	}()
	for _, host := range b.o.Nodes {
		a, err := resolve(ctx, host)
		if err != nil {
			return nil, err
		}
		if err := t.has(host, a, b.o.TLS); err != nil {
			return nil, err
		}
	}
	if b.o.Token != "" {
		t.token = func() string { return b.o.Token }
	}
	if t.prod, err = newProducer(b.o.Brokers, b.o.Kafka, b.o.Topic, b.o.Size, 0); err != nil {
		return nil, err
	}
	if _, err := createTopic(ctx, t.prod.cl, b.o.Topic, partitions, b.o.Create); err != nil {
		return nil, err
	}
	t.nameKeys(nil)
	if b.o.Create {
		return t, t.exposed(ctx)
	}
	return t, nil
}

// exposed waits until every node serves a new topic.
func (t *tidewire) exposed(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, adminWait)
	defer cancel()
	return wait.Poll(ctx, func() error {
		load, err := newLoad(1)
		if err != nil {
			return err
		}
		var all []client
		for node := range t.addrs {
			all = append(all, t.client(node, t.subject(0)))
		}
		return errors.Join(load.open(ctx, all), load.Close())
	})
}

func resolve(ctx context.Context, host string) (netip.AddrPort, error) {
	name, port, err := net.SplitHostPort(host)
	if err != nil {
		return netip.AddrPort{}, fmt.Errorf("node %q: want host:port: %w", host, err)
	}
	n, err := strconv.ParseUint(port, 10, 16)
	if err != nil {
		return netip.AddrPort{}, fmt.Errorf("node %q: want host:port: %w", host, err)
	}
	ips, err := net.DefaultResolver.LookupNetIP(ctx, "ip", name)
	if err != nil {
		return netip.AddrPort{}, fmt.Errorf("node %q: %w", host, err)
	}
	return netip.AddrPortFrom(ips[0].Unmap(), uint16(n)), nil
}

func (t *tidewire) subject(key int) string { return "/" + t.topic + "/" + string(t.prod.keys[key]) }

// clients returns clients for the node under test, or spread over all nodes of a cluster that was
// already running.
func (t *tidewire) clients(n int) []client {
	nodes := len(t.addrs)
	if t.cluster != nil {
		nodes = 1
	}
	out := make([]client, n)
	for i := range out {
		out[i] = t.client(i%nodes, t.subject(keyOf(i, n, t.keys)))
	}
	return out
}

func (t *tidewire) client(node int, subject string) client {
	c := client{dialect: speakTidewire, addr: t.addrs[node], host: t.hosts[node], path: "/ws", tls: t.tls[node], subject: subject, offer: t.offer}
	if t.sdk {
		c.dialect, c.path = speakCentrifuge, centrifugoPath
	}
	if t.token != nil {
		c.token = t.token()
	}
	return c
}

func (t *tidewire) send(n int) error {
	for range n {
		t.prod.produce(t.next())
	}
	return t.prod.err()
}

func (t *tidewire) awaitSent(ctx context.Context) error { return t.prod.flush(ctx) }

// usage returns what the node under test has used. If the cluster was already running, it returns
// the sum of all nodes, from their metrics.
func (t *tidewire) usage() (usage, bool, error) {
	if t.cluster != nil {
		n := t.cluster.List[0]
		m, err := t.metrics(n.Admin)
		if err != nil {
			return usage{}, false, err
		}
		u, err := usageOf(n.Proc.Cmd.Process.Pid)
		u.pauses = pausesIn(m)
		return u, err == nil, err
	}
	var sum usage
	for _, a := range t.admin {
		m, err := t.metrics(a)
		if err != nil {
			return usage{}, false, err
		}
		u, err := usageIn(m)
		if err != nil {
			return usage{}, false, fmt.Errorf("metrics of %s: %w", a, err)
		}
		sum.cpu += u.cpu
		sum.rss += u.rss
	}
	return sum, len(t.admin) > 0, nil
}

// metrics returns the metrics of a node. admin is its admin address, as host:port or a URL.
func (t *tidewire) metrics(admin string) (rig.Metrics, error) {
	if !strings.Contains(admin, "://") {
		admin = "http://" + admin
	}
	resp, err := t.http.Get(strings.TrimSuffix(admin, "/") + "/metrics")
	if err != nil {
		return nil, err
	}
	text, err := io.ReadAll(io.LimitReader(resp.Body, maxMetrics))
	if err = errors.Join(err, resp.Body.Close()); err != nil {
		return nil, fmt.Errorf("metrics of %s: %w", admin, err)
	}
	if resp.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("metrics of %s: HTTP %s: %.200s", admin, resp.Status, bytes.TrimSpace(text))
	}
	return rig.ParseMetrics(text), nil
}

// usageIn returns the CPU time and memory of a process from its metrics.
func usageIn(m rig.Metrics) (usage, error) {
	cpu, known := m["process_cpu_seconds_total"]
	rss, too := m["process_resident_memory_bytes"]
	if !known || !too {
		return usage{}, errors.New("no process_cpu_seconds_total and process_resident_memory_bytes")
	}
	return usage{cpu: time.Duration(cpu * float64(time.Second)), rss: int64(rss)}, nil
}

func (t *tidewire) died() error {
	if t.cluster == nil {
		return nil
	}
	return t.cluster.Died()
}

func (t *tidewire) close() {
	for _, nodes := range []*rig.Nodes{t.edges, t.cluster} {
		if nodes != nil {
			nodes.Close()
			if network, ok := nodes.Network.(*rig.Loopback); ok {
				defer network.Release() // a long run would lack these descriptors for its clients
			}
		}
	}
	if t.schemas != nil {
		_ = t.schemas.Close()
	}
	if t.own != nil {
		deleteTopic(context.Background(), t.own, t.topic)
	}
	if t.prod != nil {
		t.prod.cl.Close()
	}
	t.http.CloseIdleConnections()
}
