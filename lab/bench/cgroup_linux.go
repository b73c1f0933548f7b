package bench

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
)

// A memoryLimit gives each process that it starts a control group of its own, as a container has.
type memoryLimit struct {
	program string // starts the real program in a new group
	groups  string // how the paths of the groups begin
}

// limitScript becomes a program, in a group that is named after the process. Its arguments are the start of the
// group's path, the limit, the name of its file, and the program.
const limitScript = `#!/bin/sh
set -e
group=%s$$
mkdir "$group"
echo %d >"$group"/%s
echo $$ >"$group/cgroup.procs"
exec %s "$@"
`

// newMemoryLimit writes a script into dir that runs a program with some bytes of memory.
func newMemoryLimit(program string, bytes int64, dir string) (*memoryLimit, error) {
	parent, file, err := memoryGroup()
	if err != nil {
		return nil, err
	}
	l := &memoryLimit{program: filepath.Join(dir, "limited"), groups: filepath.Join(parent, fmt.Sprintf("tidewire-bench-%d-", os.Getpid()))}
	if err := errors.Join(os.Mkdir(l.groups, 0o755), os.Remove(l.groups)); err != nil {
		return nil, fmt.Errorf("a limit for the nodes' memory needs the right to make control groups, which root has: %w", err)
	}
	quote := func(s string) string { return "'" + strings.ReplaceAll(s, "'", `'\''`) + "'" }
	return l, os.WriteFile(l.program, fmt.Appendf(nil, limitScript, quote(l.groups), bytes, file, quote(program)), 0o755)
}

// memoryGroup returns the group in which this process can make others, and the name of their file with the limit.
func memoryGroup() (dir, file string, err error) {
	const root = "/sys/fs/cgroup"
	own, err := os.ReadFile("/proc/self/cgroup")
	if err != nil {
		return "", "", err
	}
	for line := range strings.Lines(string(own)) {
		line = strings.TrimSpace(line)
		if _, path, ok := strings.Cut(line, ":memory:"); ok {
			return filepath.Join(root, "memory", path), "memory.limit_in_bytes", nil
		}
		if path, ok := strings.CutPrefix(line, "0::"); ok { // in version 2 a group with processes cannot limit groups below it
			dir = filepath.Join(root, filepath.Dir(path))
		}
	}
	if dir == "" {
		return "", "", errors.New("this system has no control groups for memory")
	}
	return dir, "memory.max", nil
}

// remove removes the groups. Their processes must have ended.
func (l *memoryLimit) remove() error {
	groups, err := filepath.Glob(l.groups + "*")
	for _, group := range groups {
		err = errors.Join(err, os.Remove(group))
	}
	return err
}
