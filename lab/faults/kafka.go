package faults

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/tidewire/tidewire/internal/child"
	"github.com/tidewire/tidewire/internal/wait"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/lab/rig"
)

// Kafka is a cluster of three real brokers, which are also controllers. All scenarios of a run use
// the same one.
//
// A broker has a separate listener for each host that connects, because a listener always returns
// the same address to clients, and hosts may need different ones. With proxies every host does.
type Kafka struct {
	net     Network
	version string // as Release returns it
	release kafkatest.Release
	brokers []*broker
	driver  []string // addresses of the brokers for this process
	classes []string // the hosts with their own listener: BROKERS, rig.Driver, and nodes
}

type broker struct {
	id   int
	host string
	dir  string
	log  string
	proc *child.Process // nil: the broker is not running
}

const (
	kafkaBrokers   = 3
	controllerPort = 9093
	listenerPort   = 9100 // port of the first of these listeners
	kafkaReady     = 2 * time.Minute
	kafkaStopGrace = 40 * time.Second
)

// startKafka starts brokers of a release line, with their data in dir. root is the source tree: its
// get-kafka.sh finds the jars. nodes are the hosts that will connect.
func startKafka(ctx context.Context, net Network, root, version, dir string, nodes []string) (*Kafka, error) {
	release, err := kafkatest.FindRelease(root, version)
	if err != nil {
		return nil, err
	}
	k := &Kafka{net: net, version: release.Name(), release: release, classes: append([]string{"BROKERS", rig.Driver}, nodes...)}
	for i := range kafkaBrokers {
		b := &broker{id: i + 1, host: fmt.Sprintf("k%d", i+1)}
		b.dir, b.log = filepath.Join(dir, b.host), filepath.Join(dir, b.host+".log")
		if err := net.Add(b.host); err != nil {
			return nil, err
		}
		k.brokers = append(k.brokers, b)
	}
	if k.driver, err = k.Addrs(rig.Driver); err != nil {
		return nil, err
	}
	for _, b := range k.brokers {
		properties, err := k.properties(b)
		if err == nil {
			err = release.LayOut(b.dir, b.id, properties)
		}
		if err != nil {
			return nil, err
		}
	}
	for i := range k.brokers {
		if err := k.launch(i); err != nil {
			return nil, errors.Join(err, k.Close())
		}
	}
	if err := k.WaitReady(ctx); err != nil {
		return nil, errors.Join(err, k.Close())
	}
	return k, nil
}

// Release returns the version of the brokers.
func (k *Kafka) Release() string { return k.version }

// Addrs returns the addresses of the brokers for a host.
func (k *Kafka) Addrs(from string) ([]string, error) {
	class := slices.Index(k.classes, from)
	if class < 0 {
		return nil, fmt.Errorf("the brokers have no listener for %s", from)
	}
	var out []string
	for _, b := range k.brokers {
		a, err := k.net.Dial(from, b.host, listenerPort+class)
		if err != nil {
			return nil, err
		}
		out = append(out, a)
	}
	return out, nil
}

// Hosts returns the names of the brokers' hosts.
func (k *Kafka) Hosts() []string {
	var out []string
	for _, b := range k.brokers {
		out = append(out, b.host)
	}
	return out
}

// properties returns the configuration of a broker. It is that of a small production cluster with
// three replicas, of which two must have a record before it is acknowledged. Only some timeouts are
// shorter, so that a failure is noticed after seconds instead of a minute.
func (k *Kafka) properties(b *broker) (string, error) {
	var voters, listeners, advertised, protocols []string
	for _, v := range k.brokers {
		a, err := k.net.Dial(b.host, v.host, controllerPort)
		if err != nil {
			return "", err
		}
		voters = append(voters, fmt.Sprintf("%d@%s", v.id, a))
	}
	a, err := k.net.Listen(b.host, controllerPort)
	if err != nil {
		return "", err
	}
	listeners, protocols = append(listeners, "CONTROLLER://"+a), append(protocols, "CONTROLLER:PLAINTEXT")
	for i, class := range k.classes {
		name := strings.ToUpper(class)
		at, err := k.net.Listen(b.host, listenerPort+i)
		if err != nil {
			return "", err
		}
		seen, from := at, class
		if class == "BROKERS" { // brokers connect to each other directly
			from = b.host
		}
		if seen, err = k.net.Dial(from, b.host, listenerPort+i); err != nil {
			return "", err
		}
		listeners = append(listeners, name+"://"+at)
		advertised = append(advertised, name+"://"+seen)
		protocols = append(protocols, name+":PLAINTEXT")
	}
	return fmt.Sprintf(`process.roles=broker,controller
node.id=%d
controller.quorum.voters=%s
controller.listener.names=CONTROLLER
inter.broker.listener.name=BROKERS
listeners=%s
advertised.listeners=%s
listener.security.protocol.map=%s
log.dirs=%s
auto.create.topics.enable=false
default.replication.factor=3
min.insync.replicas=2
offsets.topic.replication.factor=3
offsets.topic.num.partitions=3
transaction.state.log.replication.factor=3
transaction.state.log.min.isr=2
transaction.state.log.num.partitions=3
group.initial.rebalance.delay.ms=0
broker.heartbeat.interval.ms=500
broker.session.timeout.ms=3000
replica.lag.time.max.ms=5000
replica.fetch.wait.max.ms=100
leader.imbalance.check.interval.seconds=10
transaction.abort.timed.out.transaction.cleanup.interval.ms=1000
log.retention.check.interval.ms=1000
log.initial.task.delay.ms=500
log.cleaner.dedupe.buffer.size=8388608
num.network.threads=2
num.io.threads=4
background.threads=2
`, b.id, strings.Join(voters, ","), strings.Join(listeners, ","), strings.Join(advertised, ","), strings.Join(protocols, ","), filepath.Join(b.dir, "log")), nil
}

func (k *Kafka) launch(i int) error {
	b := k.brokers[i]
	java := k.release.Broker(b.dir, "-Xmx512m")
	cmd := k.net.Command(b.host, java[0], java[1:]...)
	cmd.Dir = b.dir
	p, err := child.Start(cmd, b.log)
	b.proc = p
	return err
}

// Stop stops broker i, from 0 to 2, cleanly.
func (k *Kafka) Stop(i int) { k.end(i, func(p *child.Process) { p.Stop(kafkaStopGrace) }) }

// Kill kills broker i.
func (k *Kafka) Kill(i int) { k.end(i, (*child.Process).Kill) }

func (k *Kafka) end(i int, how func(*child.Process)) {
	if p := k.brokers[i].proc; p != nil {
		how(p)
		k.brokers[i].proc = nil
	}
}

// Start starts broker i again. It does not wait until it is ready.
func (k *Kafka) Start(i int) error {
	if k.brokers[i].proc != nil {
		return nil
	}
	return k.launch(i)
}

// Freeze pauses the process of broker i.
func (k *Kafka) Freeze(i int) { k.signal(i, syscall.SIGSTOP) }

// Thaw lets a frozen broker continue.
func (k *Kafka) Thaw(i int) { k.signal(i, syscall.SIGCONT) }

func (k *Kafka) signal(i int, s syscall.Signal) {
	if p := k.brokers[i].proc; p != nil {
		p.Signal(s)
	}
}

// Repair starts the brokers that are not running and waits until all are ready.
func (k *Kafka) Repair(ctx context.Context) error {
	for i, b := range k.brokers {
		if b.proc != nil && !b.proc.Running() {
			b.proc = nil
		}
		k.Thaw(i)
		if err := k.Start(i); err != nil {
			return err
		}
	}
	return k.WaitReady(ctx)
}

// WaitReady waits until every running broker knows the others, and all partitions are in sync on
// them.
func (k *Kafka) WaitReady(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, kafkaReady)
	defer cancel()
	running := 0
	for _, b := range k.brokers {
		if b.proc != nil {
			running++
		}
	}
	for i, b := range k.brokers {
		if b.proc == nil {
			continue
		}
		cl, err := kgo.NewClient(kgo.SeedBrokers(k.driver[i]), kgo.DialTimeout(time.Second), kgo.RequestRetries(0))
		if err != nil {
			return err
		}
		err = wait.Poll(ctx, func() error {
			if !b.proc.Running() {
				return fmt.Errorf("its process ended: see %s", b.log)
			}
			req := kmsg.NewPtrMetadataRequest()
			req.Topics = nil // all topics
			attempt, cancel := context.WithTimeout(ctx, 3*time.Second)
			defer cancel()
			resp, err := cl.SeedBrokers()[0].Request(attempt, req)
			if err != nil {
				return err
			}
			meta := resp.(*kmsg.MetadataResponse)
			if len(meta.Brokers) != running || meta.ControllerID < 0 {
				return fmt.Errorf("it knows of %d of %d brokers", len(meta.Brokers), running)
			}
			for _, t := range meta.Topics {
				for _, p := range t.Partitions {
					if p.Leader < 0 || len(p.ISR) < min(running, len(p.Replicas)) {
						return fmt.Errorf("%s-%d has leader %d and %d copies in sync", *t.Topic, p.Partition, p.Leader, len(p.ISR))
					}
				}
			}
			return nil
		})
		cl.Close()
		if err != nil {
			return fmt.Errorf("broker %s is not ready: %w", b.host, err)
		}
	}
	return nil
}

// Close kills the brokers.
func (k *Kafka) Close() error {
	for i := range k.brokers {
		k.Kill(i)
	}
	return nil
}
