package config

import (
	"cmp"
	"io/fs"
	"os"
	"path"
	"strconv"
	"strings"
)

// The default budgets, in percent of the node's memory. With the smaller fixed ones they leave the garbage
// collector room below its limit, even if all are full at once: see docs/reference/memory.md.
const (
	cachePercent   = 40 // for records and indexes together
	recordsPercent = 25 // the most of all memory that records take, so that a node without states has more for connections
	pendingPercent = 10
)

// percentOfMemory returns a share of the node's memory.
func percentOfMemory(percent int64) int64 {
	const ifUnknown = 1 << 30
	return cmp.Or(memory(), ifUnknown) * percent / 100
}

// MemoryFor returns how much memory a node needs for its cache to get a budget by default. ok is false if
// the budget is set, and so does not depend on the memory.
func (c *Config) MemoryFor(cacheBytes int64) (bytes int64, ok bool) {
	return cacheBytes * 100 / cachePercent, c.CacheBytes == percentOfMemory(cachePercent)
}

// memory returns how many bytes the process may use: the lowest limit of its control groups, or the
// machine's memory if that is less or there is no limit. It returns 0 if neither can be read.
func memory() int64 {
	total, limit := machineMemory(), groupMemory(os.DirFS("/"))
	if total == 0 || limit > 0 && limit < total {
		return limit
	}
	return total
}

// groupMemory returns the lowest limit of the process's control groups and their parents, or 0 if
// there is none. A container sees its own group as the root. The group of a systemd service, with
// its MemoryMax, is further down.
func groupMemory(root fs.FS) (lowest int64) {
	groups, err := fs.ReadFile(root, "proc/self/cgroup")
	if err != nil {
		return 0
	}
	mounts, err := fs.ReadFile(root, "proc/self/mountinfo")
	if err != nil {
		return 0
	}
	for line := range strings.Lines(string(groups)) {
		// cgroups(7): hierarchy:controllers:path, in version 2 0::path.
		f := strings.SplitN(strings.TrimSuffix(line, "\n"), ":", 3)
		if len(f) < 3 {
			continue
		}
		// Above memory.high, the kernel slows the process down until it stands still.
		kind, files := "cgroup2", []string{"memory.max", "memory.high"}
		if f[1] != "" {
			kind, files = "cgroup", []string{"memory.limit_in_bytes"}
			if !listed(f[1], "memory") {
				continue
			}
		}
		top, own := groupFolder(string(mounts), kind, f[2])
		for dir := own; top != ""; dir = path.Dir(dir) {
			for _, file := range files {
				b, _ := fs.ReadFile(root, path.Join(dir, file))
				if n, err := strconv.ParseInt(strings.TrimSpace(string(b)), 10, 64); err == nil && n > 0 && (lowest == 0 || n < lowest) {
					lowest = n
				}
			}
			if dir == top {
				break
			}
		}
	}
	return lowest
}

// groupFolder finds the folder of a control group among the mounts (proc_pid_mountinfo(5)), and the
// root folder of its hierarchy.
func groupFolder(mounts, kind, group string) (top, own string) {
	for line := range strings.Lines(mounts) {
		f := strings.Fields(line)
		end := len(f) - 3 // before it: the mount's fields; from it: type source options
		if end < 6 || f[end] != kind || kind == "cgroup" && !listed(f[end+2], "memory") {
			continue
		}
		top = strings.TrimPrefix(path.Clean(f[4]), "/")
		// A container may only see a part of the hierarchy. The path of its group may start at the
		// root of the whole hierarchy, or elsewhere.
		below, ok := strings.CutPrefix(group+"/", strings.TrimSuffix(f[3], "/")+"/")
		if !ok || strings.Contains(below, "..") {
			below = ""
		}
		return top, path.Join(top, below)
	}
	return "", ""
}

func listed(list, name string) bool { return strings.Contains(","+list+",", ","+name+",") }
