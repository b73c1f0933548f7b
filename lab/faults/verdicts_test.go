package faults

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/lab/rig"
	"github.com/tidewire/tidewire/lab/verify"
)

// judged returns the result of a run with one record, which Kafka has from the start. The events
// are those of the only subscriber after its subscription.
func judged(events ...verify.Event) Result {
	p := verify.Partition{Topic: "t"}
	begin := []verify.Event{
		{Kind: verify.Connect, Detail: &verify.Detail{Node: "n1"}},
		{Kind: verify.Subbed, Detail: &verify.Detail{At: []verify.Place{{}}}},
	}
	h := verify.History{
		Settled:     true,
		Limits:      stuckLimits,
		Kafka:       []verify.Record{{Partition: p, ID: "r", Subject: "/t/k"}},
		Written:     []verify.Write{{Partition: p, ID: "r", Subject: "/t/k", Outcome: verify.Committed, At: 1}},
		Subscribers: []verify.Subscriber{{Name: "s", Subject: "/t/*", Events: append(begin, events...)}},
	}
	return Result{Scenario: Scenario{Name: "x", Silence: 2 * time.Second, Resume: 5 * time.Second}, Report: verify.Judge(h)}
}

func arrives(at time.Duration) verify.Event {
	return verify.Event{Kind: verify.Msg, Time: at, Subject: "/t/k", ID: "r", Place: verify.Place{Pos: verify.Pos{Epoch: 1, Seqno: 1}}}
}

func TestVerdicts(t *testing.T) {
	const tooLong = rig.StuckTimeout + time.Minute
	soon := arrives(time.Second)
	damaged := soon
	damaged.Damaged = true
	cut := verify.Event{Kind: verify.Disconnect, Time: time.Second, Detail: &verify.Detail{}}
	resumes := func(at time.Duration) verify.Event {
		return verify.Event{Kind: verify.Subbed, Time: at, Detail: &verify.Detail{Recovered: true, At: []verify.Place{soon.Place}}}
	}
	for _, c := range []struct {
		name   string
		r      Result
		breach verify.Kind // empty: the run passes
		missed int
	}{
		{"in time", judged(soon), "", 0},
		{"delivered late", judged(arrives(time.Minute)), "", 1},
		{"resumed late", judged(soon, cut, resumes(time.Minute)), "", 1},
		{"repeated", judged(soon, soon), verify.Repeated, 0},
		{"wrong", judged(damaged), verify.Damaged, 0},
		{"delivered after the timeout", judged(arrives(tooLong)), verify.TooSilent, 1},
		{"resumed after the timeout", judged(soon, cut, resumes(tooLong)), verify.TooLate, 1},
		{"never delivered in a short run", judged(), verify.Lost, 0},
		{"never resumed in a short run", judged(cut), verify.Lost, 0},
	} {
		if c.r.Passed() != (c.breach == "") || c.breach != "" && c.r.Report.Counts[c.breach] == 0 {
			t.Errorf("%s: %s with %v, want the breach %q", c.name, c.r.verdict(), c.r.Report.Breaches, c.breach)
		}
		if got := c.r.missed(); len(got) != c.missed {
			t.Errorf("%s: missed %v, want %d targets", c.name, got, c.missed)
		}
	}
}

func TestMissedTargetIsReportedButNotPublished(t *testing.T) {
	results := []Result{judged(arrives(9 * time.Second))}
	has := func(report string, wants ...string) {
		t.Helper()
		for _, want := range wants {
			if !strings.Contains(report, want) {
				t.Errorf("%q is not in:\n%s", want, report)
			}
		}
	}
	path := filepath.Join(t.TempDir(), "report")
	written := func(writeErr error) string {
		t.Helper()
		text, err := os.ReadFile(path)
		if err := errors.Join(writeErr, err); err != nil {
			t.Fatal(err)
		}
		return string(text)
	}
	var progress, summary strings.Builder
	results[0].WriteText(&progress)
	has(progress.String(), "passed x", "9s (target 2s: MISSED)", "0s (target 5s)")
	Summary(&summary, results, nil)
	has(summary.String(), "longest silence: 9s (target 2s: MISSED)", "1 passed (1 with a missed target), 0 failed")
	run := &Runner{net: newLoopback(), kafka: &Kafka{}}
	page := written(WriteMarkdown(path, run, 7, time.Now(), results))
	has(page, "| 9s |")
	if strings.Contains(page, "target") {
		t.Errorf("the page is for users, but names a target:\n%s", page)
	}
	has(written(WriteJSON(path, results)), `"result":"passed"`, `{"name":"longest silence","value":"9s","target":"2s","missed":true}`)
}

func TestPublishesAreJudged(t *testing.T) {
	for _, c := range []struct {
		name              string
		last              verify.Attempt
		stuck, failsClock bool
	}{
		{"late", verify.Attempt{Outcome: verify.Acked, Answered: time.Minute}, false, false},
		{"after the timeout", verify.Attempt{Outcome: verify.Acked, Answered: rig.StuckTimeout + 1}, true, false},
		{"never answered", verify.Attempt{Outcome: verify.Unknown}, true, true},
		{"always put off", verify.Attempt{Outcome: verify.Refused, Code: "unavailable"}, true, true},
		{"refused for good", verify.Attempt{Outcome: verify.Refused, Code: "bad_subject"}, false, true},
	} {
		h := verify.History{Publishes: []verify.Publish{{Attempts: []verify.Attempt{{Outcome: verify.Unknown}, c.last}}}}
		if err := stuckPublish(h); (err != nil) != c.stuck {
			t.Errorf("%s: %v", c.name, err)
		}
		f := slowestPublish(&Rig{Marks: []Mark{{"clock", 0, time.Second}}}, h)[0]
		if (f.Breach != "") != c.failsClock || f.Missed != (c.last.Answered > publishTarget) {
			t.Errorf("%s, with a wrong clock: %+v", c.name, f)
		}
	}
}

func TestRepeatedPublishNeedsAnAnswer(t *testing.T) {
	first := verify.Attempt{Outcome: verify.Acked, Answered: time.Minute}
	for repeat, stuck := range map[verify.Attempt]bool{
		{Sent: time.Minute, Outcome: verify.Unknown}:                                         true,
		{Sent: time.Minute, Outcome: verify.Acked, Answered: time.Minute + rig.StuckTimeout}: false,
		{Sent: time.Minute, Outcome: verify.Acked, Answered: time.Hour}:                      true,
	} {
		h := verify.History{Publishes: []verify.Publish{{Attempts: []verify.Attempt{first, repeat}}}}
		if err := stuckPublish(h); (err != nil) != stuck {
			t.Errorf("%+v: %v", repeat, err)
		}
	}
}

func TestElectionsAreJudged(t *testing.T) {
	for more, fails := range map[bridge.Term]bool{0: false, mostElections: false, mostElections + 1: true} {
		f := elections([]bridge.Term{2, 5}, []bridge.Term{2, 5 + more})
		if f.Missed != (more > 0) || (f.Breach != "") != fails {
			t.Errorf("%d elections: %+v", more, f)
		}
	}
}

func TestWaitsEndWithThePatience(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		begun := time.Now()
		err := eventually(t.Context(), func(context.Context) error { return errors.New("no leader") })
		if err == nil || err.Error() != "stuck for 2m0s: no leader" || time.Since(begun) != rig.StuckTimeout {
			t.Errorf("after %v: %v", time.Since(begun), err)
		}
	})
}
