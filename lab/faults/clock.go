package faults

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"github.com/tidewire/tidewire/lab/rig"
)

// A scenario must not change the machine's clock, because other programs use it. Instead, its nodes
// are built with a changed package time. Its Now adds a number of seconds from a file, which the
// process has mapped into memory. Timers and durations still use the machine's clock, as they do
// when a real clock is changed.

// clockFile is the variable with the path of that file. It has the seconds to add in 8 bytes,
// little-endian.
const clockFile = "TIDEWIRE_FAULTS_CLOCK"

// clockSource is the file that is added to package time.
const clockSource = `package time

import (
	"sync/atomic"
	"syscall"
	"unsafe"
)

var addedSeconds = func() *int64 {
	name, _ := syscall.Getenv("` + clockFile + `")
	if name == "" {
		return new(int64)
	}
	fd, err := syscall.Open(name, syscall.O_RDONLY, 0)
	if err != nil {
		panic(name + ": " + err.Error())
	}
	b, err := syscall.Mmap(fd, 0, 8, syscall.PROT_READ, syscall.MAP_SHARED)
	if err != nil {
		panic(name + ": " + err.Error())
	}
	return (*int64)(unsafe.Pointer(&b[0]))
}()

func added() int64 { return atomic.LoadInt64(addedSeconds) }
`

// buildWithClock builds tidewire from a source tree, with a clock that scenarios can change. dir is
// for the build, and the result is the program's path.
func buildWithClock(ctx context.Context, root, dir string) (string, error) {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return "", err
	}
	out, err := exec.CommandContext(ctx, "go", "env", "GOROOT").Output()
	if err != nil {
		return "", fmt.Errorf("%w: the program cannot be built: %w", ErrNotRun, err)
	}
	lib := filepath.Join(strings.TrimSpace(string(out)), "src", "time")
	source, err := os.ReadFile(filepath.Join(lib, "time.go"))
	if err != nil {
		return "", err
	}
	const now = "func Now() Time {\n\tsec, nsec, mono := runtimeNow()\n"
	if strings.Count(string(source), now) != 1 {
		return "", fmt.Errorf("time.Now of this release of Go does not start with %q: adapt clock.go", now)
	}
	patched, more := filepath.Join(dir, "time.go"), filepath.Join(dir, "added.go")
	overlay, err := json.Marshal(map[string]any{"Replace": map[string]string{
		filepath.Join(lib, "time.go"): patched, filepath.Join(lib, "added.go"): more,
	}})
	if err != nil {
		return "", err
	}
	list, program := filepath.Join(dir, "overlay.json"), filepath.Join(dir, "tidewire")
	for path, text := range map[string]string{
		patched: strings.Replace(string(source), now, now+"\tsec += added()\n", 1), more: clockSource, list: string(overlay),
	} {
		if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
			return "", err
		}
	}
	cmd := exec.CommandContext(ctx, "go", "build", "-trimpath", "-overlay", list, "-o", program, "./cmd/tidewire")
	cmd.Dir, cmd.Env = root, append(os.Environ(), "CGO_ENABLED=0")
	if out, err := cmd.CombinedOutput(); err != nil {
		return "", fmt.Errorf("build with a clock that can be set: %w: %s", err, out)
	}
	return program, nil
}

// giveClocks makes the nodes run a build whose clock can be set. Each clock starts at the real
// time.
func (r *Runner) giveClocks(ctx context.Context, nodes *rig.Nodes) error {
	program, err := buildWithClock(ctx, r.Root, filepath.Join(r.Dir, "clock"))
	if err != nil {
		return err
	}
	for _, n := range nodes.List {
		n.Program, n.Env = program, append(n.Env, clockFile+"="+clockOf(n))
		if err := setClock(n, 0); err != nil {
			return err
		}
	}
	return nil
}

// setClock changes the clock of a node by a number of whole seconds. The scenario must have Clock.
func setClock(n *rig.Node, off time.Duration) error {
	f, err := os.OpenFile(clockOf(n), os.O_WRONLY|os.O_CREATE, 0o644)
	if err != nil {
		return err
	}
	// The file must not shrink while it is mapped.
	_, err = f.WriteAt(binary.LittleEndian.AppendUint64(nil, uint64(off/time.Second)), 0)
	if end := f.Close(); err == nil {
		err = end
	}
	return err
}

func clockOf(n *rig.Node) string { return n.Log + ".clock" }
