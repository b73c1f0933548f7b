package faults

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"time"

	"github.com/golang-jwt/jwt/v5"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/tidewire/tidewire/internal/child"
	"github.com/tidewire/tidewire/lab/faults/attack"
	"github.com/tidewire/tidewire/lab/rig"
	"github.com/tidewire/tidewire/lab/verify"
)

// Siege has the settings for attacks, and the limits for their effects on honest clients and nodes.
type Siege struct {
	For     time.Duration // duration of each attack; some need longer
	Quiet   time.Duration // time without an attack before it, for comparison
	Warmup  time.Duration // time before that, which is not measured
	Clients int           // number of honest clients
	Rate    int           // records per second for them
	Memory  int64         // limit for a node's resident memory, in bytes
}

// attacks is the name of the family.
const attacks = "Attacks"

// DefaultSiege has the settings of `make faults` and `make abuse`.
var DefaultSiege = Siege{For: 8 * time.Second, Quiet: 15 * time.Second, Warmup: 8 * time.Second, Clients: 1000, Rate: 200, Memory: 512 << 20}

const (
	slowdown = 2 // target for the factor by which an attack increases the latency of honest clients
	// The kernel's memory for TCP may grow by this number of bytes. It has the unread data of a few
	// hundred clients that read nothing.
	kernelBytes = 256 << 20
	// slack is how many more goroutines and file descriptors a node may have after an attack than
	// before. Connections to Kafka and other nodes change in the meantime.
	slack        = 64
	returnTarget = 20 * time.Second // target for the time until then

	// Publishes per second for one user on a node. The default is more than Kafka can write with
	// two cores.
	userPublishes = 50
	// Bytes per second that a node reads from Kafka for clients that resume. The default is more
	// than they can read.
	replayBytes = 8 << 20
	siegeCache  = 32 << 20 // cache of each node: smaller than the archive
	tokenSecret = "of the nodes and clients that are attacked, 64 bytes, no more!!!"
)

// Check returns an error for invalid settings.
func (s Siege) Check() error {
	const least = 3 * time.Second
	switch {
	case s.For < least || s.Quiet < least || s.Warmup < 0:
		return fmt.Errorf("an attack and the time before it each take %v at least", least)
	case s.Clients < 1 || s.Rate < 10 || s.Rate > 10000:
		return fmt.Errorf("%d honest clients and %d records per second: want at least 1 client, and 10 to 10,000 records", s.Clients, s.Rate)
	case s.Memory < 256<<20:
		return errors.New("a node needs at least 256 MiB of memory")
	}
	return nil
}

// Scenarios returns a scenario for each attack.
func (s Siege) Scenarios() []Scenario { return ofFamily(attacks, s.scenarios()) }

func (s Siege) scenarios() (all []Scenario) {
	for _, a := range attack.All() {
		felt := &felt{}
		all = append(all, Scenario{Name: a.Name, About: a.About + "; " + a.Figure,
			Load: s.honest,
			Env: []string{
				"TIDEWIRE_KAFKA_TOPICS=/^f[0-9]+-" + a.Name + "(-archive)?$/", "TIDEWIRE_AUTH=jwt", "TIDEWIRE_AUTH_JWT_SECRET=" + tokenSecret, "TIDEWIRE_COMPRESSION=on",
				"TIDEWIRE_MAX_CONNECTIONS_PER_IP=", // use the default
				fmt.Sprintf("TIDEWIRE_MAX_USER_PUBLISHES_PER_SECOND=%d", userPublishes), fmt.Sprintf("TIDEWIRE_MAX_REPLAY_BYTES_PER_SECOND=%d", replayBytes),
				// A fixed value, because the default depends on the machine's memory.
				fmt.Sprintf("TIDEWIRE_MAX_PENDING_BYTES=%d", s.Memory/8),
				fmt.Sprintf("TIDEWIRE_CACHE_BYTES=%d", siegeCache), fmt.Sprintf("GOMEMLIMIT=%d", s.Memory*3/4),
			},
			Run: func(ctx context.Context, r *Rig) error { return s.attack(ctx, r, a, felt) },
			Measure: func(r *Rig, h verify.History) []Figure {
				return felt.figures(s, a, honestLatency(h, r.Marks), thrownOut(h, r.Marks))
			}})
	}
	return all
}

// honest sets the load: clients that follow one key each and stay connected.
func (s Siege) honest(o *verify.Options) {
	o.KeySubs, o.Rate, o.TxnRate, o.PublishRate, o.Publishers = s.Clients, s.Rate, -1, 5, 1
	o.Roamers, o.SlowSubs, o.Histories, o.CutEvery = -1, -1, -1, -1
	// These clients have rights to one topic.
	o.Token, o.State = tokenOf("honest", o.Topics[0]), noState
}

// tokenOf returns a token that is valid for an hour.
func tokenOf(user string, topics ...string) string {
	var subjects []string
	for _, t := range topics {
		subjects = append(subjects, "/"+t, "/"+t+"/*")
	}
	now := time.Now()
	text, err := jwt.NewWithClaims(jwt.SigningMethodHS256, jwt.MapClaims{
		"sub": user, "iat": now.Unix(), "exp": now.Add(time.Hour).Unix(), "tidewire": map[string]any{"sub": subjects, "pub": subjects[:2]},
	}).SignedString([]byte(tokenSecret))
	if err != nil {
		panic(err) // cannot fail, because the claims and the key are constants
	}
	return text
}

// attack measures the latency without an attack, attacks the nodes, and waits until they have no
// more open than before.
func (s Siege) attack(ctx context.Context, r *Rig, a attack.Attack, f *felt) error {
	*f = felt{counted: map[string]int64{}}
	t, err := r.target(ctx, a)
	// Ignore the error, because the topic may not exist.
	defer func() { _ = r.Kafka.Admin().DeleteTopic(context.WithoutCancel(ctx), t.Archive) }()
	if err != nil {
		return err
	}
	t.For = max(s.For, a.Least)
	mark := func(kind string, d time.Duration) error {
		from := r.Load.Now()
		err := r.Sleep(ctx, d)
		r.Marks = append(r.Marks, Mark{kind, from, r.Load.Now()})
		return err
	}
	if err := errors.Join(r.Sleep(ctx, s.Warmup), mark("quiet", s.Quiet)); err != nil {
		return err
	}
	before, err := r.metrics(ctx)
	if err != nil {
		return err
	}
	f.before = holds(before)
	memory, err := kernelTCP()
	if err != nil {
		return err
	}
	r.Note("%s, for %v", a.Name, t.For)
	var attackers []*child.Process
	defer func() {
		for _, p := range attackers {
			p.Kill()
		}
	}()
	for i := range a.Processes {
		p, err := startAttacker(t, r.attackerLog(i))
		if err != nil {
			return err
		}
		attackers = append(attackers, p)
	}
	attacking, end := context.WithTimeout(ctx, t.For)
	defer end()
	watched := make(chan map[string]float64, 1)
	go func() { watched <- r.watch(attacking, &memory, f) }()
	err = mark("attack", t.For)
	peaks := <-watched
	if err != nil {
		return err
	}
	for i, p := range attackers {
		if err := waitAttacker(p, r.attackerLog(i), f.counted); err != nil {
			return err
		}
	}
	after, err := r.metrics(ctx)
	if err != nil {
		return err
	}
	traces(before, after, peaks, f.counted)
	for i := range after {
		f.nodes += (after[i]["process_cpu_seconds_total"] - before[i]["process_cpu_seconds_total"]) / t.For.Seconds()
	}
	f.others = float64(f.counted[attack.CPU]) / 1000 / t.For.Seconds()
	delete(f.counted, attack.CPU)
	for _, n := range r.Nodes.List {
		peak, err := statusLine(n.Proc.Cmd.Process.Pid, "VmHWM:")
		if err != nil {
			return err
		}
		f.memory = append(f.memory, peak)
	}
	begun := time.Now()
	for f.after = holds(after); !f.back() && time.Since(begun) < rig.StuckTimeout; f.after = holds(after) {
		if err := r.Sleep(ctx, 250*time.Millisecond); err != nil {
			return err
		}
		if after, err = r.metrics(ctx); err != nil {
			return err
		}
	}
	f.returned = time.Since(begun)
	return nil
}

// target returns what the attackers need: an archive topic that is too large for the nodes' caches,
// recorded connections between nodes, and the nodes' addresses.
func (r *Rig) target(ctx context.Context, a attack.Attack) (t attack.Target, err error) {
	t = attack.Target{Attack: a.Name, Processes: a.Processes, Sources: r.Net.Strangers(), Topic: r.Topic, Archive: r.Topic + "-archive", Keys: 50}
	for _, n := range r.Nodes.List {
		t.Clients, t.Cluster = append(t.Clients, n.Client), append(t.Cluster, n.Cluster)
	}
	t.Token = tokenOf("mallory", t.Topic, t.Archive)
	switch a.Name {
	case "never-read", "replays":
		err = r.fill(ctx, t.Archive, t.Keys)
	case "cluster-port":
		t.Recorded, err = r.overhear(ctx)
	}
	return t, err
}

// fill creates a topic that is larger than the nodes' caches. So clients that resume from its start
// need records from Kafka.
func (r *Rig) fill(ctx context.Context, topic string, keys int) error {
	const records, size = 96 << 10, 1 << 10
	if err := r.Kafka.Admin().CreateTopic(ctx, topic, r.Parts, 1, map[string]string{"min.insync.replicas": "1"}); err != nil {
		return err
	}
	if _, err := r.Nodes.Coordinators(ctx, topic, r.Parts); err != nil {
		return err
	}
	value := []byte(`{"p":"` + strings.Repeat("y", size-8) + `"}`)
	return r.Kafka.Admin().Do(ctx, "fill "+topic, func(ctx context.Context, cl *kgo.Client) error {
		var failed atomic.Pointer[error]
		for i := range records {
			cl.Produce(ctx, &kgo.Record{Topic: topic, Key: fmt.Appendf(nil, "k%d", i%keys), Value: value}, func(_ *kgo.Record, err error) {
				if err != nil {
					failed.Store(&err)
				}
			})
		}
		if err := cl.Flush(ctx); err != nil {
			return err
		}
		if err := failed.Load(); err != nil {
			return *err
		}
		return nil
	})
}

// overhear records what a starting node sends to the first node. If that is not allowed, attackers
// repeat their own data instead.
func (r *Rig) overhear(ctx context.Context) ([][]byte, error) {
	first := r.Nodes.List[0]
	ear, err := attack.Listen(r.Net.Device(first.Name), first.Cluster)
	if err != nil {
		r.Note("cannot record what the nodes send to each other: %v", err)
		return nil, nil
	}
	err = errors.Join(r.Nodes.Stop(2), r.Nodes.Start(2), r.Nodes.WaitReady(ctx), r.Nodes.Settled(ctx, r.Topic, r.Parts))
	said := ear.Stop()
	r.Note("recorded %d conversations of the nodes", len(said))
	return said, err
}

// watch returns the highest value of each gauge until ctx ends, and records how much the kernel's
// memory for TCP has grown.
func (r *Rig) watch(ctx context.Context, kernel *int64, f *felt) map[string]float64 {
	peaks := map[string]float64{}
	for ctx.Err() == nil {
		if now, err := kernelTCP(); err == nil {
			f.kernel = max(f.kernel, now-*kernel)
		}
		// Ignore errors: a node may be too busy to answer, and its clients' records show that.
		all, _ := r.metrics(ctx)
		for _, m := range all {
			for name, v := range m {
				peaks[name] = max(peaks[name], v)
			}
		}
		_ = r.Sleep(ctx, time.Second)
	}
	return peaks
}

// AttackerArg is the first argument of an attacker's process. The second is its target.
const AttackerArg = "attacker"

func startAttacker(t attack.Target, log string) (*child.Process, error) {
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	text, err := json.Marshal(t)
	if err != nil {
		return nil, err
	}
	return child.Start(exec.Command(self, AttackerArg, string(text)), log)
}

func (r *Rig) attackerLog(i int) string {
	return filepath.Join(r.Nodes.Dir, fmt.Sprintf("attacker%d.log", i))
}

// waitAttacker waits until an attacker's process has ended, and adds its counts.
func waitAttacker(p *child.Process, log string, counted map[string]int64) error {
	select {
	case <-p.Exited:
	case <-time.After(rig.StuckTimeout):
		return fmt.Errorf("an attacker did not end: see %s", log)
	}
	printed, err := os.ReadFile(log)
	var did map[string]int64
	if err = cmp.Or(p.Err, err); err == nil {
		err = json.Unmarshal(bytes.TrimSpace(printed), &did)
	}
	if err != nil {
		return fmt.Errorf("an attacker: %w: %.300s", err, printed)
	}
	for what, n := range did {
		counted[what] += n
	}
	return nil
}
