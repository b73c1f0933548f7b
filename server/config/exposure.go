package config

import (
	"fmt"
	"io"
	"strings"
	"text/tabwriter"

	"github.com/tidewire/tidewire/kafkaio"
	"github.com/tidewire/tidewire/replication"
	"github.com/tidewire/tidewire/wsedge/httpapi"
)

// An Exposure is something that the configuration opens to others than the operator: who may do
// what, and which setting changes it.
type Exposure struct {
	Where  string // the port or connection, named like its variable
	What   string // who may do what
	Remedy string
	// Warn: this is hardly ever intended. The node logs it at the start and once an hour.
	Warn bool
}

func (e Exposure) String() string { return e.Where + ": " + e.What + ". " + e.Remedy }

// Exposures lists what the configuration leaves open.
func (c *Config) Exposures() []Exposure {
	var all []Exposure
	add := func(warn bool, where, what, remedy string) {
		all = append(all, Exposure{Where: where, What: what, Remedy: remedy, Warn: warn})
	}
	beyond := !replication.OnLoopback(c.Listen)
	clients := "client port " + c.Listen
	who, others := "everybody who reaches it", ""
	if !beyond {
		who, others = "every program on this machine", alsoForwarded
	}
	if !beyond && c.IsLocalOnly() {
		others += withoutHeader
	}
	if c.TLS.ClientCA != "" {
		who, others, beyond = "everybody with a certificate of TIDEWIRE_TLS_CLIENT_CA", "", false
	}
	switch {
	case c.Auth == nil && c.Webhook == nil:
		remedy := "TIDEWIRE_AUTH=jwt requires a token from each client"
		if beyond && c.IsLocalContainer {
			remedy += "; without it, publish the container's port on 127.0.0.1 only"
		} else if beyond {
			remedy += "; TIDEWIRE_LISTEN=127.0.0.1:8080 keeps the port to this machine"
		}
		add(beyond, clients, who+" may "+rights(c.Topics.String(), c.PublishTopics.String())+others, remedy)
	case c.Auth == nil:
		add(false, clients, who+" may do what the service at TIDEWIRE_AUTH_WEBHOOK allows"+others, "TIDEWIRE_AUTH=jwt requires a token too")
	case !c.Anonymous.Empty():
		add(false, clients, who+" may "+rights(c.Anonymous.Texts())+" without a token"+others, "If this is not intended, unset TIDEWIRE_ANONYMOUS_SUB and TIDEWIRE_ANONYMOUS_PUB")
	}
	if c.Auth != nil {
		all = append(all, tokenExposures(c.Auth, clients)...)
	}
	all = append(all, c.fieldExposures(clients)...)
	if beyond && c.Auth != nil && !c.TLS.on() && len(c.Limits.TrustedProxies) == 0 {
		add(true, clients, "clients' tokens cross the network unencrypted", httpapi.PlaintextTokensRemedy)
	}
	for _, origin := range c.AllowedOrigins {
		if origin == "*" {
			add(false, clients, "pages of every site may connect from their visitors' browsers", "TIDEWIRE_ALLOWED_ORIGINS can name the sites instead")
		}
	}
	if c.Auth == nil && !c.TLS.on() && c.ClientHosts() == nil {
		// With TLS, the name would not fit the certificate.
		add(false, clients, "any site that points a name of its own at this port may connect from its visitors' browsers (DNS rebinding)",
			"With TIDEWIRE_HOSTS=live.example.com the port answers only to that name, addresses and localhost")
	}
	all = append(all, c.clusterExposures()...)
	switch admin := "admin port " + c.AdminListen; {
	case !c.Admin.Needed():
		add(false, admin, "every program on this machine may read everything, publish, revoke tokens and change the cluster's members"+alsoForwarded+withoutHeader,
			"TIDEWIRE_ADMIN_TOKEN requires a token")
	case c.Admin.Token.IsSet() && c.Admin.TLSCert == "" && !replication.OnLoopback(c.AdminListen):
		add(true, admin, "the admin token crosses the network unencrypted", "Set TIDEWIRE_ADMIN_TLS_CERT and TIDEWIRE_ADMIN_TLS_KEY")
	}
	if m := c.Security.Mechanism; !c.Security.TLS && (m == kafkaio.MechanismPlain || m == kafkaio.MechanismOAuthBearer) {
		for _, broker := range c.KafkaBrokers {
			if !replication.OnLoopback(broker) {
				add(true, "Kafka at "+broker, "SASL "+m+" sends the password or token unencrypted", "Set TIDEWIRE_KAFKA_TLS=on, with the port on which the brokers speak TLS")
				break
			}
		}
	}
	if registry := c.plainRegistry(); registry != "" {
		add(true, "schema registry at "+registry, "its password or token is sent unencrypted", "Set TIDEWIRE_SCHEMA_REGISTRY to the https address")
	}
	return all
}

// alsoForwarded completes what a port on loopback allows, because a forwarded connection comes from this machine too.
const alsoForwarded = ", and so may everybody whom a proxy or tunnel forwards to it"

// withoutHeader completes alsoForwarded for a port that refuses the requests that it recognizes as forwarded.
const withoutHeader = " without a header such as X-Forwarded-For"

// clusterExposures lists who may use the cluster port without authentication.
func (c *Config) clusterExposures() []Exposure {
	isProtected := c.isClusterPortProtected()
	if c.Edge || c.IsClusterPortClosed() || isProtected && !c.ClusterInsecure {
		return nil
	}
	e := Exposure{
		Where:  "cluster port " + c.ClusterListen,
		What:   "every program on this machine can read and change everything" + alsoForwarded,
		Remedy: "Set TIDEWIRE_CLUSTER_SECRET, or TIDEWIRE_CLUSTER_TLS_CA, _TLS_CERT and _TLS_KEY, on all nodes",
	}
	if !replication.OnLoopback(c.ClusterListen) {
		e.What, e.Warn = "EVERYBODY who reaches it can read and change everything", true
	}
	if isProtected {
		e.Remedy = "Remove TIDEWIRE_CLUSTER_INSECURE=true as soon as all nodes have the secret or certificates"
	}
	return []Exposure{e}
}

func rights(sub, pub string) string {
	var may []string
	if sub != "" {
		may = append(may, "read "+sub)
	}
	if pub != "" {
		may = append(may, "publish to "+pub)
	}
	return strings.Join(may, " and ")
}

// Check prints what the current variables leave open and how to close it, and then the variables
// that have no effect. faults reports whether something is probably a mistake: a warning, a
// variable without effect, or an unknown one.
func Check(w io.Writer) (faults bool, err error) {
	cfg, err := FromEnv()
	if err != nil {
		return true, err
	}
	t := tabwriter.NewWriter(w, 0, 4, 2, ' ', 0)
	open := cfg.Exposures()
	if len(open) == 0 {
		fmt.Fprintln(w, "Nothing is open: every port requires authentication, and no password or token is sent unencrypted.")
	}
	for _, e := range open {
		mark := "open"
		if e.Warn {
			mark, faults = "WARNING", true
		}
		fmt.Fprintf(t, "%s\t%s\t%s\n\t\t%s\n", mark, e.Where, e.What, e.Remedy)
	}
	for _, s := range cfg.Misconfigurations {
		faults = true
		fmt.Fprintf(t, "WARNING\t%s\t%s\n\t\t%s\n", s.Variable, s.What, s.Remedy)
	}
	for _, s := range cfg.oddSecrets {
		faults = true
		fmt.Fprintf(t, "WARNING\t%s\thas %s\n\t\t%s\n", s[0], s[1], oddSecret)
	}
	for _, s := range cfg.Ineffective {
		faults = true
		fmt.Fprintf(t, "no effect\t%s\t%s\n\t\t%s\n", s.Variable, s.Value, s.Why)
	}
	for _, name := range Unknown() {
		faults = true
		fmt.Fprintf(t, "unknown\t%s\tthere is no such variable\n", name)
	}
	// This is no fault, because the tokens of many backends have no aud.
	if cfg.Auth != nil && len(cfg.Auth.Audience) == 0 && !cfg.Auth.AllowsAnyAudience {
		fmt.Fprint(t, "note\tTIDEWIRE_AUTH_JWT_AUDIENCE\tit is not set, so tokens with the claim aud are refused\n\t\tIf your tokens have aud, set it to that value\n")
	}
	return faults, t.Flush()
}
