package bench

import (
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
func (t ticks) since(before ticks) float64 {
	return 100 * float64(t.busy-before.busy) / float64(max(1, t.all-before.all))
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
