package bench

import (
	"context"
	"debug/buildinfo"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// machine adds the hardware and the versions of programs to the report.
func (b *bench) machine() {
	m := b.report.Machine
	m["Go"] = runtime.Version()
	m["load"], m["load before the bench"] = "this program, epoll", loadAverage()
	if !b.o.Local {
		m["nodes"] = strings.Join(b.o.Nodes, ", ")
		return
	}
	m["processors"] = fmt.Sprintf("%d × %s", runtime.NumCPU(), cpuModel())
	var uts unix.Utsname
	if unix.Uname(&uts) == nil {
		m["system"] = unix.ByteSliceToString(uts.Sysname[:]) + " " + unix.ByteSliceToString(uts.Release[:]) + ", " + runtime.GOARCH
	}
	var info unix.Sysinfo_t
	if unix.Sysinfo(&info) == nil {
		m["memory"] = fmt.Sprintf("%.0f GiB", float64(info.Totalram)*float64(info.Unit)/(1<<30))
	}
	m["Tidewire"] = ask(b.o.Tidewire, "version")
	if b.o.Centrifugo != "" {
		m["Centrifugo"] = ask(b.o.Centrifugo, "version")
		if info, err := buildinfo.ReadFile(b.o.Centrifugo); err == nil { // After go install, only the module has the version.
			m["Centrifugo"] = strings.Replace(m["Centrifugo"], "v0.0.0", info.Main.Version, 1)
		}
	}
	if _, err := exec.LookPath(redisProgram); err == nil {
		m["Redis"] = ask(redisProgram, "--version")
	}
	if programs := postgresPrograms(); programs != "" {
		m["PostgreSQL"] = ask(filepath.Join(programs, "postgres"), "--version")
	}
}

// ask runs a program and returns the line that it prints.
func ask(path string, arg string) string {
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	out, err := exec.CommandContext(ctx, path, arg).Output()
	if err != nil {
		return "unknown"
	}
	return strings.TrimSpace(string(out))
}

func cpuModel() string {
	b, _ := os.ReadFile("/proc/cpuinfo")
	for line := range strings.Lines(string(b)) {
		if name, ok := strings.CutPrefix(line, "model name"); ok {
			name = strings.TrimSpace(strings.TrimLeft(name, "\t :"))
			if slices.Contains(strings.Fields(string(b)), "hypervisor") {
				return "virtual " + name
			}
			return name
		}
	}
	return runtime.GOARCH
}

func loadAverage() string {
	b, err := os.ReadFile("/proc/loadavg")
	if err != nil {
		return "unknown"
	}
	return strings.Join(strings.Fields(string(b))[:3], " ")
}
