package config

import (
	"fmt"
	"net/url"
	"os"
	"slices"
	"strings"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/wsedge"
	"github.com/tidewire/tidewire/wsedge/subject"
)

// A setting that contradicts another one prevents the start. A setting that merely has no effect
// does not, because a configuration that worked yesterday must work today. But the person who set
// it believes that it does something, so the node says so. Formats are the exception: see formats_effect.go.

// An IneffectiveSetting is a variable that was given and has no effect.
type IneffectiveSetting struct {
	Variable, Value string // a secret's value is masked
	Why             string // and what to do
}

func (s IneffectiveSetting) String() string {
	return fmt.Sprintf("%s=%q has no effect: %s", s.Variable, s.Value, s.Why)
}

// ineffective collects such settings.
type ineffective []IneffectiveSetting

// add adds a variable if it was given. Defaults are never reported.
func (i *ineffective) add(s setting, why string, args ...any) {
	if value := os.Getenv(s.name); value != "" {
		i.value(s.name, value, why, args...)
	}
}

// value adds a part of a variable's value.
func (i *ineffective) value(name, value, why string, args ...any) {
	if slices.ContainsFunc(variableFields(), func(f field) bool { return f.secret && f.Name == name }) {
		value = mask
	}
	*i = append(*i, IneffectiveSetting{name, printable(value), fmt.Sprintf(why, args...)})
}

// findIneffective checks a configuration that parse has accepted.
func (e *env) findIneffective(c *Config) []IneffectiveSetting {
	var i ineffective
	e.ineffectiveSchemaFiles(c, &i)
	e.ineffectiveState(c, &i)
	e.ineffectiveRights(c, &i)
	e.ineffectiveLimits(c, &i)
	if c.Compression == wsedge.CompressNone {
		i.add(e.Uncompressed, "TIDEWIRE_COMPRESSION=off compresses no records")
	} else {
		for _, topic := range slices.DeleteFunc(c.Uncompressed.Names(), c.isReadable) {
			i.value(e.Uncompressed.name, topic, "neither TIDEWIRE_KAFKA_TOPICS nor TIDEWIRE_SUBJECTS has a topic %s. Correct the name", topic)
		}
	}
	if c.Edge || c.NoState {
		i.add(e.StateDiskBytes, "only voters with state keep records on disk")
	}
	if c.Edge {
		const voters = "the voters do this for their edges. Leave it out on an edge"
		for _, s := range []setting{e.KafkaGroupID, e.KafkaStart, e.ClusterListen, e.ClusterAdvertise, e.ClusterInsecure, e.WriteBehind} {
			i.add(s, voters)
		}
	}
	if c.Registry != nil && !slices.ContainsFunc(c.Registry.URLs, isHTTPS) {
		i.add(e.SchemaRegistryTLSCert, "the registry's address is not https")
		if !e.AuthJWKSURL.isSet() && !e.AuthWebhook.isSet() && !e.KafkaOAuthTokenURL.isSet() && !e.SchemaRegistryTokenURL.isSet() {
			i.add(e.AuthTLSCA, "the registry's address is not https, and there is no other service to trust")
		}
	}
	for _, item := range e.KafkaBrokers.list() {
		if scheme, _, ok := strings.Cut(item, "://"); ok && c.Security.TLS && strings.HasSuffix(strings.ToLower(scheme), "plaintext") {
			i.value(e.KafkaBrokers.name, item, "of %s://: connections are encrypted, as TIDEWIRE_KAFKA_TLS=on says. Use the brokers' TLS port, or set TIDEWIRE_KAFKA_TLS=off", scheme)
		}
	}
	return i
}

func isHTTPS(address string) bool {
	u, err := url.Parse(address)
	return err == nil && u.Scheme == "https"
}

// ineffectiveState finds topics of TIDEWIRE_STATE that clients cannot read.
func (e *env) ineffectiveState(c *Config, i *ineffective) {
	for _, item := range e.State.list() {
		mapped := slices.ContainsFunc(c.Mappings, func(m *bridge.Mapping) bool { return m.Name == item })
		switch {
		case c.NoState || strings.Contains(item, "/"): // an expression, or a part of one
		case mapped:
			i.value(e.State.name, item, "its keys are made from records: write %s+state in TIDEWIRE_SUBJECTS", item)
		case slices.Contains([]string{"false", "no", "none", "0", "off", "true", "yes", "on", "all", "1"}, strings.ToLower(item)) && !slices.Contains(c.Topics.Names(), item):
			i.value(e.State.name, item, "it is taken for the name of a topic. Write only off for no state, or /.*/ for that of all topics")
		case !c.Topics.Match(item, false):
			i.value(e.State.name, item, "TIDEWIRE_KAFKA_TOPICS selects no topic %s. Correct one of the two", item)
		}
	}
}

// ineffectiveRights finds settings for tokens and users if there are none, and rights to topics
// that are not served.
func (e *env) ineffectiveRights(c *Config, i *ineffective) {
	if c.Auth == nil {
		const none = "clients need no token. Set TIDEWIRE_AUTH=jwt, or leave this out"
		for _, s := range []setting{e.AuthJWTLeeway, e.AuthJWTClaim, e.AuthMaxLifetime, e.MaxUserConnections} {
			i.add(s, none)
		}
	}
	if c.Auth == nil || c.Auth.Secret == nil && c.Auth.SecondSecret == nil {
		i.add(e.AuthJWTEncoding, "there is no TIDEWIRE_AUTH_JWT_SECRET")
	}
	if c.Webhook == nil {
		i.add(e.AuthWebhookTimeout, "there is no TIDEWIRE_AUTH_WEBHOOK")
	}
	readable := c.isReadable
	writable := func(topic string) bool { return c.PublishTopics.Match(topic, false) }
	for _, v := range []struct {
		setting
		topics string
		served func(topic string) bool
	}{
		{e.AnonymousSub, e.KafkaTopics.name, readable},
		{e.AnonymousPub, e.KafkaPublishTopics.name, writable},
		{e.UserSub, e.KafkaTopics.name, readable},
		{e.UserPub, e.KafkaPublishTopics.name, writable},
	} {
		for _, item := range v.list() {
			if s, err := subject.Parse(placeholders.ReplaceAllString(item, "x")); err == nil && !v.served(s.Topic) {
				i.value(v.name, item, "%s selects no topic %s. Correct one of the two", v.topics, s.Topic)
			}
		}
	}
	for variable, rule := range c.eachRule {
		switch _, topic := rule.Target(); {
		case variable == memberSub && !readable(topic):
			i.value(variable, rule.String(), "TIDEWIRE_KAFKA_TOPICS selects no topic %s. Correct one of the two", topic)
		case variable == memberPub && !writable(topic):
			i.value(variable, rule.String(), "TIDEWIRE_KAFKA_PUBLISH_TOPICS selects no topic %s. Correct one of the two", topic)
		}
	}
}

// ineffectiveLimits finds limits that have no effect because a lower one is always reached first.
func (e *env) ineffectiveLimits(c *Config, i *ineffective) {
	l := &c.Limits
	for _, v := range []struct {
		limit setting
		value int
		wider string
		most  int
	}{
		{e.MaxConnectionsPerIP, l.ConnectionsPerAddress, e.MaxConnections.name, l.Connections},
		{e.MaxUserConnections, l.UserConnections, e.MaxConnections.name, l.Connections},
		{e.MaxSessionReplays, l.SessionReplays, e.MaxReplays.name, l.Replays},
		{e.MaxReplays, l.Replays, e.MaxWaitingReplays.name, l.WaitingReplays},
		{e.MaxRecordHeaderBytes, l.RecordHeaderBytes, e.MaxFrameBytes.name, c.MaxFrameBytes},
	} {
		if v.value > v.most {
			i.add(v.limit, "%s=%d is reached first", v.wider, v.most)
		}
	}
}
