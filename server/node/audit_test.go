package node

import (
	"encoding/json"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/server/auditlog"
	"github.com/tidewire/tidewire/server/config"
	"github.com/tidewire/tidewire/wsedge/audit"
)

// A node writes its whole audit log, in order, to a file or to a topic. Clients cannot read that
// topic.
func TestAuditLogOfANode(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		k := &aKafka{brokers: kafkatest.Fake(t).Brokers()}
		topic, to := k.topic(t, 1, nil), k.topic(t, 3, nil)
		audits := []config.Audit{{File: filepath.Join(t.TempDir(), "audit.jsonl")}, {Topic: to}}
		for i := 0; i < len(audits); i++ {
			audited := audits[i]
			c := startCluster(t, k, 1, topic, func(c *config.Config) { c.Audit = audited })
			for path, status := range map[string]int{"/history?subject=/" + topic: http.StatusOK, "/history?subject=/" + to: http.StatusNotFound} {
				res, err := http.Get("http://" + c.addr(0) + path)
				if err != nil {
					t.Fatal(err)
				}
				res.Body.Close()
				if res.StatusCode != status {
					t.Errorf("%s: %s", path, res.Status)
				}
			}
			const more = 2*auditlog.Batch + 10
			for i := range more {
				c.nodes[0].node.audit.Add(audit.Event{Action: audit.Subscribe, Result: audit.OK, Subject: strconv.Itoa(i)})
			}
			c.stop(0)
			if _, leftOut := c.nodes[0].node.audit.Counts(); leftOut > 0 && len(audits) < 5 { // the node gives up after auditCloseTimeout: try again
				audits = append(audits, config.Audit{Topic: k.topic(t, 3, nil)})
				continue
			}
			var lines []string
			if audited.Topic != "" {
				partition := int32(-1)
				for _, r := range kafkatest.ReadCommitted(t, k.brokers, audited.Topic) {
					if lines = append(lines, string(r.Value)); partition >= 0 && r.Partition != partition {
						t.Fatal("the lines of one node are in several partitions")
					}
					partition = r.Partition
				}
			} else {
				text, err := os.ReadFile(audited.File)
				if err != nil {
					t.Fatal(err)
				}
				lines = strings.Split(strings.TrimSpace(string(text)), "\n")
			}
			if len(lines) != 2+more {
				t.Fatalf("%+v has %d lines, want %d", audited, len(lines), 2+more)
			}
			for i, line := range lines {
				var m struct{ Node, Action, Subject string }
				if err := json.Unmarshal([]byte(line), &m); err != nil || m.Node != "n1" {
					t.Fatalf("%v: %s", err, line)
				}
				if i < 2 && m.Action != "history" || i >= 2 && m.Subject != strconv.Itoa(i-2) {
					t.Fatalf("line %d is %s", i, line)
				}
			}
		}
	})
}
