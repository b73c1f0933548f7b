package bench

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
)

// These are the numbers of rows in the lists of the scenario lists.
const shortList, mediumList, longList = ordersEach, 2_000, 20_000

// orderPartitions is the usual number of partitions of a topic with orders.
const orderPartitions = 12

// listPartitions has the number of partitions of each topic of that scenario.
var listPartitions = []int{1, orderPartitions, 96}

// A listCase is a kind of list, and the way to ask for it.
type listCase struct {
	isGet            bool // The client uses GET /state, and no subscription.
	rows, partitions int
}

// listCases are in the order in which they are measured. Cases whose ratio is a figure follow each other, because the
// speed of a machine drifts.
var listCases = []listCase{
	{false, shortList, 1}, {false, shortList, 96}, {false, shortList, orderPartitions},
	{true, shortList, 1}, {true, shortList, 96}, {true, shortList, orderPartitions},
	{true, mediumList, orderPartitions}, {true, longList, orderPartitions}, {true, longList, 1}, {true, longList, 96},
}

var usualSub, usualGet = listCase{false, shortList, orderPartitions}, listCase{true, shortList, orderPartitions}

func (c listCase) way() string {
	if c.isGet {
		return "GET"
	}
	return "subscription"
}

func (c listCase) cpuMetric() string {
	return fmt.Sprintf("%s_%d_%d_ms", c.way(), c.rows, c.partitions)
}

func (c listCase) rateMetric() string { return c.way() + "_s" }

// A listRatio compares the CPU time of two cases, and must not exceed a bound.
type listRatio struct {
	Metric
	over, under listCase
	bound       float64
}

var listRatios = []listRatio{
	{Metric{"sub_partitions", "CPU, 96 partitions ÷ one: subscription, 50 rows", "×", 0}, listCase{false, shortList, 96}, listCase{false, shortList, 1}, 1.5},
	{Metric{"get_partitions", "CPU, 96 partitions ÷ one: GET, 50 rows", "×", 0}, listCase{true, shortList, 96}, listCase{true, shortList, 1}, 1.5},
	{Metric{"long_partitions", "CPU, 96 partitions ÷ one: GET, 20,000 rows", "×", 0}, listCase{true, longList, 96}, listCase{true, longList, 1}, 1.2},
	{Metric{"tenfold_rows", "CPU, 20,000 rows ÷ 2,000", "×", 0}, listCase{true, longList, orderPartitions}, listCase{true, mediumList, orderPartitions}, 12},
}

// listMetrics returns the metrics of the scenarios lists and lists-writes.
func listMetrics() (all []Metric) {
	for _, c := range []listCase{usualSub, usualGet} {
		all = append(all, Metric{c.rateMetric(), "lists of 50 rows by " + c.way(), "/s", 1})
	}
	for _, isGet := range []bool{false, true} {
		for _, rows := range []int{shortList, mediumList, longList} {
			for _, partitions := range listPartitions {
				if c := (listCase{isGet, rows, partitions}); slices.Contains(listCases, c) {
					title := fmt.Sprintf("CPU per %s: %s rows, partitions: %d", c.way(), thousands(int64(rows)), partitions)
					all = append(all, Metric{c.cpuMetric(), title, "ms", -1})
				}
			}
		}
	}
	for _, r := range listRatios {
		all = append(all, r.Metric)
	}
	return append(all,
		Metric{"long_anon_mb", "memory without pages of files, after the long lists", "MB", -1},
		Metric{"quiet_list_ms", "a list without publishes: median", "ms", -1},
		Metric{"busy_list_ms", "a list beside publishes: median", "ms", -1},
		Metric{"busy_list_p99_ms", "a list beside publishes: p99", "ms", -1},
		Metric{"ack_ms", "a publish: median", "ms", -1},
		Metric{"lag_list_ms", "a list while the cluster lags: median", "ms", -1},
		Metric{"lag_list_max_ms", "a list while the cluster lags: longest", "ms", -1},
	)
}

// listTargets returns the targets of the scenario lists. They were set against 0.8.0 as the old build, and 0.9.0 as the
// previous one.
func listTargets() []Target {
	all := []Target{
		{Metric: usualSub.rateMetric(), Over: ServerOld, Bound: 1.1},
		{Metric: usualGet.rateMetric(), Over: ServerOld, Bound: 1.5},
		{Metric: usualSub.cpuMetric(), Over: ServerPrevious, AtMost: true, Bound: 0.85},
		{Metric: usualGet.cpuMetric(), Over: ServerPrevious, AtMost: true, Bound: 0.6},
		{Metric: usualGet.cpuMetric(), Over: ServerPostgres, AtMost: true, Bound: 2.5},
	}
	for _, r := range listRatios {
		all = append(all, Target{Metric: r.Name, AtMost: true, Bound: r.bound})
	}
	return all
}

// postgresPrograms returns the folder with PostgreSQL's programs, or "" if it is not installed.
func postgresPrograms() string {
	found, _ := filepath.Glob("/usr/lib/postgresql/*/bin/initdb") // Debian keeps the server's programs out of PATH.
	onPath, _ := exec.LookPath("initdb")
	for _, initdb := range append(found, onPath) {
		if initdb, err := filepath.EvalSymlinks(initdb); err == nil {
			if _, err := exec.LookPath(filepath.Join(filepath.Dir(initdb), "pgbench")); err == nil {
				return filepath.Dir(initdb)
			}
		}
	}
	return ""
}
