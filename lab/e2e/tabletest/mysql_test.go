package tabletest

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/lab/e2e/nodetest"
)

// mysql is a server that ends with the test.
type mysql struct {
	sql
	bin, port string
}

func startMySQL(t *testing.T) database {
	m := &mysql{sql{"JSON_ARRAYAGG(JSON_OBJECT(%s))"}, programsOf(t, "mysql"), freePort(t)}
	common := []string{"--no-defaults", "--datadir=" + filepath.Join(t.TempDir(), "data"), "--innodb-flush-log-at-trx-commit=0", "--sync-binlog=0"}
	if os.Geteuid() == 0 {
		common = append(common, "--user=root")
	}
	server := func(args ...string) *exec.Cmd {
		return exec.Command(filepath.Join(m.bin, "mysqld"), append(common, args...)...)
	}
	feed(t, server("--initialize-insecure"), nil)
	nodetest.Program(t, "MySQL", server("--bind-address=127.0.0.1", "--port="+m.port, "--socket=socket", "--mysqlx=off", "--default-time-zone=+00:00"))
	// Filters compare texts byte by byte.
	eventually(t, "MySQL answers", func() bool { return m.client("-e", "CREATE DATABASE shop COLLATE utf8mb4_0900_bin").Run() == nil })
	return m
}

func (m *mysql) client(args ...string) *exec.Cmd {
	common := []string{"--no-defaults", "-NBr", "-h127.0.0.1", "-P" + m.port, "-uroot", "--default-character-set=utf8mb4"}
	return exec.Command(filepath.Join(m.bin, "mysql"), append(common, args...)...)
}

func (m *mysql) execute(t *testing.T, statements []string) []byte {
	return feed(t, m.client("shop"), statements)
}

func (m *mysql) prepare(t *testing.T, tables []*table, recipe recipe) {
	var statements []string
	for _, tb := range tables {
		statements = append(statements, m.create(tb)+";")
	}
	m.execute(t, append(statements, recipe.statements...))
}

func (m *mysql) address(tables []*table) map[string]string {
	return map[string]string{"database.hostname": "127.0.0.1", "database.port": m.port, "table.include.list": listOf(tables, "shop.orders")}
}

func quotedMySQL(text string) string { return quotedSQL(strings.ReplaceAll(text, `\`, `\\`)) }

var (
	asItIs       = written("%s")
	mysqlMoments = []string{"1000-01-01 00:00:00", "1969-12-31 23:59:59", "2026-03-05", "9999-12-31 23:59:59"}
)

var mysqlTypes = withLiteral(quotedMySQL, []*columnType{
	{name: "int", can: beAnything, values: ints, random: someNumber, literal: asItIs},
	{name: "tinyint unsigned", can: beAnything, values: []string{"0", "255"}, literal: asItIs},
	{name: "int unsigned", can: beAnything, values: []string{"0", "4294967295"}, random: someNumber, literal: asItIs},
	{name: "bigint", can: beAnything, values: longs, random: someNumber, literal: asItIs},
	{name: "bigint unsigned", can: beAnything, values: []string{"0", "18446744073709551615"}, random: someNumber, literal: asItIs, shown: "CAST(@ AS char)"},
	{name: "decimal(12,2)", can: beAnything, values: amounts, random: someAmount, literal: asItIs, shown: "CAST(@ AS char)"},
	{name: "float", can: beEqual | beOrdered, values: []string{"0", "-1.5", "1024"}, literal: asItIs},
	{name: "double", can: beEqual | beOrdered, values: doubles, literal: asItIs},
	{name: "boolean", can: beText, values: []string{"0", "1"}, literal: asItIs},
	{name: "bit(1)", can: beMapped | beEqual, values: []string{"false", "true"}, literal: asItIs, shown: "CAST(ELT(@ + 1, 'false', 'true') AS json)"},
	{name: "varchar(40) DEFAULT 'open'", can: beText, values: texts, random: someHex},
	{name: "char(36)", can: beText, values: uuids, random: someUUID},
	{name: "text", can: beMapped | beEqual, values: append([]string{longText}, texts...)},
	{name: "enum('glad','sad')", can: beText, values: []string{"glad", "sad"}},
	{name: "set('a','b')", can: beMapped | beEqual, values: []string{"", "a", "a,b"}},
	{
		name: "binary(16)", can: beText, values: []string{strings.Repeat("00", 16), strings.Repeat("ff", 14) + "0000"}, random: someHex,
		literal: written("x'%s'"), shown: "LOWER(HEX(@))",
	},
	{name: "blob", can: beMapped | beEqual, values: []string{"", "00", strings.Repeat("fe", 3000)}, literal: written("x'%s'"), shown: "LOWER(HEX(@))"},
	{name: "year", can: beAnything, values: []string{"1901", "2026", "2155"}, literal: asItIs, shown: "@ + 0"},
	{name: "date", can: beAnything, values: []string{"0001-01-01", "1000-01-01", "1969-12-31", "9999-12-31"}, random: someTime(time.DateOnly)},
	{
		name: "time(6)", can: beAnything, values: []string{"00:00", "09:30", "-838:59:59", "838:59:59"}, random: someTime("15:04:05.000000"),
		literal: written("CAST('%s' AS time(6))"),
	},
	{name: "datetime", can: beAnything, values: mysqlMoments, random: someTime(time.DateTime), shown: "DATE_FORMAT(@, '%Y-%m-%dT%T.000')"},
	{name: "datetime(6)", can: beAnything, values: mysqlMoments, random: someTime("2006-01-02 15:04:05.000000"), shown: "DATE_FORMAT(@, '%Y-%m-%dT%T.%f')"},
	{
		name: "timestamp(3)", can: beAnything, values: []string{"1970-01-01 00:00:01", "2026-03-05 00:30:00+01:00", "2038-01-19 03:14:07"},
		random: someTime("2006-01-02 15:04:05.000"), shown: "DATE_FORMAT(@, '%Y-%m-%dT%T.%fZ')",
	},
	{
		name: "json", can: beMapped | beEqual, values: owners, operands: []string{"7", "anna"}, shown: "CAST(@ AS char)",
		inner: &inner{".owner.id", "@ ->> '$.owner.id'", "@ ->> '$.owner.id' = '?'"},
	},
})
