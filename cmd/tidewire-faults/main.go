// Command tidewire-faults runs a Tidewire cluster of real processes with a real Kafka, and breaks
// or attacks it by a seeded schedule. Then it checks what the cluster's clients received. `make
// faults` and `make abuse` run it; -h lists its flags.
//
// Exit codes: 0 all runs passed, 1 one failed, 2 wrong usage. A run that only missed a target for a
// time has passed.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"os/signal"
	"path/filepath"
	"regexp"
	"syscall"
	"time"

	"github.com/tidewire/tidewire/internal/timetext"
	"github.com/tidewire/tidewire/lab/faults"
	"github.com/tidewire/tidewire/lab/faults/attack"
	"github.com/tidewire/tidewire/lab/rig"
	"github.com/tidewire/tidewire/server/version"
)

const (
	exitOK = iota
	exitFailed
	exitUsage
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	context.AfterFunc(ctx, stop) // a second Ctrl-C ends the process at once
	code := run(ctx, os.Args[1:], os.Stdout, os.Stderr)
	stop()
	os.Exit(code)
}

// sliceSeed is the seed of -slice, so that a scenario has the same schedule in each run of CI.
const sliceSeed = 1

func run(ctx context.Context, args []string, stdout, stderr io.Writer) int {
	if len(args) == 2 && args[0] == faults.AttackerArg {
		if err := attack.Run(ctx, args[1], stdout); err != nil {
			fmt.Fprintln(stderr, "attacker:", err)
			return exitFailed
		}
		return exitOK
	}
	f := timetext.FlagSet{FlagSet: flag.NewFlagSet("tidewire-faults", flag.ContinueOnError)}
	f.SetOutput(stderr)
	seed := f.Uint64("seed", 0, "`seed` of the schedule; 0: a new one")
	only := f.String("scenario", "", "run only scenarios whose whole name matches this `expression`; -list lists them")
	siege := faults.DefaultSiege
	attacks := f.String("attack", "", "run only attacks whose whole name matches this `expression`")
	f.DurationVar(&siege.For, "for", siege.For, "`duration` of each attack; some need longer")
	f.DurationVar(&siege.Quiet, "quiet", siege.Quiet, "`duration` without an attack before it, for comparison")
	f.DurationVar(&siege.Warmup, "warmup", siege.Warmup, "`duration` before that, which is not measured")
	f.IntVar(&siege.Clients, "clients", siege.Clients, "honest clients")
	f.IntVar(&siege.Rate, "rate", siege.Rate, "records per second for the honest clients")
	memory := f.Int64("memory", siege.Memory>>20, "limit in `MiB` for a node's resident memory during an attack")
	soak := f.Duration("soak", 0, "repeat the scenarios with new seeds for this `duration`; runs without a fixed duration then take up to ten minutes")
	slice := f.Duration("slice", 0, "run only the short scenarios, with a fixed seed and in an order that this build selects, and start none later than this `time` after the upgrade")
	out := f.String("o", "", "write the results as Markdown to this `file`")
	data := f.String("json", "", "write the results as JSON to this `file`")
	dir := f.String("dir", "", "`directory` for logs; default: a new temporary one")
	bin := f.String("tidewire", "bin/tidewire", "the `program` to run as nodes")
	old := f.String("old", "", "the `program` of the last release, for the scenario upgrade")
	oldest := f.String("oldest", "", "the `program` of the first release, for the scenario upgrade-oldest")
	tooOld := f.String("too-old", "", "the `program` of the release before the last one, for the scenario upgrade-refused")
	root := f.String("root", ".", "the source `tree`")
	kafka := f.String("kafka", "4", "release `line` of Kafka")
	keep := f.Bool("keep", false, "keep the directories of runs that passed")
	loopback := f.Bool("loopback", false, "use the loopback interface with proxies even if network namespaces are allowed")
	list := f.Bool("list", false, "list the scenarios")
	which := f.Bool("version", false, "print the version")
	if err := f.Parse(args); err != nil {
		if errors.Is(err, flag.ErrHelp) {
			return exitOK
		}
		return exitUsage
	}
	if *which {
		fmt.Fprintln(stdout, version.Version())
		return exitOK
	}
	all := faults.Scenarios()
	if *attacks != "" {
		siege.Memory = *memory << 20
		all, *only = siege.Scenarios(), *attacks
	}
	match, err := regexp.Compile("^(?:" + *only + ")$")
	if err == nil {
		err = siege.Check()
	}
	if f.NArg() > 0 {
		err = errors.Join(err, fmt.Errorf("unexpected arguments: %q", f.Args()))
	}
	if err != nil {
		fmt.Fprintln(stderr, "tidewire-faults:", errors.Join(err, errors.New("see -h")))
		return exitUsage
	}
	var scenarios []faults.Scenario
	for _, s := range all {
		if *only == "" || match.MatchString(s.Name) {
			scenarios = append(scenarios, s)
		}
	}
	if *slice > 0 {
		scenarios = faults.Slice(scenarios, version.Version())
	}
	if *list {
		var t rig.Table
		for _, s := range scenarios {
			t.Row(s.Family, s.Name, fmt.Sprintf("%d nodes", s.Nodes), s.About)
		}
		_ = t.WriteText(stdout)
		return exitOK
	}
	if len(scenarios) == 0 {
		fmt.Fprintf(stderr, "tidewire-faults: no scenario %q: -list lists them\n", *only)
		return exitUsage
	}
	program, err := filepath.Abs(*bin)
	if err == nil {
		_, err = os.Stat(program)
	}
	ours := *dir == ""
	if err == nil && ours {
		*dir, err = os.MkdirTemp("", "tidewire-faults-")
	}
	if err == nil {
		*dir, err = filepath.Abs(*dir)
	}
	if err != nil {
		fmt.Fprintln(stderr, "tidewire-faults:", err)
		return exitUsage
	}
	switch {
	case *slice > 0 && *seed == 0:
		*seed = sliceSeed
	case *seed == 0:
		*seed = rand.Uint64N(1 << 32)
	}
	for _, path := range []*string{old, oldest, tooOld} {
		if *path == "" {
			continue
		}
		*path, err = filepath.Abs(*path)
		if err != nil {
			fmt.Fprintln(stderr, "tidewire-faults:", err)
			return exitUsage
		}
	}
	passed, failed := 0, 0
	r := &faults.Runner{Root: *root, Tidewire: program, Old: *old, Oldest: *oldest, TooOld: *tooOld, Version: *kafka, Dir: *dir, Progress: stderr, Keep: *keep, Loopback: *loopback, Soak: *soak, Brief: *slice > 0}
	defer func() {
		if err := r.Close(); err != nil {
			fmt.Fprintln(stderr, "tidewire-faults: clean up:", err)
		}
		if ours && failed == 0 && passed > 0 && !*keep {
			_ = os.RemoveAll(*dir) // nobody needs the data and logs of runs that passed
		}
	}()
	begun := time.Now()
	if err := r.Open(ctx); err != nil {
		fmt.Fprintln(stderr, "tidewire-faults:", err)
		return exitFailed
	}
	var results []faults.Result
	var left []string // scenarios that did not start before the slice's time was over
	sliceBegun := begun
	for round := *seed; ; round++ {
		for _, s := range scenarios {
			if ctx.Err() != nil {
				break
			}
			if *slice > 0 && !s.Old && time.Since(sliceBegun) > *slice {
				left = append(left, s.Name)
				continue
			}
			res := r.Run(ctx, s, round)
			if s.Old {
				sliceBegun = time.Now() // the upgrade comes first, and would leave little time for the others
			}
			if ctx.Err() != nil {
				break // an interrupted run has no result
			}
			results = append(results, res)
			switch {
			case res.Passed():
				passed++
			case res.NotRun() == "":
				failed++
			}
			res.WriteText(stderr)
		}
		if ctx.Err() != nil || time.Since(begun) >= *soak {
			break
		}
	}
	if *out != "" {
		err = faults.WriteMarkdown(*out, r, *seed, begun, results)
	}
	if *data != "" {
		err = errors.Join(err, faults.WriteJSON(*data, results))
	}
	if err != nil {
		fmt.Fprintln(stderr, "tidewire-faults:", err)
		return exitFailed
	}
	faults.Summary(stdout, results, left)
	if failed > 0 || ctx.Err() != nil {
		return exitFailed
	}
	return exitOK
}
