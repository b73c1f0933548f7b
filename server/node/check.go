package node

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"sync/atomic"
	"text/tabwriter"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/kafkaio"
	"github.com/tidewire/tidewire/server/auditlog"
	"github.com/tidewire/tidewire/server/config"
	"github.com/tidewire/tidewire/server/kafkaid"
	"github.com/tidewire/tidewire/server/preview"
	"github.com/tidewire/tidewire/server/warnings"
)

// CheckKafka logs in to Kafka as a node would, and prints what it lacks, or else what apps will get.
// missing: the node would not work as configured. warned: it would, with limits.
func CheckKafka(ctx context.Context, cfg *config.Config, w io.Writer) (missing, warned bool, err error) {
	tlsConfig, mechanism, err := cfg.Security.Build()
	if err != nil {
		return false, false, err
	}
	var other atomic.Pointer[kafkaid.OtherKafkaError]
	var reached atomic.Value // It has the cluster id of the brokers that are checked, which may be a mirror's.
	noteOther := noteOtherKafka(cfg, &other)
	client, err := kafkaio.NewClient(kafkaio.Config{
		Brokers: cfg.KafkaBrokers, ClientID: cmp.Or(cfg.KafkaClientID, "tidewire-check"), TLS: tlsConfig, TLSNames: cfg.KafkaTLSNames, SASL: mechanism,
		Admit: func(ctx context.Context, id string) error {
			if reached.Store(id); noteOther == nil {
				return nil
			}
			return noteOther(ctx, id)
		},
	})
	if err != nil {
		return false, false, err
	}
	defer func() { _ = client.Close() }()
	needs := kafkaio.CheckConfig{
		Expose: cfg.Topics, Publish: cfg.PublishTopics, Presence: cfg.Presence,
		NeedsSettings: func(topic string) bool { return !cfg.NoState && !cfg.State.Match(topic, false) },
	}
	if !cfg.Edge {
		needs.GroupID = cfg.KafkaGroupID
	}
	topics, found := kafkaio.Check(ctx, client, needs)
	found = append(found, warnings.RetentionFindings(ctx, client, cfg, topics)...)
	if !slices.ContainsFunc(found, func(f kafkaio.Finding) bool { return !f.Minor }) { // Otherwise the cause is reported already.
		found = append(found, unknownInPermissions(cfg, topics)...)
		for _, f := range auditlog.Check(ctx, client, cfg.Audit.Topic) {
			f.Minor = true // Clients are served without the audit log.
			found = append(found, f)
		}
	}
	found = append(found, warnings.CertificateFindings(tlsConfig)...)
	if other.Load() != nil {
		found = append(found, kafkaio.Finding{Where: "cluster id", What: other.Load().Error()})
	}
	t := tabwriter.NewWriter(w, 0, 4, 2, ' ', 0)
	for _, f := range found {
		mark := "MISSING"
		if f.Minor {
			mark = "WARNING"
		}
		missing, warned = missing || !f.Minor, warned || f.Minor
		fmt.Fprintf(t, "%s\t%s\t%s\n", mark, f.Where, f.What)
	}
	if missing {
		return true, warned, t.Flush()
	}
	fmt.Fprintf(t, "Kafka accepts the login, and every broker answers. Topics found: %d.\n", len(topics))
	kafkaID := func(context.Context) (string, error) {
		id, _ := reached.Load().(string)
		return id, nil
	}
	decoding, registry, err := withDecoding(cfg, kafkaID, bridge.Config{})
	if err != nil {
		return false, warned, err
	}
	p := preview.Preview{Config: cfg, Decoding: decoding, Registry: registry, Topics: topics, Out: t}
	p.Run(ctx, client)
	return p.Missing, warned || p.Warned, t.Flush()
}

// noteOtherKafka admits every broker, so that a mirror can be checked before a failover. It sets other if one is not of
// the Kafka that the data directory belongs to. That may be unknown, also to a user who may not read the directory.
func noteOtherKafka(cfg *config.Config, other *atomic.Pointer[kafkaid.OtherKafkaError]) func(context.Context, string) error {
	own, err := kafkaid.Load(cfg.DataDir)
	if err != nil || own.ID == "" || cfg.Edge {
		return nil
	}
	return func(_ context.Context, id string) error {
		if id != "" && id != own.ID {
			other.Store(&kafkaid.OtherKafkaError{Own: own.ID, Reached: id})
		}
		return nil
	}
}

// unknownInPermissions finds permissions for topics that Kafka lacks. The check of the settings cannot
// see such a typing error if an expression selects the topics.
func unknownInPermissions(cfg *config.Config, topics []string) (found []kafkaio.Finding) {
	for _, topic := range cfg.PermissionTopics {
		isSelected := cfg.Topics.Match(topic, false) || cfg.PublishTopics.Match(topic, false)
		if isSelected && !slices.Contains(topics, topic) {
			found = append(found, kafkaio.Finding{Where: "topic " + topic, Minor: true,
				What: "a permission or rule names it, but Kafka has no such topic: correct the name, or create it"})
		}
	}
	return found
}
