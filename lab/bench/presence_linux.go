package bench

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

const (
	// bystanders is how many clients of the first node get records, and how many hold a key that must stay.
	bystanders = 10
	// teamSize is how many holders have the same first segment.
	teamSize = 100
	// lookEvery is how often the first node is asked how many keys its list has.
	lookEvery = 250 * time.Millisecond
	// ghostsWait limits how long the list may be wrong.
	ghostsWait = 2 * time.Minute
)

// A presenceRun is a measurement whose nodes have a topic of presence too.
type presenceRun struct {
	*measurement
	nodes *tidewire
	admin *kadm.Client
	topic string
}

// presence lets clients hold a key each on the second node, and kills that node. They do not come back.
// Meanwhile clients of the first node get records of another topic.
func (b *bench) presence(ctx context.Context, s *Scenario) (map[string]map[string]float64, error) {
	kafka, err := kgo.NewClient(append([]kgo.Opt{kgo.SeedBrokers(b.brokers...)}, b.o.Kafka...)...)
	if err != nil {
		return nil, err
	}
	defer kafka.Close()
	p := &presenceRun{admin: kadm.NewClient(kafka), topic: fmt.Sprintf("bench-%d-%d-presence", b.began.Unix(), b.topics)}
	if _, err := p.admin.CreateTopic(ctx, partitions, -1, map[string]*string{"cleanup.policy": kadm.StringPtr("compact")}, p.topic); err != nil {
		return nil, fmt.Errorf("create topic %s: %w", p.topic, err)
	}
	defer deleteTopic(ctx, kafka, p.topic)
	p.nodes, err = b.startTidewire(ctx, b.keysOf(s), walls{env: []string{"TIDEWIRE_PRESENCE=" + p.topic}})
	if err != nil {
		return nil, err
	}
	defer p.nodes.close()
	load, err := newLoad(b.o.Threads)
	if err != nil {
		return nil, err
	}
	defer func() { _ = load.Close() }()
	p.measurement = &measurement{b: b, s: s, server: ServerTidewire, sys: p.nodes, load: load}

	v := map[string]float64{}
	if err := p.arrive(ctx, v); err != nil {
		return nil, err
	}
	if err := p.kill(ctx, v); err != nil {
		return nil, err
	}
	return map[string]map[string]float64{ServerTidewire: v}, p.drain(ctx, v, int64(p.sent)*bystanders)
}

// holders returns clients of a node that hold a key each.
func (p *presenceRun) holders(node, count int) []client {
	all := make([]client, count)
	for i := range all {
		all[i] = p.nodes.client(node, fmt.Sprintf("/%s/%d/user-%d", p.topic, i/teamSize, i))
		all[i].holds = true
	}
	return all
}

// arrive connects all clients, and measures the memory of the holders.
func (p *presenceRun) arrive(ctx context.Context, v map[string]float64) error {
	others := p.holders(0, bystanders)
	for range bystanders {
		c := p.nodes.client(0, "/"+p.nodes.topic+"/*")
		c.several = true
		others = append(others, c)
	}
	if err := p.open(ctx, others); err != nil {
		return err
	}
	before, err := p.liveHeaps(ctx)
	if err != nil {
		return err
	}
	count, began := p.b.clientsOf(p.s), time.Now()
	if err := p.open(ctx, p.holders(1, count)); err != nil {
		return err
	}
	v["open_s"] = time.Since(began).Seconds()
	if err := p.awaitKeys(ctx, bystanders+count, func(int) {}); err != nil {
		return err
	}
	v["conns"], v["listed_s"] = float64(count), time.Since(began).Seconds()
	after, err := p.liveHeaps(ctx)
	v["key_heap_bytes"] = (after[0] - before[0]) / float64(count)
	v["holder_bytes"] = (after[1] - before[1]) / float64(count)
	return err
}

// kill measures the usual delay of records, kills the holders' node, and waits until their keys are gone.
func (p *presenceRun) kill(ctx context.Context, v map[string]float64) error {
	p.load.collect()
	cores := p.b.meterCores()
	if err := p.pace(ctx, p.b.o.Duration); err != nil {
		return err
	}
	v["usual_p99_ms"] = millis(p.load.collect().groups[0].quantile(0.99))
	cores.note(v, "usual_")
	before, err := p.written(ctx)
	if err != nil {
		return err
	}
	all, killed := bystanders+p.b.clientsOf(p.s), time.Now()
	p.nodes.cluster.Kill(1)
	var deleting histogram // the failover, half a minute earlier, is not in it
	if err := p.awaitKeys(ctx, bystanders, func(keys int) {
		window := p.load.collect()
		if keys == all {
			v["deleting_from_s"], cores = time.Since(killed).Seconds(), p.b.meterCores()
		} else {
			deleting.merge(&window.groups[0])
		}
	}); err != nil {
		return err
	}
	cores.note(v, "deleting_")
	v["right_s"] = time.Since(killed).Seconds()
	v["deleting_p99_ms"], v["deleting_max_ms"] = millis(deleting.quantile(0.99)), millis(time.Duration(deleting.max))
	after, err := p.written(ctx)
	v["presence_records"] = float64(after - before)
	return err
}

// awaitKeys sends records until the first node's list has so many keys. It calls each with every count.
func (p *presenceRun) awaitKeys(ctx context.Context, want int, each func(keys int)) error {
	for began := time.Now(); ; {
		if err := p.pace(ctx, lookEvery); err != nil {
			return err
		}
		m, err := p.nodes.metrics(p.nodes.cluster.List[0].Admin)
		if err != nil {
			return err
		}
		keys := int(m[`tidewire_state_keys{topic="`+p.topic+`"}`])
		each(keys)
		if keys == want {
			return nil
		}
		if time.Since(began) > ghostsWait {
			return fmt.Errorf("after %v the list has %d keys instead of %d", ghostsWait, keys, want)
		}
	}
}

// written returns how many records the topic of presence has got.
func (p *presenceRun) written(ctx context.Context) (records int64, err error) {
	ends, err := p.admin.ListEndOffsets(ctx, p.topic)
	ends.Each(func(end kadm.ListedOffset) { records += end.Offset })
	return records, errors.Join(err, ends.Error())
}

var heapAlloc = regexp.MustCompile(`\n# HeapAlloc = (\d+)\n`)

// liveHeaps returns the bytes that the first two nodes have in use after a garbage collection.
func (p *presenceRun) liveHeaps(ctx context.Context) (bytes [2]float64, err error) {
	for i := range bytes {
		var profile []byte
		for range 2 { // pools keep their contents over one collection
			profile, err = p.nodes.cluster.Get(ctx, i, "/debug/pprof/heap?gc=1&debug=1")
			if err != nil {
				return bytes, err
			}
		}
		found := heapAlloc.FindSubmatch(profile)
		if found == nil {
			return bytes, errors.New("a profile of the heap has no HeapAlloc")
		}
		bytes[i], _ = strconv.ParseFloat(string(found[1]), 64) // only digits
	}
	return bytes, nil
}
