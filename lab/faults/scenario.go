package faults

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/tidewire/tidewire/internal/mono"
	"github.com/tidewire/tidewire/lab/rig"
	"github.com/tidewire/tidewire/lab/verify"
)

// Scenario is one way to break a cluster.
type Scenario struct {
	Name   string
	Family string // what it breaks; set by Scenarios
	About  string // one line for the report
	Nodes  int    // number of voters; default 3
	Edges  int    // number of edge nodes
	// Spare is how many nodes the scenario may add with Nodes.Join. The clients get their addresses
	// from the start.
	Spare int
	// Slice means that the scenario is short enough for CI.
	Slice bool
	// Silence is the target for how long a subscriber waits for a record while its node is up, and
	// Resume for how long it is without a subscription. Zero: no target.
	Silence, Resume time.Duration
	// Partitions is the number of partitions of the topic, default 6, and Copies the number of
	// replicas, default 3. TopicConfig has other settings of the topic.
	Partitions  int
	Copies      int
	TopicConfig map[string]string
	// Load changes the options of package verify. Env has variables for the nodes.
	Load func(*verify.Options)
	Env  []string
	// Disk is the size of a separate disk for each node, in bytes, which the scenario can fill.
	// With DiskHangs it can also make the disk hang. Zero: a normal folder.
	Disk      int64
	DiskHangs bool
	// Clock gives each node a clock that the scenario can change with setClock.
	Clock bool
	// Old makes all nodes start with an earlier build: the last release, or with Oldest the first one.
	Old, Oldest bool
	// TooOld makes that earlier build the release before the last one.
	TooOld bool
	// Run breaks the cluster while it is under load, and repairs it.
	Run func(ctx context.Context, r *Rig) error
	// Measure, if not nil, returns figures from the history for the report.
	Measure func(r *Rig, h verify.History) []Figure
}

// noState, as the topic of clients with state, says that there are none. With a small cache, nodes
// read from Kafka again and may leave out changes that newer ones have replaced, but the judge
// wants all.
const noState = ""

// Figure is a value that a scenario measured.
type Figure struct {
	Name   string `json:"name"`
	Value  string `json:"value"`
	Target string `json:"target,omitempty"` // what a fast enough machine reaches; empty: none
	Missed bool   `json:"missed,omitempty"` // the target was missed, which does not fail the run
	Breach string `json:"breach,omitempty"` // why the value fails the run; empty: it does not
}

// Rig has what a scenario needs to break a cluster.
type Rig struct {
	Net   Network
	Kafka *Kafka
	Nodes *rig.Nodes // the voters
	Edges *rig.Nodes
	Disks disks // disks of the voters, if the scenario has Disk
	Load  *verify.Driver
	Topic string
	Parts int
	Rand  *rand.Rand    // source of all random choices of the scenario, from the seed
	Brief bool          // repeat no step more than once
	For   time.Duration // duration, for scenarios without a fixed one
	Marks []Mark
	Led   []string // partitions that the broken node coordinated, named as in package verify
	logf  func(format string, args ...any)

	figures []Figure // what Scenario.Run has measured itself

	mu     sync.Mutex
	Events []Event
}

// Event is an action of a scenario, with its time in the history.
type Event struct {
	At   time.Duration
	What string
}

// Mark is a period for which the report shows the longest silence.
type Mark struct {
	Kind     string
	From, To time.Duration
}

// Note logs what the scenario does next. Any goroutine may call it.
func (r *Rig) Note(format string, args ...any) {
	r.mu.Lock()
	defer r.mu.Unlock()
	e := Event{r.Load.Now(), fmt.Sprintf(format, args...)}
	r.Events = append(r.Events, e)
	r.logf("    %7.2fs %s", e.At.Seconds(), e.What)
}

// Sleep waits while the load runs.
func (r *Rig) Sleep(ctx context.Context, d time.Duration) error {
	return mono.Sleep(ctx, d)
}

// Pause sleeps for a random time between two limits.
func (r *Rig) Pause(ctx context.Context, from, to time.Duration) error {
	return r.Sleep(ctx, from+time.Duration(r.Rand.Int64N(int64(to-from))))
}

// Coordinator returns the number of the node that coordinates a random partition.
func (r *Rig) Coordinator(ctx context.Context) (int, error) {
	by, err := r.Nodes.Coordinators(ctx, r.Topic, r.Parts)
	if err != nil {
		return 0, err
	}
	return r.Nodes.Index(by[r.Rand.Int32N(int32(r.Parts))]), nil
}

// Kill kills a node without warning. The page cache keeps what it has written.
func (r *Rig) Kill(i int) {
	r.Note("kill %s", r.Nodes.Name(i))
	r.Nodes.Kill(i)
}

// Some returns k different random nodes.
func (r *Rig) Some(k int) []int { return r.Rand.Perm(r.Nodes.Len())[:k] }

// Others returns the names of all nodes except these.
func (r *Rig) Others(but ...int) []string {
	var out []string
	for i, n := range r.Nodes.Names() {
		if !slices.Contains(but, i) {
			out = append(out, n)
		}
	}
	return out
}

// Isolate cuts nodes off from other hosts in both directions, but not from their clients. If
// minority is set, they count as down until Rejoin.
func (r *Rig) Isolate(from []string, minority bool, nodes ...int) error {
	for _, i := range nodes {
		if minority {
			r.Nodes.Down(i)
		}
		if err := cutBoth(r.Net, []string{r.Nodes.Name(i)}, from); err != nil {
			return err
		}
	}
	return nil
}

// Rejoin repairs the network.
func (r *Rig) Rejoin(ctx context.Context) error {
	if err := r.Net.Heal(); err != nil {
		return err
	}
	return r.Nodes.WaitReady(ctx)
}
