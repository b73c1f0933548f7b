package tabletest

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/tidewire/tidewire/internal/freeport"
	"github.com/tidewire/tidewire/lab/e2e/nodetest"
)

func freePort(t *testing.T) string {
	t.Helper()
	ports, err := freeport.Take(1)
	if err != nil {
		t.Fatal(err)
	}
	return strconv.Itoa(ports[0])
}

// programsOf returns the directory of a database's programs.
func programsOf(t *testing.T, product string) string {
	t.Helper()
	return strings.TrimSpace(string(feed(t, exec.Command(runner, product), nil)))
}

// postgres is a server that ends with the test.
type postgres struct {
	sql
	bin, port string
}

func startPostgres(t *testing.T) *postgres {
	t.Helper()
	p := &postgres{sql{"jsonb_agg(jsonb_build_object(%s))"}, programsOf(t, "postgres"), freePort(t)}
	dir, err := os.MkdirTemp("/tmp", "tidewire-postgres") // another user cannot enter t.TempDir
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	var as []string
	if os.Geteuid() == 0 { // PostgreSQL refuses to run as root
		const nobody = 65534
		as = []string{"setpriv", fmt.Sprint("--reuid=", nobody), fmt.Sprint("--regid=", nobody), "--clear-groups", "--pdeathsig=keep"}
		if err := os.Chown(dir, nobody, nobody); err != nil {
			t.Fatal(err)
		}
	}
	command := func(program string, args ...string) *exec.Cmd {
		all := append(append(as[:len(as):len(as)], filepath.Join(p.bin, program), "-D", dir), args...)
		cmd := exec.Command(all[0], all[1:]...)
		cmd.Dir = dir
		return cmd
	}
	if out, err := command("initdb", "--no-sync", "--auth=trust", "--username=postgres", "--encoding=UTF8", "--locale=C").CombinedOutput(); err != nil {
		t.Fatalf("initdb: %v: %s", err, out)
	}
	server := nodetest.Program(t, "PostgreSQL", command("postgres", "-h", "127.0.0.1", "-p", p.port, "-k", "", "-F",
		"-c", "wal_level=logical", "-c", "wal_sender_timeout=0", "-c", "timezone=UTC"))
	t.Cleanup(func() { server.Signal(syscall.SIGQUIT); <-server.Exited }) // so that it ends its children
	eventually(t, "PostgreSQL answers", func() bool { return p.psql("postgres", "-c", "CREATE DATABASE shop").Run() == nil })
	return p
}

func (p *postgres) psql(database string, args ...string) *exec.Cmd {
	common := []string{"-XqAt", "-v", "ON_ERROR_STOP=1", "-h", "127.0.0.1", "-p", p.port, "-U", "postgres", "-d", database}
	return exec.Command(filepath.Join(p.bin, "psql"), append(common, args...)...)
}

// run runs statements in one transaction, and returns the last result.
func (p *postgres) run(t *testing.T, statements string) []byte {
	t.Helper()
	return feed(t, p.psql("shop", "-c", statements), nil)
}

func (p *postgres) execute(t *testing.T, statements []string) []byte {
	return feed(t, p.psql("shop"), statements)
}

// prepare gives all tables row-level security, and every third one a partition.
func (p *postgres) prepare(t *testing.T, tables []*table, recipe recipe) {
	statements := []string{"CREATE EXTENSION hstore;", "CREATE TYPE mood AS ENUM ('glad', 'sad');"}
	withPartitions := slices.Clone(tables)
	for i, tb := range tables {
		create := p.create(tb)
		if i%3 == 0 {
			create += fmt.Sprintf(" PARTITION BY RANGE (id); CREATE TABLE %s_rest PARTITION OF %[1]s DEFAULT", tb.name)
			withPartitions = append(withPartitions, &table{name: tb.name + "_rest"})
		}
		statements = append(statements, create+";", "ALTER TABLE "+tb.name+" ENABLE ROW LEVEL SECURITY;")
	}
	statements = append(statements, storeUncompressed)
	for _, line := range recipe.statements {
		if strings.HasPrefix(line, "ALTER TABLE") {
			statements = append(statements, forEach(withPartitions, line)...)
		} else {
			statements = append(statements, strings.ReplaceAll(line, "orders", listOf(tables, "orders")))
		}
	}
	p.execute(t, statements)
}

// storeUncompressed makes all tables keep long values outside their rows, even those that compress well.
const storeUncompressed = `SELECT format('ALTER TABLE %I ALTER %I SET STORAGE EXTERNAL', relname, attname)
	FROM pg_attribute JOIN pg_class ON oid = attrelid WHERE relnamespace = 'public'::regnamespace AND relkind = 'r' AND attstorage = 'x' \gexec`

func (p *postgres) address(tables []*table) map[string]string {
	return map[string]string{"database.hostname": "127.0.0.1", "database.port": p.port, "table.include.list": listOf(tables, "public.orders")}
}
