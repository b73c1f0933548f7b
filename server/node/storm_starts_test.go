package node

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/tidewire/tidewire/internal/testutil/race"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
)

// Readers start, end and start again while their records are written. Each round is about a new job, whose records are
// written in three phases: before its readers start, while they start, and when all are live. No reader may miss a
// record, get one twice or go back to an older one. On the node that has acknowledged the first phase, it must have
// that phase at `live` (I12).
func TestStormOfStarts(t *testing.T) {
	t.Parallel()
	simnet.Seeds(t, 3, func(t *testing.T, seed uint64) {
		s := newStartStorm(t, seed)
		for round := range race.Less(120, 10) {
			if s.play(fmt.Sprint("job", round)); t.Failed() {
				return
			}
		}
	})
}

const (
	readersOfAJob = 16
	// startStep is what a message takes in simnet. Delays are multiples of it, so that a start and a record often reach a
	// node at the same instant of virtual time, where their goroutines race.
	startStep = 100 * time.Microsecond
	// keyless stands for the row of a record without a key.
	keyless = "-"
)

var jobRows = []string{"a", "b", "c", "d"}

// A jobRecord is a record of a job. Its number n grows with each write.
type jobRecord struct {
	row                 string
	n                   int
	isOpen, isTombstone bool
}

// A job is the plan of a round.
type job struct {
	name                  string
	before, during, after []jobRecord
	crowdDelay            time.Duration // It is about what the second phase needs to reach a node.
}

type startStorm struct {
	*aCluster
	rng     *rand.Rand
	writers []*talk                // There is one for each node.
	wires   [readersOfAJob][]*wire // Each reader keeps its connection to each node from round to round.
}

func newStartStorm(t *testing.T, seed uint64) *startStorm {
	rng := rand.New(rand.NewPCG(seed, 12))
	s := &startStorm{aCluster: jobsCluster(t, 2+rng.IntN(5)), rng: rng}
	for i, a := range s.nodes {
		s.net.Slow("broker1", string(a.cfg.NodeID), time.Duration(rng.IntN(3))*startStep)
		s.writers = append(s.writers, dial(t, s.addr(i)))
		for reader := range s.wires {
			w, err := dialWire(t.Context(), s.addr(i))
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(w.close)
			s.wires[reader] = append(s.wires[reader], w)
		}
	}
	return s
}

func (s *startStorm) newJob(name string) *job {
	j, n := &job{name: name, crowdDelay: time.Duration(5+s.rng.IntN(7)) * startStep}, 0
	record := func(row string) jobRecord {
		n++
		return jobRecord{row: row, n: n, isOpen: s.rng.IntN(4) > 0}
	}
	for range s.rng.IntN(2) * (1 + s.rng.IntN(3)) {
		j.before = append(j.before, record(pick(s.rng, append(jobRows, keyless))))
	}
	if len(j.before) > 0 && j.before[0].row != keyless && s.rng.IntN(2) == 0 {
		j.before = append(j.before, jobRecord{row: j.before[0].row, isTombstone: true})
	}
	for _, row := range append(jobRows, keyless) {
		j.during = append(j.during, record(row))
	}
	s.rng.Shuffle(len(j.during), func(a, b int) { j.during[a], j.during[b] = j.during[b], j.during[a] })
	for _, row := range append(jobRows, keyless) {
		last := record(row)
		last.isOpen = true
		j.after = append(j.after, last)
	}
	return j
}

func (s *startStorm) play(name string) {
	j := s.newJob(name)
	home := s.rng.IntN(len(s.nodes))
	s.slowReplication(time.Duration(len(j.before)) * startStep) // Only a node that is behind can break I12.
	for _, record := range j.before {
		s.writeAndWait(home, j, record)
	}
	ctx, cancel := context.WithTimeout(s.t.Context(), waitTime)
	defer cancel()
	var live, done sync.WaitGroup
	for i := range readersOfAJob {
		r := s.newReader(j, home, s.wires[i])
		live.Add(1)
		r.onLive = sync.OnceFunc(live.Done)
		done.Go(func() {
			defer r.onLive()
			if err := r.run(ctx); err != nil {
				s.t.Errorf("%s: %v\nwritten: %+v\nreceived:\n%s", r, err, *j, strings.Join(r.log, "\n"))
			}
		})
	}
	defer done.Wait()
	s.writeAll(s.rng.IntN(len(s.nodes)), j, j.during)
	live.Wait()
	s.writeAll(s.rng.IntN(len(s.nodes)), j, j.after)
}

func (j *job) subjectOf(r jobRecord) string {
	if r.row == keyless {
		return "/jobs"
	}
	return "/jobs/" + j.name + "/" + r.row
}

func (j *job) valueOf(r jobRecord) string {
	return fmt.Sprintf(`{"n":%d,"job":%q,"open":%t,"tags":[%[2]q,"all"]}`, r.n, j.name, r.isOpen)
}

// writeAndWait publishes a record over a WebSocket or HTTP, with either ack.
func (s *startStorm) writeAndWait(node int, j *job, r jobRecord) {
	ack := pick(s.rng, []string{"kafka", "kafka", "replicated"})
	if r.isTombstone || s.rng.IntN(3) > 0 {
		fields := `,"ack":` + quoted(ack)
		if !r.isTombstone {
			fields += `,"data":` + j.valueOf(r)
		}
		s.writers[node].pub(j.subjectOf(r), fmt.Sprint(j.name, "-", r.n), fields)
		return
	}
	query := url.Values{"subject": {j.subjectOf(r)}, "ack": {ack}}
	res, err := http.Post("http://"+s.addr(node)+"/publish?"+query.Encode(), "application/json", strings.NewReader(j.valueOf(r)))
	if err != nil {
		s.t.Fatal(err)
	}
	if _ = res.Body.Close(); res.StatusCode != http.StatusOK {
		s.t.Fatalf("POST /publish: %s", res.Status)
	}
}

// writeAll publishes records a step apart, and then waits for their answers.
func (s *startStorm) writeAll(node int, j *job, records []jobRecord) {
	k := s.writers[node]
	k.ask(`"op":"ping"`) // This renews the connection's time limit.
	for i, r := range records {
		k.raw(fmt.Sprintf(`{"op":"pub","subject":%q,"mid":"%s-%d","data":%s,"id":%d}`, j.subjectOf(r), j.name, r.n, j.valueOf(r), 1_000_000+i))
		time.Sleep(startStep)
	}
	for range records {
		k.want("acked")
	}
}

// newReader chooses how a reader starts.
func (s *startStorm) newReader(j *job, home int, wires []*wire) *startReader {
	r := &startReader{cluster: s.aCluster, job: j, wires: wires, node: home, options: map[string]any{}, last: map[string]int{}}
	if s.rng.IntN(5) == 0 {
		r.node = s.rng.IntN(len(s.nodes))
	}
	r.isAtHome, r.nextNode = r.node == home, s.rng.IntN(len(s.nodes))
	r.delay = time.Duration(s.rng.IntN(12)) * startStep
	if len(j.before) == 0 { // Starts that arrive together queue for the CPU, which gives a record time to get between.
		r.delay = j.crowdDelay
	}
	r.route = pick(s.rng, []string{"ws", "ws", "ws", "sse", "sse", "http"})
	r.endsAt = pick(s.rng, []string{"", "", "subbed", "msg", "live"})

	start := pick(s.rng, []string{"plain", "history", "history", "history", "cache", "since", "list", "list", "page"})
	if r.route == "http" && (start == "plain" || start == "cache") {
		start = "history"
	}
	switch start {
	case "history":
		r.options["history"] = 20
	case "cache":
		r.options["history"] = -1
	case "since":
		r.options["since"] = "1h"
	case "page":
		r.options["limit"], r.options["order"] = 10, pick(s.rng, []string{"key", "-key", "-changed"})
		fallthrough
	case "list":
		r.options["state"], r.isList = true, true
	}
	r.isPlain = start == "plain"

	row := pick(s.rng, jobRows)
	kinds := []string{"/jobs/JOB/ROW", "/jobs/JOB/*", "/jobs/JOB/*", "/byjob/JOB/*", "/byjob/JOB/JOB/ROW"}
	if start != "page" { // A page of the whole topic may end before the job's rows.
		kinds = append(kinds, "/jobs/*")
	}
	if !r.isList {
		kinds = append(kinds, "/jobs", "/bytag/JOB/*")
	}
	kind := pick(s.rng, kinds)
	r.subject = strings.NewReplacer("JOB", j.name, "ROW", row).Replace(kind)
	switch {
	case strings.HasSuffix(kind, "ROW"):
		r.rows = []string{row}
	case kind == "/jobs":
		r.rows = []string{keyless}
	case kind == "/jobs/*" && !r.isList:
		r.rows = append(jobRows, keyless)
	default:
		r.rows = jobRows
	}

	var conditions []string
	if !strings.Contains(kind, "JOB") {
		conditions = append(conditions, "job="+j.name)
	}
	if r.wantsOpen = s.rng.IntN(3) == 0; r.wantsOpen {
		conditions = append(conditions, "open=true")
	}
	if conditions != nil {
		r.options["filter"] = strings.Join(conditions, ",")
	}
	if r.conflates = strings.Contains(kind, "JOB") && s.rng.IntN(5) == 0; r.conflates {
		r.options["conflate_ms"] = 20
	}
	return r
}
