package bench

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/tidewire/tidewire/internal/child"
)

// process is a program that the bench has started.
type process struct {
	*child.Process
	stdin io.WriteCloser
	first firstLine
	log   string
}

// spawn starts a program on some cores, or on all available ones if cpus is empty. Its errors
// go to the file log. env is its whole environment.
func spawn(cpus []int, log string, env []string, path string, args ...string) (_ *process, err error) {
	p := &process{first: firstLine{whole: make(chan string, 1)}, log: log}
	cmd := exec.Command(path, args...)
	cmd.Env, cmd.Stdout = env, &p.first
	if p.stdin, err = cmd.StdinPipe(); err == nil {
		p.Process, err = child.Start(cmd, log, func() error { return pin(0, cpus) })
	}
	return p, err
}

// firstLine stores the first line that a program prints.
type firstLine struct {
	whole chan string // gets the line
	text  []byte
	found bool
}

func (l *firstLine) Write(b []byte) (int, error) {
	if !l.found {
		l.text = append(l.text, b...)
		if line, _, found := bytes.Cut(l.text, []byte("\n")); found {
			l.found = true
			l.whole <- string(bytes.TrimSpace(line))
		}
	}
	return len(b), nil
}

// allowedCPUs returns the cores that this process may use.
func allowedCPUs() (cpus []int, err error) {
	var may unix.CPUSet
	if err := unix.SchedGetaffinity(0, &may); err != nil {
		return nil, fmt.Errorf("sched_getaffinity: %w", err)
	}
	for i := range len(may) * 64 {
		if may.IsSet(i) {
			cpus = append(cpus, i)
		}
	}
	return cpus, nil
}

// pin binds a thread to cores. tid 0 is the calling thread. If cpus is empty, nothing changes.
func pin(tid int, cpus []int) error {
	if len(cpus) == 0 {
		return nil
	}
	var set unix.CPUSet
	for _, c := range cpus {
		set.Set(c)
	}
	if err := unix.SchedSetaffinity(tid, &set); err != nil {
		return fmt.Errorf("bind to cores %v: %w", cpus, err)
	}
	return nil
}

// pinProcess binds all threads of a process to cores. New threads inherit that.
func pinProcess(pid int, cpus []int) error {
	// A thread may start another one in the meantime, which the next round finds.
	for range 3 {
		tasks, err := os.ReadDir(fmt.Sprintf("/proc/%d/task", pid))
		if err != nil {
			return err
		}
		for _, t := range tasks {
			tid, err := strconv.Atoi(t.Name())
			if err != nil {
				return err
			}
			if err := pin(tid, cpus); err != nil && !errors.Is(err, unix.ESRCH) {
				return err
			}
		}
	}
	return nil
}

// descendants returns a process and all processes that it has started, directly or not.
func descendants(pid int) (pids []int, err error) {
	stats, err := filepath.Glob("/proc/[0-9]*/stat")
	if err != nil {
		return nil, err
	}
	children := make(map[int][]int)
	for _, file := range stats {
		b, err := os.ReadFile(file)
		if err != nil {
			continue // the process has ended
		}
		// PID (name) state parent. The name may contain any characters.
		rest := strings.Fields(string(b[bytes.LastIndexByte(b, ')')+1:]))
		child, err1 := strconv.Atoi(filepath.Base(filepath.Dir(file)))
		parent, err2 := strconv.Atoi(rest[1])
		if err := errors.Join(err1, err2); err != nil {
			return nil, err
		}
		children[parent] = append(children[parent], child)
	}
	pids = []int{pid}
	for i := 0; i < len(pids); i++ {
		pids = append(pids, children[pids[i]]...)
	}
	return pids, nil
}

// line waits for the first line that the process prints.
func (p *process) line(limit time.Duration) (string, error) {
	select {
	case s := <-p.first.whole:
		return s, nil
	case <-p.Exited:
		select {
		case s := <-p.first.whole:
			return s, nil
		default:
		}
		return "", p.died()
	case <-time.After(limit):
		return "", fmt.Errorf("%s did not start within %v: see %s", filepath.Base(p.Cmd.Path), limit, p.log)
	}
}

// stop closes the input of the process and asks it to end. After grace it kills the process.
func (p *process) stop(grace time.Duration) {
	_ = p.stdin.Close()
	p.Stop(grace)
}

// died returns an error if the process has ended.
func (p *process) died() error {
	if p.Running() {
		return nil
	}
	return fmt.Errorf("%s ended (%v): %s", filepath.Base(p.Cmd.Path), p.Err, tail(p.log))
}

func tail(file string) string {
	b, _ := os.ReadFile(file)
	return strings.TrimSpace(string(b[max(0, len(b)-1000):]))
}

// usage is what a process has used.
type usage struct {
	cpu     time.Duration // since its start
	rss     int64         // current resident memory, in bytes
	peak    int64         // the most resident memory since its start or resetPeak, in bytes
	anon    int64         // the part of rss that is not pages of files
	written int64         // bytes written to files and sockets since its start
	disk    int64         // bytes that it has caused to be written to a disk

	compiler time.Duration // the part of cpu that Java's compiler took; only for Kafka
	pauses   pauses        // garbage collection since its start; only for nodes
}

// clockTick is the unit of times in /proc: sysconf(_SC_CLK_TCK). It is 100 per second on every
// Linux on which Go runs.
const clockTick = time.Second / 100

// usageOf returns what a process has used: CPU time from /proc/PID/stat, memory from
// /proc/PID/status, and written bytes from /proc/PID/io.
func usageOf(pid int) (usage, error) {
	stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if err != nil {
		return usage{}, err
	}
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	if err != nil {
		return usage{}, err
	}
	io, err := os.ReadFile(fmt.Sprintf("/proc/%d/io", pid))
	if err != nil {
		return usage{}, err
	}
	cpu, err := parseStat(stat)
	if err != nil {
		return usage{}, fmt.Errorf("/proc/%d/stat: %w", pid, err)
	}
	rss, err1 := parseRSS(status)
	anon, err2 := parseLine(status, "RssAnon:")
	peak, err3 := parseLine(status, "VmHWM:")
	if err := cmp.Or(err1, err2, err3); err != nil {
		return usage{}, fmt.Errorf("/proc/%d/status: %w", pid, err)
	}
	written, err1 := parseLine(io, "wchar:")
	disk, err2 := parseLine(io, "write_bytes:")
	// The files of write-behind are emptied before the kernel writes them.
	cancelled, err3 := parseLine(io, "cancelled_write_bytes:")
	if err := cmp.Or(err1, err2, err3); err != nil {
		return usage{}, fmt.Errorf("/proc/%d/io: %w", pid, err)
	}
	return usage{cpu: cpu, rss: rss, anon: anon << 10, peak: peak << 10, written: written, disk: disk - cancelled}, nil
}

// resetPeak lowers the peak of a process's resident memory to its current value.
func resetPeak(pid int) error {
	return os.WriteFile(fmt.Sprintf("/proc/%d/clear_refs", pid), []byte("5"), 0)
}

// parseStat returns the sum of utime and stime, which are the 14th and 15th field. The second field
// is a name in brackets, which may contain any characters.
func parseStat(b []byte) (time.Duration, error) {
	end := bytes.LastIndexByte(b, ')')
	if end < 0 {
		return 0, errors.New("no name in brackets")
	}
	fields := strings.Fields(string(b[end+1:]))
	if len(fields) < 13 {
		return 0, fmt.Errorf("%d fields after the name", len(fields))
	}
	user, err1 := strconv.ParseInt(fields[11], 10, 64)
	system, err2 := strconv.ParseInt(fields[12], 10, 64)
	return time.Duration(user+system) * clockTick, errors.Join(err1, err2)
}

func parseRSS(b []byte) (int64, error) {
	kb, err := parseLine(b, "VmRSS:")
	return kb << 10, err
}

// parseLine returns the number in the line that starts with name.
func parseLine(b []byte, name string) (int64, error) {
	for line := range strings.Lines(string(b)) {
		if v, ok := strings.CutPrefix(line, name); ok {
			return strconv.ParseInt(strings.TrimSpace(strings.TrimSuffix(strings.TrimSpace(v), " kB")), 10, 64)
		}
	}
	return 0, fmt.Errorf("no %s the process has ended", name)
}

// sendBufferMax returns the maximum size of a socket's send buffer.
func sendBufferMax() int64 {
	b, err := os.ReadFile("/proc/sys/net/ipv4/tcp_wmem")
	fields := strings.Fields(string(b))
	if err == nil && len(fields) == 3 {
		if n, err := strconv.ParseInt(fields[2], 10, 64); err == nil {
			return n
		}
	}
	return 4 << 20 // default of the kernel
}

// reservedFiles is how many files a process needs in addition to its clients' sockets.
const reservedFiles = 300

// raiseFiles raises the limit of open files to need if possible, for this process and those that it
// starts. It returns how many sockets for clients the limit allows.
func raiseFiles(need int) (int, error) {
	var lim unix.Rlimit
	if err := unix.Getrlimit(unix.RLIMIT_NOFILE, &lim); err != nil {
		return 0, fmt.Errorf("limit of open files: %w", err)
	}
	want := uint64(need + reservedFiles)
	if lim.Max < want {
		// Only a privileged process may do this, up to fs.nr_open.
		if unix.Setrlimit(unix.RLIMIT_NOFILE, &unix.Rlimit{Cur: want, Max: want}) == nil {
			return need, nil
		}
	}
	if lim.Cur < min(want, lim.Max) {
		lim.Cur = lim.Max
		if err := unix.Setrlimit(unix.RLIMIT_NOFILE, &lim); err != nil {
			return 0, fmt.Errorf("raise the limit of open files to %d: %w", lim.Max, err)
		}
	}
	return int(min(lim.Cur, 1<<30)) - reservedFiles, nil
}
