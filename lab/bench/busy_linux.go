package bench

import (
	"cmp"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
)

// ticks has the busy time and the total time of some cores since the machine started, from
// /proc/stat.
type ticks struct{ busy, all int64 }

// since returns how busy the cores were since before, in percent.
func (t ticks) since(before ticks) float64 { return t.sub(before).percent() }

func (t ticks) sub(o ticks) ticks { return ticks{t.busy - o.busy, t.all - o.all} }

func (t ticks) percent() float64 { return 100 * float64(t.busy) / float64(max(1, t.all)) }

// A coreMeter measures how busy the server's cores and the others have been since its start. The zero value knows nothing.
type coreMeter struct {
	b            *bench
	server, rest ticks
}

// meterCores starts a meter. Only a local bench knows the cores.
func (b *bench) meterCores() coreMeter {
	if !b.o.Local {
		return coreMeter{}
	}
	server, err1 := ticksOf(b.o.ServerCPUs)
	rest, err2 := ticksOf(b.o.LoadCPUs)
	if err := cmp.Or(err1, err2); err != nil {
		b.problem("latencies on busy cores are not marked: %v", err)
		return coreMeter{}
	}
	return coreMeter{b, server, rest}
}

func (c coreMeter) elapsed() (server, rest ticks, known bool) {
	if c.b == nil {
		return server, rest, false
	}
	now := c.b.meterCores()
	return now.server.sub(c.server), now.rest.sub(c.rest), now.b != nil
}

// note adds to v how busy the cores were for the latencies with these prefixes (see wasBusy). If the cores are divided, a record
// passes through both parts, so the busier one counts.
func (c coreMeter) note(v map[string]float64, prefixes ...string) {
	server, rest, known := c.elapsed()
	if !known {
		return
	}
	busy := max(server.percent(), rest.percent())
	if c.b.shared != nil {
		busy = ticks{server.busy + rest.busy, server.all + rest.all}.percent()
	}
	for _, prefix := range prefixes {
		v[prefix+"busy"] = busy
	}
}

// ticksOf returns the times of cores. They include all programs.
func ticksOf(cpus []int) (ticks, error) {
	b, err := os.ReadFile("/proc/stat")
	if err != nil {
		return ticks{}, err
	}
	return parseTicks(string(b), cpus)
}

// parseTicks adds up the lines of cores: cpuN user nice system idle iowait irq softirq steal …
// It ignores later fields, because user and nice include them.
func parseTicks(stat string, cpus []int) (t ticks, err error) {
	for line := range strings.Lines(stat) {
		fields := strings.Fields(line)
		if len(fields) < 9 {
			continue
		}
		name, ok := strings.CutPrefix(fields[0], "cpu")
		if cpu, err := strconv.Atoi(name); !ok || err != nil || !slices.Contains(cpus, cpu) {
			continue
		}
		for i, field := range fields[1:9] {
			n, err := strconv.ParseInt(field, 10, 64)
			if err != nil {
				return t, fmt.Errorf("/proc/stat: %w", err)
			}
			t.all += n
			if i != 3 && i != 4 {
				t.busy += n
			}
		}
	}
	return t, nil
}
