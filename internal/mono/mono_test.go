package mono

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"path/filepath"
	"strings"
	"testing"
)

func TestNow(t *testing.T) {
	before := Now()
	if before <= 0 || Now() < before {
		t.Errorf("%d, then %d", before, Now())
	}
}

// timesOfDay has the files that make a number from the time of day, and how often each does.
var timesOfDay = map[string]int{
	"bridge/internal/bridgetest/kafka.go":       2, // Kafka's timestamps
	"bridge/internal/state/settings_tracker.go": 1, // when settings have changed, for other nodes and later starts
	"bridge/internal/state/load.go":             1, // is compared with that
	"bridge/internal/state/rowfile/settings.go": 1, // the same
	"bridge/internal/ledger/number.go":          8, // the number of an epoch, which is compared with a start and with Kafka's timestamps
	"bridge/internal/replica/key_earlier.go":    1, // a time that Kafka is asked about
	"bridge/internal/replica/copy.go":           1, // when a record arrived, for another node
	"bridge/internal/replica/fill_job.go":       2, // is compared with Kafka's timestamps
	"bridge/internal/keyoffsets/flush.go":       2, // orders files across restarts, and is compared with Kafka's timestamps
	"bridge/internal/keyoffsets/topic.go":       2, // is compared with those times
	"wsedge/internal/past/last.go":              1, // a time that Kafka is asked about
	"wsedge/internal/past/history.go":           1, // is compared with Kafka's timestamps
	"bridge/seek.go":                            1, // a time that Kafka is asked about
	"kafkaio/internal/login/refusals_file.go":   1, // tells a keytab from an earlier one
	"bridge/internal/state/watch.go":            1, // Kafka's timestamp
	"bridge/internal/state/unreadable.go":       1, // is compared with Kafka's timestamps
	"bridge/internal/dedup/start.go":            3, // a time that Kafka is asked about, and when it was asked
	"bridge/internal/dedup/search.go":           1, // is compared with Kafka's timestamps
	"bridge/internal/replica/timeline.go":       4, // the same, and with the times of clients' attempts
	"bridge/internal/ledger/timeindex.go":       1, // is compared with Kafka's timestamps
	"server/kafkaid/gate.go":                    1, // orders failovers across nodes and restarts
	"replication/seek.go":                       1, // a time that Kafka is asked about
	"replication/disk/unsynced.go":              1, // when an entry was appended, which edges compare
	"bridge/publish_coordinator.go":             1, // Kafka's timestamp
	"bridge/publish.go":                         1, // is compared with a client's deadline
	"bridge/internal/ledger/revocations.go":     1, // when a token was issued
	"bridge/revoke.go":                          2, // when tokens were issued, and expire
	"clients/go/attempts.go":                    1, // when a publish was tried, for a node that searches Kafka
	"clients/go/since.go":                       1, // the time of day from which an application wants records
	"clients/go/tidewiretest/conn.go":           1, // the clock by which clients name their attempts
	"server/admin/auth.go":                      2, // when a cookie expires
	"server/admin/revoke.go":                    1, // when tokens were issued
	"server/admin/sessions.go":                  1, // for people
	"server/console/status.go":                  1, // for people
	"server/node/tls.go":                        1, // when a certificate ends
	"cmd/tidectl/token.go":                      2, // when a token is issued, and expires
	"cmd/tidectl/revoke.go":                     1, // when tokens expire
	"examples/helpdesk/backend/tokens.go":       2, // when a token is issued, and expires
	"examples/tokens/token.go":                  2, // when a token is issued, and expires
	"internal/fields/time.go":                   2, // a time in a record or a filter
	"kafkaio/group.go":                          1, // tells a process from an earlier one
	"kafkaio/topics_classifier.go":              2, // is compared with Kafka's timestamps
	"server/warnings/certificate.go":            1, // when a certificate ends
	"server/warnings/userless.go":               2, // when tokens expire
	"kafkaio/offsets.go":                        1, // Kafka's timestamp
	"kafkaio/producer.go":                       1, // Kafka's timestamp
	"kafkaio/schema/avro_scalar.go":             2, // a date or time in a record
	"replication/edges.go":                      1, // makes an entry unique
	"replication/internal/appends/codec.go":     1, // when Raft appended an entry, passed on unchanged
	"wsedge/internal/edgetest/node.go":          2, // timestamps of records
	"wsedge/delivery/flush.go":                  2, // since Kafka's timestamp; when a token expires
	"wsedge/protocol/centrifuge/replies.go":     1, // when a token expires
	"wsedge/publish/attempts.go":                1, // the clock by which clients name their attempts
	"wsedge/protocol/since.go":                  2, // is compared with Kafka's timestamps
	"bridge/internal/replica/since.go":          3, // is compared with Kafka's timestamps
	"bridge/internal/replica/since_bound.go":    2, // is compared with Kafka's timestamps
	"bridge/internal/replica/since_deleted.go":  2, // is compared with Kafka's timestamps
	"bridge/internal/replica/fill.go":           1, // is compared with Kafka's timestamps
	"bridge/internal/timesearch/scan.go":        1, // is compared with Kafka's timestamps
	"bridge/internal/timesearch/search.go":      1, // is compared with Kafka's timestamps
	"bridge/since.go":                           1, // is compared with Kafka's timestamps
	"internal/timetext/time.go":                 1, // is compared with Kafka's timestamps
	"wsedge/session.go":                         2, // for people; that clock
	"wsedge/credentials.go":                     2, // when a token expires
}

// measuring has the packages that measure on one machine for a while, across processes.
var measuring = []string{"lab/bench", "lab/faults", "lab/verify", "kafkaio/kafkatest", "replication/peertls/peertlstest"}

// If the clock is set back by an hour, nothing may stop for an hour. So code must not compute
// durations from times of day that are stored as numbers. Now exists for that.
func TestDurationsAreNotOfTheClock(t *testing.T) {
	found := map[string]int{}
	err := filepath.WalkDir("../..", func(path string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		name := filepath.ToSlash(strings.TrimPrefix(path, filepath.Join("..", "..")+string(filepath.Separator)))
		if d.IsDir() {
			for _, dir := range measuring {
				if name == dir {
					return fs.SkipDir
				}
			}
			if base := d.Name(); base == "testdata" || base == "node_modules" || strings.HasPrefix(base, ".") && base != ".." {
				return fs.SkipDir
			}
			return nil
		}
		if !strings.HasSuffix(name, ".go") || strings.HasSuffix(name, "_test.go") {
			return nil
		}
		file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.SkipObjectResolution)
		if err != nil {
			return err
		}
		ast.Inspect(file, func(n ast.Node) bool {
			call, ok := n.(*ast.CallExpr)
			if !ok || len(call.Args) > 0 { // with an argument, as in time.Unix, it makes a time from a number
				return true
			}
			if f, ok := call.Fun.(*ast.SelectorExpr); ok {
				switch f.Sel.Name {
				case "Unix", "UnixMilli", "UnixMicro", "UnixNano":
					found[name]++
				}
			}
			return true
		})
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	if len(found) == 0 {
		t.Fatal("no file was found")
	}
	for name, n := range found {
		if known := timesOfDay[name]; n > known {
			t.Errorf("%s makes a number from the time of day in %d places, and timesOfDay has %d: if the number tells how much time has passed, "+
				"use mono.Now or keep the time.Time; if it is for people, a token or Kafka, add it to timesOfDay", name, n, known)
		}
	}
}
