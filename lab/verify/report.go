package verify

import (
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/tidewire/tidewire/lab/rig"
)

// Kind is a kind of breach: a promise that was not kept.
type Kind string

const (
	Lost        Kind = "lost"             // a subscriber lacks a record that Kafka has
	Undeclared  Kind = "loss-undeclared"  // no gap reported a record that Kafka lost
	FalseLoss   Kind = "loss-false"       // a record was reported as lost, but was not
	Repeated    Kind = "repeated"         // a subscriber got a record twice
	Doubled     Kind = "doubled"          // a subscriber got both records of a repeated publish
	OutOfOrder  Kind = "out-of-order"     // a record came after one with a higher position
	Disagree    Kind = "disagree"         // two positions for a record, or two records for one
	Phantom     Kind = "phantom"          // an aborted record, or one that nobody wrote
	Damaged     Kind = "damaged"          // a wrong value, subject or key
	AckedLost   Kind = "acked-missing"    // an acknowledged publish is not at its offset
	AckedTwice  Kind = "acked-doubled"    // one coordinator acknowledged a message as two records
	WrongAnswer Kind = "protocol"         // the node violated the protocol
	TooSilent   Kind = "silence-limit"    // Limits.Silence was exceeded
	TooLate     Kind = "resume-limit"     // Limits.Resume was exceeded
	NeverThere  Kind = "never-subscribed" // the subscriber never got a subscription
)

// Kinds lists all kinds, in the order of a report.
var Kinds = []Kind{Lost, Undeclared, FalseLoss, Repeated, Doubled, OutOfOrder, Disagree, Phantom, Damaged, AckedLost,
	AckedTwice, WrongAnswer, NeverThere, TooSilent, TooLate}

// Breach is a promise that was not kept.
type Breach struct {
	Kind       Kind          `json:"kind"`
	Count      int           `json:"count"` // number of records
	Subscriber string        `json:"subscriber,omitempty"`
	Partition  string        `json:"partition,omitempty"`
	Time       time.Duration `json:"time,omitempty"`
	Detail     string        `json:"detail"`
}

func (b Breach) String() string {
	var s strings.Builder
	fmt.Fprintf(&s, "%s: %s", b.Kind, b.Detail)
	var where []string
	if b.Subscriber != "" {
		where = append(where, b.Subscriber)
	}
	if b.Partition != "" {
		where = append(where, b.Partition)
	}
	if b.Time > 0 {
		where = append(where, "at "+b.Time.Round(time.Millisecond).String())
	}
	if len(where) > 0 {
		fmt.Fprintf(&s, " [%s]", strings.Join(where, ", "))
	}
	return s.String()
}

// maxBreaches limits how many breaches of a kind a report describes. All are counted.
const maxBreaches = 50

// Report is the result of Judge.
type Report struct {
	// Breaches describes the breaches, up to a limit for each kind. Counts has the number of
	// records in all of them.
	Breaches []Breach     `json:"breaches"`
	Counts   map[Kind]int `json:"counts"`
	// Notes are other things that a reader should know. They are not breaches.
	Notes []string `json:"notes,omitempty"`

	Records     int `json:"records"` // in Kafka at the end
	Removed     int `json:"removed"` // removed from Kafka during the run
	Aborted     int `json:"aborted"`
	Published   int `json:"published"`
	Acked       int `json:"acked"`
	Retried     int `json:"retried"`    // publishes that were sent more than once
	Duplicates  int `json:"duplicates"` // acknowledgements that said duplicate
	Subscribers int `json:"subscribers"`
	Delivered   int `json:"delivered"`
	Declared    int `json:"declared_lost"` // lost records that a node reported as lost
	Disconnects int `json:"disconnects"`
	Resumes     int `json:"resumes"`

	// StateChanges counts the changes that clients with state got, and StateKeys the keys that were
	// compared when their state was complete.
	StateChanges int `json:"state_changes,omitempty"`
	StateKeys    int `json:"state_keys,omitempty"`

	// Pending counts records in Lost breaches that may only be late, because nothing came after
	// them.
	Pending int `json:"pending"`

	// TwiceInKafka counts messages that Kafka accepted twice, because the coordinator failed before
	// it answered the first time. Subscribers must get only one of the two records.
	TwiceInKafka int `json:"twice_in_kafka"`

	Silence  Silence   `json:"longest_silence"`
	Silences []Silence `json:"silences"` // the longest ones, longest first
	// ToResume has the times from a disconnect to the next subscription, and ToCatchUp the times
	// until all missed records had arrived. The keys are the reasons of the disconnects, and "all".
	ToResume  map[string]Percentiles `json:"to_resume"`
	ToCatchUp map[string]Percentiles `json:"to_catch_up"`
	// Unended counts the disconnects that were not followed by a subscription before the end.
	Unended int `json:"unended"`
}

// Silence is a time in which a record in Kafka waited for a subscriber whose node was up.
type Silence struct {
	For        time.Duration `json:"for"`
	From       time.Duration `json:"from"`
	Subscriber string        `json:"subscriber"`
	Node       string        `json:"node"`
	Partition  string        `json:"partition"`
}

// Percentiles of some durations.
type Percentiles struct {
	Count int           `json:"count"`
	P50   time.Duration `json:"p50"`
	P90   time.Duration `json:"p90"`
	P99   time.Duration `json:"p99"`
	Max   time.Duration `json:"max"`
}

func percentiles(d []time.Duration) Percentiles {
	if len(d) == 0 {
		return Percentiles{}
	}
	d = slices.Sorted(slices.Values(d))
	// The smallest duration that p percent do not exceed.
	at := func(p int) time.Duration { return d[(len(d)*p-1)/100] }
	return Percentiles{Count: len(d), P50: at(50), P90: at(90), P99: at(99), Max: d[len(d)-1]}
}

// Clean reports whether no promise was broken.
func (r *Report) Clean() bool { return len(r.Counts) == 0 }

// breach adds a breach of n records.
func (r *Report) breach(n int, b Breach) {
	b.Count = n
	if r.Counts == nil {
		r.Counts = map[Kind]int{}
	}
	r.Counts[b.Kind] += n
	described := 0
	for _, other := range r.Breaches {
		if other.Kind == b.Kind {
			described++
		}
	}
	if described < maxBreaches {
		r.Breaches = append(r.Breaches, b)
	}
}

func (r *Report) note(format string, args ...any) {
	r.Notes = append(r.Notes, fmt.Sprintf(format, args...))
}

// WriteText writes the report for people.
func (r *Report) WriteText(w io.Writer) error {
	var t rig.Table
	row := func(name, format string, args ...any) { t.Row(name, fmt.Sprintf(format, args...)) }
	ms := func(d time.Duration) string { return d.Round(100 * time.Microsecond).String() }
	row("records in Kafka", "%d (%d removed meanwhile, %d aborted)", r.Records, r.Removed, r.Aborted)
	row("publishes", "%d, %d acked, %d sent more than once, %d acks said duplicate, %d twice in Kafka",
		r.Published, r.Acked, r.Retried, r.Duplicates, r.TwiceInKafka)
	row("subscribers", "%d, %d records delivered, %d reported as lost and really lost", r.Subscribers, r.Delivered, r.Declared)
	if r.StateChanges > 0 {
		row("with state", "%d records delivered, %d keys compared when live", r.StateChanges, r.StateKeys)
	}
	row("disconnects", "%d, %d resumed, %d not by the end", r.Disconnects, r.Resumes, r.Unended)
	if r.Silence.For > 0 {
		row("longest silence", "%s from %s (%s on %s, %s)", ms(r.Silence.For), ms(r.Silence.From), r.Silence.Subscriber, r.Silence.Node, r.Silence.Partition)
	}
	for _, m := range []struct {
		name string
		of   map[string]Percentiles
	}{{"time to resume", r.ToResume}, {"time to catch up", r.ToCatchUp}} {
		for _, cause := range sortedKeys(m.of) {
			p := m.of[cause]
			row(m.name+", "+cause, "median %s, 90%% %s, 99%% %s, longest %s of %d", ms(p.P50), ms(p.P90), ms(p.P99), ms(p.Max), p.Count)
		}
	}
	for _, n := range r.Notes {
		row("note", "%s", n)
	}
	if err := t.WriteText(w); err != nil {
		return err
	}
	if r.Clean() {
		_, err := fmt.Fprintln(w, "clean: nothing lost, repeated, out of order or wrong")
		return err
	}
	fmt.Fprintln(w, "BREACHES")
	for _, k := range Kinds {
		if r.Counts[k] > 0 {
			fmt.Fprintf(w, "  %s: %d\n", k, r.Counts[k])
		}
	}
	var err error
	for _, b := range r.Breaches {
		_, err = fmt.Fprintln(w, "  "+b.String())
	}
	return err
}

func sortedKeys[V any](m map[string]V) []string {
	keys := make([]string, 0, len(m))
	for k := range m {
		keys = append(keys, k)
	}
	slices.Sort(keys)
	return keys
}
