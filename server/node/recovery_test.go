package node

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/lab/rig"
)

// TestRecoveryTimes measures how long records are missing after a fault. It fails only if a node or
// the records do not come back at all. It runs only if TIDEWIRE_RECOVERY is set, to the number of
// faults:
//
//	TIDEWIRE_RECOVERY=20 go test ./server/node -run TestRecoveryTimes -v -timeout 30m
//
// Three `tidewire` processes deliver 500 records/s in 6 partitions, 83 in each. One process after
// the other is killed, asked to stop or suspended: TIDEWIRE_RECOVERY_SIGNALS is a list of KILL,
// TERM and STOP. The result is the longest time that a subscriber of another node got no record of
// one partition. Without a fault it is 12 ms. The test also prints what the other nodes logged, in
// milliseconds after the signal. TIDEWIRE_RECOVERY_KAFKA=real uses a real Kafka instead of the
// embedded one.
func TestRecoveryTimes(t *testing.T) {
	strikes, _ := strconv.Atoi(os.Getenv("TIDEWIRE_RECOVERY"))
	if strikes == 0 {
		t.Skip("TIDEWIRE_RECOVERY is not set")
	}
	signals := strings.Split(cmp.Or(os.Getenv("TIDEWIRE_RECOVERY_SIGNALS"), "KILL,TERM,STOP"), ",")
	k := &aKafka{}
	if os.Getenv("TIDEWIRE_RECOVERY_KAFKA") == "real" {
		versions := kafkatest.Versions()
		c := kafkatest.Shared(t, versions[len(versions)-1])
		k.brokers, k.real = c.Brokers(), c
	} else {
		k.brokers = kafkatest.Fake(t).Brokers()
	}
	const partitions = 6
	topic := k.topic(t, partitions, nil)
	nodes := startProcesses(t, k, topic)
	stop := evenly(t, k, topic, partitions, 2*time.Millisecond)
	defer stop()
	for _, name := range signals {
		sig := map[string]syscall.Signal{"KILL": syscall.SIGKILL, "TERM": syscall.SIGTERM, "STOP": syscall.SIGSTOP}[name]
		var all []time.Duration
		for i := range strikes {
			victim := i % nodes.Len()
			if err := nodes.Settled(t.Context(), topic, partitions); err != nil {
				t.Fatal(err)
			}
			var ears []*ear
			for j, n := range nodes.List {
				if j != victim {
					ears = append(ears, listen(t, n.Client, "/"+topic+"/*"))
				}
			}
			eventually(t, "records before the strike", func() bool { return heard(ears, partitions, 5, time.Time{}) })
			at := time.Now()
			proc := nodes.List[victim].Proc
			proc.Signal(sig)
			eventually(t, "new records of all partitions", func() bool { return heard(ears, partitions, 40, at.Add(2*time.Second)) })
			var worst time.Duration
			for _, e := range ears {
				worst = max(worst, e.silence(at.Add(-20*time.Millisecond)))
				e.close()
			}
			all = append(all, worst)
			t.Logf("%s %d of %s: silence %d ms", name, i, nodes.Name(victim), worst.Milliseconds())
			for j, n := range nodes.List {
				if j != victim {
					logSince(t, n, at)
				}
			}
			if sig == syscall.SIGSTOP {
				proc.Kill()
			}
			<-proc.Exited
			nodes.start()
		}
		slices.Sort(all)
		t.Logf("%s: %d times, silence median %d ms, worst %d ms: %v", name, len(all), all[len(all)/2].Milliseconds(), all[len(all)-1].Milliseconds(), all)
	}
}

// evenly writes one record every pace, to each partition in turn.
func evenly(t *testing.T, k *aKafka, topic string, partitions int32, pace time.Duration) (stop func()) {
	keys := make([][]byte, partitions)
	for i, found := 0, int32(0); found < partitions; i++ {
		key := fmt.Appendf(nil, "key-%d", i)
		if p := bridge.PartitionFor(key, partitions); keys[p] == nil {
			keys[p] = key
			found++
		}
	}
	producer := kafkatest.NewProducer(t, k.brokers)
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	wg.Go(func() {
		tick := time.NewTicker(pace)
		defer tick.Stop()
		value := fmt.Appendf(nil, `"%0500d"`, 0)
		for n := 0; ctx.Err() == nil; n++ {
			producer.Client.Produce(ctx, &kafkatest.Record{Topic: topic, Key: keys[n%len(keys)], Value: value}, nil)
			select {
			case <-tick.C:
			case <-ctx.Done():
			}
		}
	})
	return func() { cancel(); wg.Wait() }
}

// ear notes when each record of each partition arrives over one connection.
type ear struct {
	cancel context.CancelFunc
	done   chan struct{}
	mu     sync.Mutex
	at     map[int32][]time.Time
	lost   error
}

func listen(t *testing.T, addr, subject string) *ear {
	t.Helper()
	ctx, cancel := context.WithCancel(context.Background())
	w, err := dialWire(ctx, addr)
	if err == nil {
		_, err = w.ask(ctx, 1, map[string]any{"op": "sub", "subject": subject})
	}
	if err != nil {
		cancel()
		t.Fatal(err)
	}
	e := &ear{cancel: cancel, done: make(chan struct{}), at: map[int32][]time.Time{}}
	go func() {
		defer close(e.done)
		defer w.close()
		for {
			f, err := w.next(ctx)
			if err != nil {
				e.mu.Lock()
				e.lost = err
				e.mu.Unlock()
				return
			}
			if f.Op == "msg" {
				e.mu.Lock()
				e.at[int32(f.Pos[0])] = append(e.at[int32(f.Pos[0])], time.Now())
				e.mu.Unlock()
			}
		}
	}()
	return e
}

func (e *ear) close() { e.cancel(); <-e.done }

// heard reports whether each ear has at least this many records of each partition, and the last of
// them arrived after a given time.
func heard(ears []*ear, partitions, records int, after time.Time) bool {
	for _, e := range ears {
		e.mu.Lock()
		ok := len(e.at) == partitions
		for _, at := range e.at {
			ok = ok && len(at) >= records && at[len(at)-1].After(after)
		}
		e.mu.Unlock()
		if !ok {
			return false
		}
	}
	return true
}

// silence returns the longest time between two records of one partition after a given time.
func (e *ear) silence(from time.Time) (worst time.Duration) {
	e.mu.Lock()
	defer e.mu.Unlock()
	for _, at := range e.at {
		for i := 1; i < len(at); i++ {
			if at[i].After(from) {
				worst = max(worst, at[i].Sub(at[i-1]))
			}
		}
	}
	return worst
}

// logSince prints what a node logged in the three seconds after a given time, each line with its
// milliseconds.
func logSince(t *testing.T, n *rig.Node, from time.Time) {
	log, err := os.ReadFile(n.Log)
	if err != nil {
		t.Fatal(err)
	}
	from = from.Truncate(time.Millisecond) // as in the log
	for line := range bytes.Lines(log) {
		var l struct{ Time time.Time }
		_ = json.Unmarshal(line, &l) // a line without a time is left out
		if d := l.Time.Sub(from); d >= 0 && d < 3*time.Second {
			t.Logf("    %s %4d %s", n.Name, d.Milliseconds(), bytes.TrimSpace(line))
		}
	}
}
