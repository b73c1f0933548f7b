package attack

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kfake"
	"golang.org/x/sys/unix"

	"github.com/tidewire/tidewire/internal/secret"
	"github.com/tidewire/tidewire/internal/testutil/tokentest"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/lab/e2e/nodetest"
	"github.com/tidewire/tidewire/lab/verify"
	"github.com/tidewire/tidewire/server/config"
	"github.com/tidewire/tidewire/wsedge"
	"github.com/tidewire/tidewire/wsedge/jwtauth"
)

const (
	waitTime    = time.Minute
	tokenSecret = "of the nodes and clients that are attacked, 64 bytes, no more!!!"
)

// token returns a token for a user who may subscribe to the topics prices and archive, and publish
// to prices.
func token(user string) string {
	now := time.Now()
	return tokentest.HS256(tokenSecret, tokentest.Claims{"sub": user, "iat": now.Unix(), "exp": now.Add(time.Hour).Unix(),
		"tidewire": map[string]any{"sub": []string{"/prices", "/prices/*", "/archive/*"}, "pub": []string{"/prices", "/prices/*"}}})
}

// sources returns the attackers' addresses. Honest clients have another one.
func sources() (addrs []string) {
	for i := range 16 {
		addrs = append(addrs, fmt.Sprintf("127.0.32.%d", i+1))
	}
	return addrs
}

// Each attack does what it describes. Meanwhile, the node's honest clients get all their records in
// order. How fast they get them is not checked.
func TestAttacks(t *testing.T) {
	const keys = 3
	brokers := kafkatest.Fake(t, kfake.SeedTopics(6, "prices", "archive")).Brokers()
	var cluster string
	n := nodetest.Serve(t, 1, brokers, "prices,archive", func(c *config.Config) {
		c.ClusterSecret, c.Compression = secret.Of("of the nodes that strangers try to reach 4711"), wsedge.CompressAll
		c.Auth = &jwtauth.Config{Secret: func() []byte { return []byte(tokenSecret) }, Claim: "tidewire", MaxLifetime: 720 * time.Hour}
		cluster = c.ClusterListen
	})[0]
	target := Target{Sources: sources(), Clients: []string{n.Addr()}, Cluster: []string{cluster}, Token: token("mallory"), Topic: "prices", Archive: "archive",
		Keys: keys, Processes: 50}
	producer := kafkatest.NewProducer(t, brokers)
	for i := range 3 * keys {
		producer.Produce(&kafkatest.Record{Topic: "archive", Key: fmt.Appendf(nil, "k%d", i%keys), Value: []byte("1")})
	}
	honest, err := verify.New(verify.Options{Nodes: target.Clients, Brokers: brokers, Topics: []string{"prices"}, Token: token("honest"), Duration: time.Hour,
		KeySubs: 100, PublishRate: 5, Publishers: 1, Roamers: -1, SlowSubs: -1, Histories: -1, CutEvery: -1, Settle: waitTime})
	if err != nil {
		t.Fatal(err)
	}
	ctx, end := context.WithCancel(t.Context())
	defer end()
	var history verify.History
	ended := make(chan error, 1)
	go func() {
		var err error
		history, err = honest.Run(ctx)
		ended <- err
	}()
	select {
	case err := <-ended:
		t.Fatal(err)
	case <-honest.Loading():
	}

	want := map[string][]string{ // what each attack must count; it needs all of them
		"half-open":     {"connections", "held at the end"},
		"slow-headers":  {"connections"},
		"never-read":    {"connected"},
		"pings":         {"connected", "pings"},
		"bad-frames":    {"closed 4009", "error bad_request", "error bad_subject"},
		"random-subs":   {"subscriptions asked for"},
		"replays":       {"resumes", "replays to the end"},
		"fragments":     {"closed 1009"},
		"bombs":         {"closed 1009"},
		"wrong-mask":    {"connected", "closed 1002"},
		"reserved-bits": {"closed 1002"},
		"connects":      {"connected"},
		"big-tokens":    {"answered 431", "error unauthenticated"},
		"publishes":     {"acked"},
		"cluster-port":  {"rubbish", "silent", "said again", "TLS without a proof"},
	}
	// All attacks run at once, even on few processors: they mostly wait.
	var wg sync.WaitGroup
	for _, a := range All() {
		wg.Go(func() {
			to := target
			to.Attack = a.Name
			did, lacks := map[string]int64{}, want[a.Name]
			if len(lacks) == 0 {
				t.Errorf("%s: no entry says what it must count", a.Name)
			}
			// A slow machine needs longer attacks. But "held at the end" counts what an attack
			// still holds when it ends, which may be nothing after a long one. So short and long
			// attacks take turns.
			begun := time.Now()
			for again := 0; len(lacks) > 0 && time.Since(begun) < waitTime; again++ {
				to.For = 2500 * time.Millisecond << (again % 3)
				more, err := attack(t.Context(), to)
				if err != nil {
					t.Errorf("%s: %v", a.Name, err)
					return
				}
				for what, n := range more {
					did[what] += n
				}
				lacks = slices.DeleteFunc(lacks, func(what string) bool { return did[what] > 0 })
			}
			if len(lacks) > 0 {
				t.Errorf("%s: no %q: %v", a.Name, lacks, did)
			}
		})
	}
	wg.Wait()
	end()
	if err := <-ended; err != nil {
		t.Fatal(err)
	}
	r := verify.Judge(history)
	if !r.Clean() || !history.Settled || r.Delivered == 0 {
		t.Errorf("honest clients: %d delivered, settled %v, %v", r.Delivered, history.Settled, r.Breaches)
	}
	for _, s := range history.Subscribers {
		for _, e := range s.Events {
			if e.Kind == verify.Disconnect && e.Detail.By != verify.Ours {
				t.Errorf("%s lost its connection: %+v", s.Name, e.Detail)
			}
		}
	}
}

// All threads of attackers have the lowest priority: they run only when no other thread wants the
// processor.
func TestAttackersHaveTheLowestPriority(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), waitTime)
	defer cancel()
	target, err := json.Marshal(Target{Attack: "connects", Sources: sources(), Clients: []string{"127.0.0.1:1"}, For: time.Minute, Processes: 1})
	if err != nil {
		t.Fatal(err)
	}
	var out, errs bytes.Buffer
	cmd := exec.CommandContext(ctx, os.Args[0], "attacker", string(target))
	cmd.Stdout, cmd.Stderr = &out, &errs
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	defer func() { _ = cmd.Wait() }()
	defer func() { _ = cmd.Process.Kill() }()
	for {
		tasks, err := threads(fmt.Sprint(cmd.Process.Pid))
		high := 0
		for _, id := range tasks {
			attr, err := unix.SchedGetAttr(id, 0)
			if err != nil || attr.Policy != unix.SCHED_IDLE || attr.Nice != 19 {
				high++
			}
		}
		if err == nil && len(tasks) > 2 && high == 0 {
			return
		}
		select {
		case <-ctx.Done():
			t.Fatalf("%d of %d threads are not of the lowest priority: %v %s", high, len(tasks), err, &errs)
		case <-time.After(10 * time.Millisecond):
		}
	}
}

// An attacker's process prints what it did as one line of JSON. How long it takes until it has done
// something depends on the machine: it runs only when no other thread wants the processor.
func TestAttackerReports(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), waitTime)
	defer cancel()
	for d := 200 * time.Millisecond; ; d *= 2 {
		target, err := json.Marshal(Target{Attack: "connects", Sources: sources(), Clients: []string{"127.0.0.1:1"}, For: d, Processes: 1})
		if err != nil {
			t.Fatal(err)
		}
		out, err := exec.CommandContext(ctx, os.Args[0], "attacker", string(target)).Output()
		if err != nil {
			t.Fatalf("%v after %v, %q", err, d, out)
		}
		var did map[string]int64
		if err := json.Unmarshal(out, &did); err != nil || strings.Count(string(out), "\n") != 1 {
			t.Fatalf("%v: %q", err, out)
		}
		if _, ok := did[CPU]; !ok {
			t.Fatalf("no processor time: %v", did)
		}
		if did["not connected"] > 0 {
			return
		}
	}
}
