package main

import (
	"bytes"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/server/version"
)

// -list prints the family and the name of each scenario in columns, however long the name is.
func TestList(t *testing.T) {
	var out, errs bytes.Buffer
	if code := run(t.Context(), []string{"-list", "-scenario", "kill-five|more-partitions-kill|calm"}, &out, &errs); code != exitOK {
		t.Fatalf("exit code %d: %s", code, &errs)
	}
	lines := strings.Split(strings.TrimSpace(out.String()), "\n")
	if len(lines) != 3 {
		t.Fatalf("%d lines:\n%s", len(lines), &out)
	}
	for i, want := range [][3]string{{"Nodes", "kill-five", "5"}, {"Kafka", "more-partitions-kill", "3"}, {"Speed", "calm", "3"}} {
		f := strings.Fields(lines[i])
		if [3]string(f[:3]) != want || strings.Index(lines[i], " nodes") != strings.Index(lines[0], " nodes") {
			t.Errorf("line %d is not %v, or not in columns:\n%s", i, want, &out)
		}
	}
}

func TestFlags(t *testing.T) {
	for name, c := range map[string]struct {
		args []string
		code int
		says string // to the standard output and error together
	}{
		"the version":     {[]string{"-version"}, exitOK, version.Version() + "\n"},
		"help":            {[]string{"-h"}, exitOK, "-attack expression"},
		"attacks":         {[]string{"-list", "-attack", "pings|half-open"}, exitOK, "pings"},
		"no such flag":    {[]string{"-what"}, exitUsage, "-what"},
		"an argument":     {[]string{"pings"}, exitUsage, "unexpected arguments"},
		"no such attack":  {[]string{"-attack", "kill-five"}, exitUsage, `no scenario "kill-five"`},
		"half a pattern":  {[]string{"-attack", "("}, exitUsage, "missing closing"},
		"no such program": {[]string{"-tidewire", "nowhere/tidewire"}, exitUsage, "nowhere/tidewire"},
		"a short attack":  {[]string{"-for", "1s"}, exitUsage, "take 3s at least"},
		"days":            {[]string{"-list", "-soak", "7d", "-attack", "pings"}, exitOK, "pings"},
		"an attacker":     {[]string{"attacker", "{"}, exitFailed, "target"},
	} {
		var out, errs bytes.Buffer
		code := run(t.Context(), c.args, &out, &errs)
		if said := out.String() + errs.String(); code != c.code || !strings.Contains(said, c.says) {
			t.Errorf("%s: exit code %d: %s", name, code, said)
		}
	}
}
