package bench

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"
)

// Until Java has compiled the code that Kafka uses most, Kafka needs up to three times the CPU, and its compiler takes a whole core.
const (
	warmupWindow = 5 * time.Second
	// Kafka is warm when its CPU in steadyWindows windows differs by at most the factor steadySpread, and its compiler is idle.
	steadyWindows = 3
	steadySpread  = 1.15
	// idleCompiler is the share of a core below which the compiler counts as idle.
	idleCompiler = 0.03
	// maxRecompile limits how long a measurement waits for the compiler.
	maxRecompile = 15 * time.Second
)

// kafkaLoad is the CPU of Kafka in a window, in cores.
type kafkaLoad struct{ total, compiler float64 }

// isWarm reports whether the last windows show a warm Kafka. A steady total is not enough: so is that of a compiler that never rests.
func isWarm(windows []kafkaLoad) bool {
	if len(windows) < steadyWindows {
		return false
	}
	var totals []float64
	for _, w := range windows[len(windows)-steadyWindows:] {
		totals = append(totals, w.total)
	}
	return slices.Max(totals) <= steadySpread*slices.Min(totals) && windows[len(windows)-1].compiler < idleCompiler
}

// warmKafka gives Kafka the work of the scenarios until it is warm: small requests of a producer, of nodes and of a plain consumer.
func (b *bench) warmKafka(ctx context.Context) (err error) {
	b.o.Progress("Kafka warms up until its CPU is steady, for at most %v", b.o.KafkaWarmup)
	restore, err := b.shareProcessors()
	if restore != nil {
		defer func() { err = errors.Join(err, restore()) }()
	}
	if err != nil {
		return err
	}
	s := &Scenario{Name: "warm-up", Keys: 2000, Rate: 2000}
	sys, err := b.startTidewire(ctx, s.Keys, walls{})
	if err != nil {
		return err
	}
	defer sys.close()
	plain, err := startConsumer(ctx, b.brokers, b.o.Kafka, sys.topic, func() { _ = sys.send(partitions) })
	if err != nil {
		return err
	}
	defer plain.close()
	m, began := &measurement{b: b, s: s, sys: sys}, time.Now()
	for windows := []kafkaLoad{}; !isWarm(windows); {
		if time.Since(began) > b.o.KafkaWarmup {
			b.problem("Kafka's CPU was not steady after %v, so runs may differ much: does something else run on this machine?", b.o.KafkaWarmup)
			break
		}
		load, err := m.kafkaLoadAt(ctx, s.Rate, warmupWindow)
		if err != nil {
			return err
		}
		b.o.Progress("  Kafka takes %.2f cores, its compiler %.2f of them", load.total, load.compiler)
		windows = append(windows, load)
	}
	b.report.Settings["Kafka's warm-up"] = time.Since(began).Round(time.Second).String()
	return nil
}

// warmUp sends records for Options.Warmup, and then while Kafka's compiler works: a new topic or client makes it compile some code again.
func (m *measurement) warmUp(ctx context.Context, rate float64) error {
	load, err := m.kafkaLoadAt(ctx, rate, m.b.o.Warmup)
	for began := time.Now(); err == nil && load.compiler >= idleCompiler && time.Since(began) < maxRecompile; {
		load, err = m.kafkaLoadAt(ctx, rate, time.Second)
	}
	return err
}

// kafkaLoadAt sends records for some time. The load is zero if the bench has not started Kafka.
func (m *measurement) kafkaLoadAt(ctx context.Context, rate float64, d time.Duration) (kafkaLoad, error) {
	before, err1 := m.b.kafkaUsage()
	err2 := m.flow(ctx, rate, d)
	after, err3 := m.b.kafkaUsage()
	return kafkaLoad{float64(after.cpu-before.cpu) / float64(d), float64(after.compiler-before.compiler) / float64(d)}, errors.Join(err1, err2, err3)
}

// compilerTime returns the CPU time of a JVM's compiler threads.
func compilerTime(pid int) (sum time.Duration) {
	for _, tid := range threadsOf([]int{pid}) {
		stat, _ := os.ReadFile(fmt.Sprintf("/proc/%d/task/%d/stat", pid, tid)) // The thread may have ended.
		// Linux cuts a name such as "C2 CompilerThread0" to 15 bytes.
		if cpu, err := parseStat(stat); err == nil && bytes.Contains(stat, []byte(" CompilerThre)")) {
			sum += cpu
		}
	}
	return sum
}
