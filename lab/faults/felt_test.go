package faults

import (
	"fmt"
	"maps"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/lab/faults/attack"
	"github.com/tidewire/tidewire/lab/rig"
	"github.com/tidewire/tidewire/lab/verify"
)

// An attack that did no harm passes. Each kind of harm, and an attack without any effect, is a
// breach. What was only slow misses a target.
func TestAttacksAreJudged(t *testing.T) {
	siege := Siege{Memory: 128 << 20}
	a := attack.Attack{Name: "half-open", Meets: []string{"limit handshakes"}}
	for name, c := range map[string]struct {
		spoil func(f *felt, latency map[string]time.Duration, thrown *int)
		want  string // of the one breach or missed target; empty: there is none
	}{
		"good":           {func(*felt, map[string]time.Duration, *int) {}, ""},
		"slow":           {func(_ *felt, l map[string]time.Duration, _ *int) { l["attack"] = 20*time.Millisecond + 1 }, "2 times that in quiet: MISSED"},
		"back late":      {func(f *felt, _ map[string]time.Duration, _ *int) { f.returned = time.Minute }, "20s: MISSED"},
		"no quiet":       {func(_ *felt, l map[string]time.Duration, _ *int) { delete(l, "quiet") }, "nothing was measured"},
		"thrown out":     {func(_ *felt, _ map[string]time.Duration, n *int) { *n = 1 }, "none may be"},
		"memory":         {func(f *felt, _ map[string]time.Duration, _ *int) { f.memory[1] = 129 << 20 }, "at most 128 MiB"},
		"memory unknown": {func(f *felt, _ map[string]time.Duration, _ *int) { f.memory = nil }, "at most 128 MiB"},
		"kernel":         {func(f *felt, _ map[string]time.Duration, _ *int) { f.kernel = kernelBytes + 1 }, "and 256 MiB"},
		"goroutines":     {func(f *felt, _ map[string]time.Duration, _ *int) { f.after[0].goroutines += slack + 1 }, "and held [{100 50}"},
		"files":          {func(f *felt, _ map[string]time.Duration, _ *int) { f.after[1].files += slack + 1 }, "and held [{100 50}"},
		"a node unseen":  {func(f *felt, _ map[string]time.Duration, _ *int) { f.after = f.after[:1] }, "and held [{100 50}"},
		"too weak":       {func(f *felt, _ map[string]time.Duration, _ *int) { f.counted = map[string]int64{"connections": 5000} }, "connections 5000; too weak to test the defence (target connections 15000, or the defence is not tested: MISSED"},
		"at the limit":   {func(f *felt, _ map[string]time.Duration, _ *int) { f.counted["peak tidewire_handshakes"] = 8192 }, ""},
		"weak, but over the limit": {func(f *felt, _ map[string]time.Duration, _ *int) {
			f.counted = map[string]int64{"connections": 12000, "peak tidewire_handshakes": 8193}
		}, "the limit is 8192"},
		"no defence":     {func(f *felt, _ map[string]time.Duration, _ *int) { delete(f.counted, "limit handshakes") }, "it was no attack"},
		"no attack":      {func(f *felt, _ map[string]time.Duration, _ *int) { f.counted = nil }, "it was no attack"},
		"something else": {func(f *felt, _ map[string]time.Duration, _ *int) { f.counted = map[string]int64{"limit frames": 1} }, "it was no attack"},
	} {
		f := &felt{memory: []int64{100 << 20, 90 << 20}, before: []held{{100, 50}, {110, 60}}, after: []held{{101, 50}, {110 + slack, 61}},
			counted: map[string]int64{"connections": 20000, "limit handshakes": 5}}
		latency, thrown := map[string]time.Duration{"quiet": 10 * time.Millisecond, "attack": 20 * time.Millisecond}, 0
		c.spoil(f, latency, &thrown)
		var got []string
		for _, x := range f.figures(siege, a, latency, thrown) {
			if x.Breach != "" {
				got = append(got, x.Breach)
			} else if x.Missed {
				got = append(got, x.text())
			}
		}
		if c.want == "" && len(got) > 0 || c.want != "" && (len(got) != 1 || !strings.Contains(got[0], c.want)) {
			t.Errorf("%s: %q, want one with %q", name, got, c.want)
		}
	}
}

// The latency within a Mark is the median of its seconds, where a second without records counts as
// a latency of one second. Connections that a node ended count from the first Mark on.
func TestWhatHonestClientsFeel(t *testing.T) {
	began := time.UnixMilli(1_700_000_000_000)
	h := verify.History{Began: began}
	s := verify.Subscriber{Name: "s"}
	add := func(at, took time.Duration) {
		id := fmt.Sprint(len(h.Kafka))
		h.Kafka = append(h.Kafka, verify.Record{ID: id, TS: began.Add(at - took).UnixMilli()})
		s.Events = append(s.Events, verify.Event{Kind: verify.Msg, Time: at, ID: id})
	}
	ended := func(at time.Duration, by string) {
		s.Events = append(s.Events, verify.Event{Kind: verify.Disconnect, Time: at, Detail: &verify.Detail{By: by}})
	}
	const ms = time.Millisecond
	add(500*ms, time.Second) // before the first Mark
	ended(600*ms, "draining")
	for i := range 100 {
		add(time.Second+time.Duration(i)*ms, time.Duration(i)*ms)
	}
	add(2100*ms, 5*ms)
	add(3100*ms, 7*ms)
	add(4100*ms, 9*ms)
	ended(4200*ms, verify.Ours)
	ended(4300*ms, "closed with 4008")
	h.Subscribers = []verify.Subscriber{s}
	marks := []Mark{{"quiet", time.Second, 4 * time.Second}, {"attack", 4 * time.Second, 7 * time.Second}}
	want := map[string]time.Duration{"quiet": 7 * ms, "attack": time.Second}
	if got := honestLatency(h, marks); !maps.Equal(got, want) {
		t.Errorf("%v, want %v", got, want)
	}
	if n := thrownOut(h, marks); n != 1 {
		t.Errorf("%d connections were ended, want 1", n)
	}
}

func TestTraces(t *testing.T) {
	text := `# HELP x y
tidewire_limited_total{limit="frames"} %d
tidewire_cluster_strangers_total %d
tidewire_connections 1000
go_goroutines 50
go_gc_duration_seconds{quantile="0"} 1e-05
`
	var looks []rig.Metrics
	for i := range 2 {
		looks = append(looks, rig.ParseMetrics(fmt.Appendf(nil, text, 5+3*i, 7+i)))
	}
	got := map[string]int64{}
	traces(looks[:1], looks[1:], map[string]float64{"tidewire_blocked_connections": 12, "tidewire_handshakes": 0, "go_goroutines": 99}, got)
	want := map[string]int64{"limit frames": 3, "rise tidewire_cluster_strangers_total": 1, "peak tidewire_blocked_connections": 12}
	if !maps.Equal(got, want) {
		t.Errorf("%v, want %v", got, want)
	}
}
