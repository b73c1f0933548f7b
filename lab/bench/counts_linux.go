package bench

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"unsafe"

	"golang.org/x/sys/unix"
)

// This file counts context switches, system calls and allocations, which depend less on the machine than times do.

// counts are what the processes of a server have done since they started.
type counts struct {
	switches    int64 // voluntary ones: the others depend on what else runs
	allocations float64
}

func (c *contender) counts() (sum counts, err error) {
	for _, tid := range threadsOf(c.pids()) {
		status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", tid))
		if err != nil {
			continue // The thread has ended.
		}
		n, err := parseLine(status, "voluntary_ctxt_switches:")
		if err != nil {
			return sum, err
		}
		sum.switches += n
	}
	for i, addr := range c.hosts {
		if c.cluster != nil {
			addr = c.cluster.List[i].Admin
		}
		m, err := c.metrics(addr)
		if err != nil {
			return sum, err
		}
		sum.allocations += m["go_memstats_mallocs_total"]
	}
	return sum, nil
}

// count adds the counts for each record to v. They have a window of their own, because to count system calls slows them down.
func (m *measurement) count(ctx context.Context, c *contender, rate float64, v map[string]float64) error {
	before, err := c.counts()
	if err != nil {
		return err
	}
	calls, err := countSyscalls(c.pids())
	if err != nil {
		m.b.problem("system calls were not counted: that needs root, and `mount -t tracefs none /sys/kernel/tracing` (%v)", err)
	}
	first := m.sent
	err1 := m.flow(ctx, rate, m.b.o.Duration/2)
	syscalls, err2 := calls.stop()
	after, err3 := c.counts()
	records := float64(m.sent - first)
	if err := cmp.Or(err1, err2, err3); err != nil || records == 0 {
		return err
	}
	v["switches_record"] = float64(after.switches-before.switches) / records
	v["allocations_record"] = (after.allocations - before.allocations) / records
	if calls != nil {
		v["syscalls_record"] = float64(syscalls) / records
	}
	return nil
}

// threadsOf returns the ids of the threads of some processes.
func threadsOf(pids []int) (tids []int) {
	for _, pid := range pids {
		dirs, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*", pid)) // The pattern is valid.
		for _, dir := range dirs {
			if tid, err := strconv.Atoi(filepath.Base(dir)); err == nil {
				tids = append(tids, tid)
			}
		}
	}
	return tids
}

// A syscallCounter has the descriptor of a perf event for each thread. New threads count for the one that started them.
type syscallCounter []int

func countSyscalls(pids []int) (c syscallCounter, err error) {
	text, err := os.ReadFile("/sys/kernel/tracing/events/raw_syscalls/sys_enter/id")
	if err != nil {
		return nil, err
	}
	id, err := parseLine(text, "")
	if err != nil {
		return nil, err
	}
	event := unix.PerfEventAttr{Type: unix.PERF_TYPE_TRACEPOINT, Config: uint64(id), Bits: unix.PerfBitInherit}
	event.Size = uint32(unsafe.Sizeof(event))
	for _, tid := range threadsOf(pids) {
		fd, err := unix.PerfEventOpen(&event, tid, -1, -1, unix.PERF_FLAG_FD_CLOEXEC)
		if errors.Is(err, unix.ESRCH) {
			continue // The thread has ended.
		}
		if err != nil {
			_, _ = c.stop()
			return nil, os.NewSyscallError("perf_event_open", err)
		}
		c = append(c, fd)
	}
	return c, nil
}

// stop returns the number of system calls, and closes the descriptors.
func (c syscallCounter) stop() (sum uint64, err error) {
	for _, fd := range c {
		var count [8]byte
		_, failed := unix.Read(fd, count[:])
		sum += binary.NativeEndian.Uint64(count[:])
		err = cmp.Or(err, failed, unix.Close(fd))
	}
	return sum, err
}
