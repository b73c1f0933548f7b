package node

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/tidewire/tidewire/internal/wait"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
)

// TestFailoverWithMirrorMaker follows docs/failover.md with two real Kafkas, the real MirrorMaker 2 and tidectl.
func TestFailoverWithMirrorMaker(t *testing.T) {
	if os.Getenv("TIDEWIRE_TEST_MIRRORMAKER") == "" {
		t.Skip("make failover runs it")
	}
	tidectl := filepath.Join(t.TempDir(), "tidectl")
	if out, err := exec.Command("go", "build", "-o", tidectl, "../../cmd/tidectl").CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	t.Run("default", func(t *testing.T) { failOverWithMirrorMaker(t, tidectl, false) })
	t.Run("exactly once", func(t *testing.T) { failOverWithMirrorMaker(t, tidectl, true) })
}

func failOverWithMirrorMaker(t *testing.T, tidectl string, isExactlyOnce bool) {
	const mirrorID = "dGlkZXdpcmUtdGVzdC0wMg"
	// Three JVMs may starve each other, and a broker that misses its heartbeats would give up its partitions.
	patient := map[string]string{"broker.session.timeout.ms": "120000"}
	first, second := kafkatest.Start(t, kafkatest.Options{Config: patient}), kafkatest.Start(t, kafkatest.Options{Config: patient, ClusterID: mirrorID})
	mirror := &aKafka{brokers: second.Brokers(), real: second}
	r := startFailoverRun(t, &aKafka{brokers: first.Brokers(), real: first})
	for partition := range failoverTopics[failoverEvents] { // So the mirror has other offsets.
		first.DeleteRecords(failoverEvents, partition, 100)
	}
	time.Sleep(2 * time.Second)
	r.readers["offline"].goOffline()

	stopMirrorMaker := startMirrorMaker(t, first, second, r.group, isExactlyOnce)
	commits := kadm.NewClient(mirror.client(t))
	wait.Within(5*time.Minute)(t, "MirrorMaker to translate the group's offsets", func() bool {
		offsets, err := commits.FetchOffsets(t.Context(), r.group)
		// A cluster without disks needs the metadata too.
		return err == nil && len(offsets[failoverEvents]) == failoverTopics[failoverEvents] && strings.HasPrefix(offsets[failoverEvents][0].Metadata, "tw1:")
	})
	time.Sleep(5 * time.Second)
	rehearsal, err := exec.Command(tidectl, "failover", "-dry-run", "-brokers", mirror.brokers[0], "-admin", r.nodes[1].cfg.AdminListen).CombinedOutput()
	t.Logf("the rehearsal:\n%s", rehearsal)
	if err != nil || strings.Contains(string(rehearsal), "warning") {
		t.Fatalf("the rehearsal finds fault with a good mirror: %v", err)
	}

	// One backend is switched too early.
	const early = 10
	backend := kafkatest.NewManualProducer(t, mirror.brokers)
	for i := range early {
		backend.Produce(&kafkatest.Record{Topic: failoverEvents, Key: []byte("early"), Value: fmt.Appendf(nil, `"early %d"`, i)})
	}
	r.readers["behind"].goOffline()
	r.losesAnswers.Store(true)
	time.Sleep(5 * time.Second)

	stopMirrorMaker() // So the mirror lags.
	time.Sleep(time.Second)
	first.KillBroker(0)
	r.stopLoad()
	time.Sleep(3 * time.Second)

	r.mirrored = kafkatest.ReadCommitted(t, mirror.brokers, failoverEvents)
	lacks, mirrored := 0, countValues(r.mirrored)
	for _, text := range r.readers["current"].texts() {
		if mirrored[`"`+text+`"`] == 0 {
			lacks++
		}
	}
	r.startLoad(mirror)
	var stopping sync.WaitGroup
	for i := range r.nodes {
		stopping.Go(func() { r.stop(i) })
	}
	stopping.Wait()
	for i := range r.nodes {
		r.restartWith(i, mirror)
	}
	r.nodes[0].awaitRefusal(t, mirrorID)
	movedAt := time.Now()
	out, err := exec.Command(tidectl, "failover", "-to", mirrorID, "-o", "json", "-admin", r.nodes[0].cfg.AdminListen).CombinedOutput()
	t.Logf("tidectl failover took %v:\n%s", time.Since(movedAt).Round(time.Millisecond), out)
	if err != nil {
		t.Fatal(err)
	}

	result := r.finish(mirror, movedAt)
	t.Logf("the mirror had %d records. Nobody misses one. Duplicates: %v. Of %d waiting publishes, %d had been mirrored; each is in the mirror once",
		len(r.mirrored), result.duplicates, result.waiting, result.found)
	plans, _ := parsePlans(bytes.NewReader(out))
	plan := plans[failoverEvents]
	t.Logf("planned and seen: %d and %d duplicates, %d and %d records missing in the mirror, a surplus of %d and %d",
		plan.Duplicates, result.duplicates["current"], plan.Lacks, lacks, plan.Surplus, early)
	// A publish that the mirror lacks, and whose answer was lost, is written again. The subscriber has it from the first Kafka.
	rewritten := result.duplicates["current"] - int(plan.Duplicates)
	if rewritten < 0 || rewritten > result.waiting-result.found || int(plan.Lacks) != lacks || plan.Surplus != early {
		t.Error("the plan differs from what the subscriber has got")
	}
	if len(result.past) > 0 || result.found == 0 {
		t.Errorf("want no records from before the cluster's start, and a waiting publish that was mirrored: %+v", result)
	}
}

// startMirrorMaker runs MirrorMaker 2 with the settings in docs/failover.md.
func startMirrorMaker(t *testing.T, from, to *kafkatest.Cluster, group string, isExactlyOnce bool) (stop func()) {
	page, err := os.ReadFile("../../docs/failover.md")
	if err != nil {
		t.Fatal(err)
	}
	block := regexp.MustCompile("(?s)```properties\n(.*?)```").FindSubmatch(page)
	if block == nil {
		t.Fatal("docs/failover.md has no settings for MirrorMaker")
	}
	settings := strings.NewReplacer("kafka-a:9092", from.Brokers()[0], "kafka-b:9092", to.Brokers()[0], "= tidewire", "= "+group).Replace(string(block[1]))
	for _, topic := range []string{"", "checkpoints.topic.", "heartbeats.topic.", "offset-syncs.topic.", "offset.storage.", "status.storage.", "config.storage."} {
		settings += topic + "replication.factor = 1\n"
	}
	settings += "refresh.groups.interval.seconds = 5\noffset.storage.partitions = 1\nstatus.storage.partitions = 1\n"
	if isExactlyOnce {
		settings += "mirror.exactly.once.source.support = enabled\ndedicated.mode.enable.internal.rest = true\nlisteners = http://127.0.0.1:0\n"
	}
	file := filepath.Join(t.TempDir(), "mm2.properties")
	if err := os.WriteFile(file, []byte(settings), 0o600); err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command("../../testdata/kafka/mirrormaker.sh", file)
	var log strings.Builder
	cmd.Stdout, cmd.Stderr = &log, &log
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	stop = sync.OnceFunc(func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
	})
	t.Cleanup(func() {
		if stop(); t.Failed() {
			t.Logf("MirrorMaker's log ends with:\n%s", log.String()[max(0, log.Len()-4000):])
		}
	})
	return stop
}
