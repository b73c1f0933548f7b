package kafkaid

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/rs/zerolog"
)

func TestDecide(t *testing.T) {
	reaches := func(id string) Report { return Report{Reached: id} }
	has := func(id string) Report { return Report{Binding: Binding{ID: id}, Reached: id} }
	moved := func(id string, at uint64) Report { return Report{Binding: Binding{ID: id, Failover: at}} }
	voter := func(others ...Report) Voters {
		return Voters{Count: 3, IsVoter: true, Reports: others}
	}
	edge := func(voters ...Report) Voters { return Voters{Count: 3, Reports: voters} }
	for _, c := range []struct {
		name   string
		own    Report
		voters Voters
		want   Binding
	}{
		{"a single node", reaches("a"), Voters{Count: 1, IsVoter: true}, Binding{ID: "a"}},
		{"before it reaches Kafka", Report{}, Voters{Count: 1, IsVoter: true}, Binding{}},
		{"the first of three", reaches("a"), voter(), Binding{}},
		{"the others reach nothing", reaches("a"), voter(Report{}, Report{}), Binding{}},
		{"two of three", reaches("a"), voter(reaches("a"), reaches("b")), Binding{ID: "a"}},
		{"a wrong address at the first start", reaches("b"), voter(reaches("a"), reaches("a")), Binding{ID: "a"}},
		{"one against one", reaches("b"), voter(has("a")), Binding{}},
		{"a wrong address after a lost disk", reaches("b"), voter(has("a"), has("a")), Binding{ID: "a"}},
		{"a restart while the others are down", Report{Binding{ID: "a"}, "b"}, voter(), Binding{ID: "a"}},
		{"two have a wrong address", has("a"), voter(Report{Binding{ID: "a"}, "b"}, Report{Binding{ID: "a"}, "b"}), Binding{ID: "a"}},
		{"a voter that has adopted a wrong id", has("b"), voter(has("a"), has("a")), Binding{ID: "a"}},
		{"a failover", has("a"), voter(has("a"), moved("b", 5)), Binding{ID: "b", Failover: 5}},
		{"a failback", moved("b", 5), voter(moved("a", 9)), Binding{ID: "a", Failover: 9}},
		{"two failovers at once", moved("b", 5), voter(moved("c", 5)), Binding{ID: "c", Failover: 5}},
		{"an edge", reaches("b"), edge(has("a")), Binding{ID: "a"}},
		{"an edge before the voters have decided", reaches("a"), edge(reaches("a")), Binding{}},
		{"an edge that hears nobody", has("a"), edge(), Binding{ID: "a"}},
		{"an edge whose voters have started over", moved("b", 5), edge(has("b"), has("b")), Binding{ID: "b"}},
	} {
		if got := Decide(c.own, c.voters); got != c.want {
			t.Errorf("%s: %+v, want %+v", c.name, got, c.want)
		}
	}
}

func TestGate(t *testing.T) {
	dir, alone := t.TempDir(), Voters{Count: 1, IsVoter: true}
	open := func() *Gate {
		g := NewGate(dir, zerolog.Nop())
		if err := g.Restore(); err != nil {
			t.Fatal(err)
		}
		return g
	}
	ended, cancel := context.WithCancel(t.Context())
	cancel()

	g := open()
	if err := g.Admit(ended, "a"); !errors.Is(err, errUndecided) {
		t.Fatalf("before a decision: %v", err)
	}
	if err := errors.Join(g.Hear(alone), g.Admit(ended, "a"), g.Admit(ended, "")); err != nil {
		t.Fatal(err)
	}

	g = open()
	if err := g.Admit(t.Context(), "b"); err == nil || !strings.Contains(err.Error(), `tidectl failover -to "b"`) {
		t.Fatalf("another Kafka after a restart: %v", err)
	}
	if err := errors.Join(g.FailOver(Binding{ID: "b"}, time.Now()), g.Admit(t.Context(), "b"), g.Retired()); err != nil {
		t.Fatal(err)
	}

	// The clock has been set back, and the process has used the Kafka that it leaves.
	first := g.Report().Binding
	if err := g.FailOver(Binding{ID: "a"}, time.UnixMilli(1)); err != nil || !g.Report().Binding.isLaterThan(first) {
		t.Fatalf("a failback gives %+v, %v", g.Report(), err)
	}
	for _, id := range []string{"a", "b"} {
		if err := g.Admit(t.Context(), id); err == nil || !strings.Contains(err.Error(), "restart") {
			t.Errorf("%s after the failback: %v", id, err)
		}
	}
	if err := open().Admit(t.Context(), "a"); err != nil {
		t.Errorf("after a restart: %v", err)
	}

	if err := os.WriteFile(filepath.Join(dir, fileName), []byte("{"), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := NewGate(dir, zerolog.Nop()).Restore(); err == nil || !strings.Contains(err.Error(), "delete it") {
		t.Errorf("a damaged file: %v", err)
	}
}
