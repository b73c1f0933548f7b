package node

import (
	"context"
	"fmt"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tidewire/tidewire/server/auditlog"
	"github.com/tidewire/tidewire/wsedge/audit"
)

// openAudit opens the audit log, if there is one. If its file cannot be written, the node does not
// start.
func (n *Node) openAudit() error {
	var sink audit.Sink
	switch cfg := n.cfg.Audit; {
	case cfg.File != "":
		file, err := audit.OpenFile(cfg.File)
		if err != nil {
			return fmt.Errorf("TIDEWIRE_AUDIT: %w", err)
		}
		sink = file
	case cfg.Topic != "":
		topic, err := auditlog.OpenTopic(n.client, cfg.Topic, n.cfg.NodeID, n.component("audit"))
		if err != nil {
			return err
		}
		sink = topic
	}
	if sink != nil {
		n.audit = audit.New(string(n.cfg.NodeID), sink, n.component("audit"))
	}
	n.metrics.watchAudit(n.audit)
	return nil
}

// auditCloseTimeout is how long a stopping node tries to write the last lines.
const auditCloseTimeout = 5 * time.Second

func (n *Node) closeAudit() error {
	if n.audit == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), auditCloseTimeout)
	defer cancel()
	return n.audit.Close(ctx)
}

func (m *metrics) watchAudit(l *audit.Log) {
	for outcome, count := range map[string]func() int64{
		"written":  func() int64 { written, _ := l.Counts(); return written },
		"left_out": func() int64 { _, leftOut := l.Counts(); return leftOut },
	} {
		m.registry.MustRegister(prometheus.NewCounterFunc(prometheus.CounterOpts{Name: "tidewire_audit_lines_total",
			Help: "Lines of the audit log, by outcome: written, left_out.", ConstLabels: prometheus.Labels{"outcome": outcome}},
			func() float64 { return float64(count()) }))
	}
}
