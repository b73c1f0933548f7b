package bench

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/tidewire/tidewire/internal/child"
	"github.com/tidewire/tidewire/internal/freeport"
	"github.com/tidewire/tidewire/internal/wait"
)

// A postgres is a PostgreSQL server with the rows of the scenario lists.
type postgres struct {
	*child.Process
	programs, port string
}

// postgresCosts adds to v what PostgreSQL needs for the lists that a node serves by GET /state from 12 partitions.
func (b *bench) postgresCosts(ctx context.Context, v map[string]float64) error {
	dir, err := os.MkdirTemp("", "tidewire-postgres") // PostgreSQL's user may be unable to enter Options.Dir.
	if err != nil {
		return err
	}
	defer func() { _ = os.RemoveAll(dir) }()
	p, err := b.startPostgres(ctx, dir)
	if p != nil {
		defer func() { p.Signal(syscall.SIGQUIT); <-p.Exited }() // That signal also ends its children.
	}
	if err == nil {
		err = p.load(ctx, b.listTable)
	}
	for _, c := range listCases {
		if err == nil && c.isGet && c.partitions == orderPartitions {
			v[c.cpuMetric()], err = p.cost(ctx, c.rows, b.listTable.listsOf(c), b.o.Duration/listWindowsIn)
		}
	}
	return err
}

func (b *bench) startPostgres(ctx context.Context, dir string) (*postgres, error) {
	ports, err := freeport.Take(1)
	if err != nil {
		return nil, err
	}
	p := &postgres{programs: postgresPrograms(), port: strconv.Itoa(ports[0])}
	var as []string
	if os.Geteuid() == 0 { // PostgreSQL refuses to run as root.
		const nobody = 65534
		as = []string{"setpriv", fmt.Sprint("--reuid=", nobody), fmt.Sprint("--regid=", nobody), "--clear-groups", "--pdeathsig=keep"}
		if err := os.Chown(dir, nobody, nobody); err != nil {
			return nil, err
		}
	}
	command := func(program string, args ...string) *exec.Cmd {
		all := slices.Concat(as, []string{filepath.Join(p.programs, program), "-D", dir}, args)
		cmd := exec.Command(all[0], all[1:]...)
		cmd.Dir = dir
		return cmd
	}
	if out, err := command("initdb", "--no-sync", "--auth=trust", "--username=postgres", "--encoding=UTF8", "--locale=C").CombinedOutput(); err != nil {
		return nil, fmt.Errorf("initdb: %w: %s", err, out)
	}
	log := filepath.Join(b.o.Dir, "postgres.log")
	p.Process, err = child.Start(command("postgres", "-h", "127.0.0.1", "-p", p.port, "-k", "", "-F"), log, func() error { return pin(0, b.measuredCPUs()) })
	if err != nil {
		return nil, err
	}
	return p, wait.Poll(ctx, func() error {
		if !p.Running() {
			return errors.Join(wait.ErrStop, fmt.Errorf("PostgreSQL has ended: %s", tail(log)))
		}
		_, err := p.run(ctx, nil, "pg_isready")
		if errors.Is(err, os.ErrNotExist) {
			return errors.Join(wait.ErrStop, err)
		}
		return err
	})
}

// run runs one of PostgreSQL's client programs, and returns its output.
func (p *postgres) run(ctx context.Context, input []byte, program string, args ...string) ([]byte, error) {
	cmd := exec.CommandContext(ctx, filepath.Join(p.programs, program), append([]string{"-h", "127.0.0.1", "-p", p.port, "-U", "postgres"}, args...)...)
	cmd.Stdin = bytes.NewReader(input)
	out, err := cmd.CombinedOutput()
	if err != nil {
		return nil, fmt.Errorf("%s: %w: %s", program, err, out)
	}
	return out, nil
}

func (p *postgres) load(ctx context.Context, t *listTable) error {
	script := []byte("CREATE TABLE orders (key text PRIMARY KEY, value text);\nCOPY orders FROM stdin;\n")
	for i, key := range t.keys { // Neither keys nor values have a character that COPY would interpret.
		script = fmt.Appendf(script, "%s\t%s\n", key, t.values.value(i))
	}
	_, err := p.run(ctx, append(script, "\\.\nVACUUM ANALYZE;\nCHECKPOINT;\n"...), "psql", "-Xq", "-v", "ON_ERROR_STOP=1")
	return err
}

var processedQueries = regexp.MustCompile(`actually processed: (\d+)`)

// cost returns the milliseconds of CPU time for a list, which is a prepared scan of the primary key.
func (p *postgres) cost(ctx context.Context, rows, lists int, window time.Duration) (float64, error) {
	// The character 0 is the one after the slash.
	script := fmt.Appendf(nil, "\\set n random(0, %d)\nSELECT key, value FROM orders WHERE key >= '%[2]d-' || :n || '/' AND key < '%[2]d-' || :n || '0'\n", lists-1, rows)
	before, err := p.backendsCPU(ctx)
	if err != nil {
		return 0, err
	}
	out, err := p.run(ctx, script, "pgbench", "-n", "-M", "prepared", "-c", strconv.Itoa(costClients), "-T", strconv.Itoa(max(1, int(window.Seconds()))), "-f", "-", "postgres")
	if err != nil {
		return 0, err
	}
	match := processedQueries.FindSubmatch(out)
	if match == nil {
		return 0, fmt.Errorf("pgbench has counted no queries: %s", out)
	}
	queries, err1 := strconv.ParseFloat(string(match[1]), 64)
	after, err2 := p.backendsCPU(ctx)
	return millis(after-before) / max(queries, 1), errors.Join(err1, err2)
}

// backendsCPU waits until the processes of all connections have ended. Linux has then added their CPU time to their
// parent's cutime and cstime, whose sum it returns.
func (p *postgres) backendsCPU(ctx context.Context) (cpu time.Duration, _ error) {
	err := wait.Poll(ctx, func() error {
		pids, err := descendants(p.Cmd.Process.Pid)
		if err != nil {
			return err
		}
		for _, pid := range pids[1:] {
			// A connection's process has its client's address in its title, and no title once it has exited.
			if title, _ := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", pid)); len(title) == 0 || bytes.Contains(title, []byte("127.0.0.1(")) {
				return errors.New("a connection to PostgreSQL has not ended")
			}
		}
		return nil
	})
	if err != nil {
		return 0, err
	}
	stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", p.Cmd.Process.Pid))
	if err != nil {
		return 0, err
	}
	fields := strings.Fields(string(stat[bytes.LastIndexByte(stat, ')')+1:]))
	user, err1 := strconv.Atoi(fields[13])
	system, err2 := strconv.Atoi(fields[14])
	return time.Duration(user+system) * clockTick, errors.Join(err1, err2)
}
