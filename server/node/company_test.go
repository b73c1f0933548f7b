package node

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"fmt"
	"math/big"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/rs/zerolog"
	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/internal/secret"
	"github.com/tidewire/tidewire/internal/testutil/certtest"
	"github.com/tidewire/tidewire/internal/testutil/printed"
	"github.com/tidewire/tidewire/kafkaio"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/server/config"
)

// A company is one real broker with a listener for each way to log in.
type company struct {
	plain   []string
	listens map[string]string // addresses by the listener's name
	kdc     *kdc
	ca      *certtest.CA
	caFile  string

	version      string // of Kafka
	hostsFlag    string // It makes a JVM resolve brokerHost, and ask no DNS.
	domainKeytab string // It has the key of the listener at brokerHost.
}

// Nodes log in to a real Kafka as a company's other clients do. A broker is expensive, so all cases
// share one. It is Kafka 3.9 unless TIDEWIRE_TEST_LOGINS names another version.
func TestCompanyKafka(t *testing.T) {
	if os.Getenv("TIDEWIRE_TEST_KAFKA") == "off" || os.Getenv("TIDEWIRE_TEST_BROKERS") != "" {
		t.Skip("REAL KAFKA NOT RUN: this test needs a Kafka of its own")
	}
	for _, name := range []string{"java", "mvn", "keytool", "krb5kdc", "kadmin.local"} {
		program(t, name)
	}
	t.Parallel()
	co := startCompany(t)
	for name, test := range map[string]func(*testing.T){
		"Kerberos": co.kerberos, "Kerberos refused": co.kerberosRefused, "stores": co.stores,
		"names": co.names, "quota": co.quota, "Event Hubs": co.eventHubs,
		"like Java": co.likeJava, "lockout": co.lockout,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t)
		})
	}
}

func startCompany(t *testing.T) *company {
	dir := t.TempDir()
	co := &company{kdc: startKDC(t), ca: certtest.NewCA(t), caFile: filepath.Join(dir, "ca.pem"), listens: map[string]string{}}
	certtest.WriteFile(t, co.caFile, co.ca.PEM)
	certificate := func(commonName string, dnsNames ...string) string {
		key, text := certtest.NewKey(t)
		file := filepath.Join(dir, commonName+".pem")
		certtest.WriteFile(t, file, append(text, co.ca.Certify(t, &x509.Certificate{
			SerialNumber: big.NewInt(2), Subject: pkix.Name{CommonName: commonName}, DNSNames: dnsNames,
			NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(time.Hour),
		}, &key.PublicKey)...))
		return file
	}
	keytab := co.kdc.keytab(t, brokerRealm, "kafka/localhost", "aes256-cts-hmac-sha1-96:normal,aes256-cts-hmac-sha384-192:normal")
	co.domainKeytab = co.kdc.keytab(t, brokerRealm, "kafka/"+brokerHost, "aes256-cts-hmac-sha1-96:normal")
	machine, _ := os.Hostname()
	co.hostsFlag = "-Djdk.net.hosts.file=" + tempFile(t, fmt.Appendln(nil, "127.0.0.1 localhost", brokerHost, machine))
	co.version = cmp.Or(os.Getenv("TIDEWIRE_TEST_LOGINS"), "3.9")
	p := map[string]string{
		"broker.session.timeout.ms": "60000",
		"connections.max.reauth.ms": "3000", // so that open connections need new tickets too
		"ssl.keystore.type":         "PEM", "ssl.truststore.type": "PEM", "ssl.truststore.location": co.caFile,

		"listener.name.kerberos.sasl.enabled.mechanisms": "GSSAPI",
		"sasl.kerberos.service.name":                     "kafka",
		"sasl.kerberos.principal.to.local.rules":         "RULE:[1:$1]",
		"listener.name.kerberos.gssapi.sasl.jaas.config": fmt.Sprintf(`com.sun.security.auth.module.Krb5LoginModule required `+
			`useKeyTab=true storeKey=true isInitiator=false keyTab=%q principal="kafka/localhost@%s";`, keytab, brokerRealm),
		"listener.name.domain.sasl.enabled.mechanisms": "GSSAPI",
		"listener.name.domain.gssapi.sasl.jaas.config": fmt.Sprintf(`com.sun.security.auth.module.Krb5LoginModule required `+
			`useKeyTab=true storeKey=true isInitiator=false keyTab=%q principal="kafka/%s@%s";`, co.domainKeytab, brokerHost, brokerRealm),

		"listener.name.cn.ssl.keystore.location":    certificate("localhost"),
		"listener.name.cn.ssl.client.auth":          "required",
		"listener.name.other.ssl.keystore.location": certificate("broker", "kafka.company.test"),

		"listener.name.hubs.sasl.enabled.mechanisms": "PLAIN",
		"listener.name.hubs.plain.sasl.jaas.config":  `org.apache.kafka.common.security.plain.PlainLoginModule required user_$ConnectionString="Endpoint=sb";`,
	}
	for name, protocol := range map[string]string{"KERBEROS": "SASL_PLAINTEXT", "DOMAIN": "SASL_PLAINTEXT", "CN": "SSL", "OTHER": "SSL", "HUBS": "SASL_PLAINTEXT"} {
		addr := kafkatest.Address(t)
		co.listens[name] = strings.Replace(addr, "127.0.0.1", "localhost", 1)
		if name == "DOMAIN" {
			co.listens[name] = strings.Replace(addr, "127.0.0.1", brokerHost, 1)
		}
		if name == "HUBS" {
			co.listens[name] = kafkatest.Address(t)
			startEventHubs(t, co.listens[name], addr)
		}
		p["listeners"] += "," + name + "://" + addr
		p["advertised.listeners"] += "," + name + "://" + co.listens[name]
		p["listener.security.protocol.map"] += "," + name + ":" + protocol
	}
	options := kafkatest.Options{Version: co.version, Config: p}
	broker, err := kafkatest.StartAlone(options, dir, "-Djava.security.krb5.conf="+co.kdc.conf, co.hostsFlag)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(broker.Close)
	co.plain = broker.Brokers()
	return co
}

// admin returns the listener without a login, and a new topic.
func (co *company) admin(t *testing.T, partitions int) (*aKafka, string) {
	k := &aKafka{brokers: co.plain, real: kafkatest.At(t, co.plain)}
	return k, k.topic(t, partitions, nil)
}

func (co *company) at(listener string, s kafkaio.Security) *aKafka {
	return &aKafka{brokers: []string{co.listens[listener]}, security: s}
}

// check returns what `tidewire check --kafka` prints.
func (co *company) check(t *testing.T, k *aKafka, topic string, change func(*config.Config)) string {
	t.Helper()
	var out strings.Builder
	if _, _, err := CheckKafka(t.Context(), &stoppedCluster(t, k, 1, topic, change).nodes[0].cfg, &out); err != nil {
		t.Fatal(err)
	}
	return out.String()
}

// wantCheck waits until the check prints want. An attempt may time out on a busy machine.
func (co *company) wantCheck(t *testing.T, k *aKafka, topic string, change func(*config.Config), want string) {
	t.Helper()
	eventually(t, "the check to print "+want, func() bool {
		out := co.check(t, k, topic, change)
		t.Log(out)
		return strings.Contains(out, want)
	})
}

const loginAccepted = "Kafka accepts the login"

// roundTrip has a node read, publish and commit. w has watched the topic from its start.
func roundTrip(t *testing.T, c *aCluster, plain *aKafka, topic string, w *watcher, tag string) {
	t.Helper()
	produce(t, plain, topic, 5, 20, tag)
	ctx, cancel := context.WithTimeout(t.Context(), 3*waitTime)
	defer cancel()
	if _, err := c.publishAll(ctx, 0, topic, tag, 10, 4); err != nil {
		t.Fatal(err)
	}
	all, n := expected(t, plain, topic, firstOfEach())
	compare(t, w, all, n)
	admin := kadm.NewClient(plain.client(t))
	eventually(t, "the offsets to be committed", func() bool {
		ends, err := admin.ListEndOffsets(t.Context(), topic)
		commits, _ := admin.FetchOffsets(t.Context(), c.group)
		same := err == nil
		ends.Each(func(end kadm.ListedOffset) { same = same && commits[topic][end.Partition].At == end.Offset })
		return same
	})
}

func (co *company) withKeytab(keytab string) kafkaio.Security {
	s := kafkaio.Security{Mechanism: kafkaio.MechanismGSSAPI}
	s.Kerberos.Keytab, s.Kerberos.Config = keytab, co.kdc.conf
	return s
}

// A node works on after its ticket has expired and the key in its keytab was replaced.
func (co *company) kerberos(t *testing.T) {
	plain, topic := co.admin(t, 2)
	keytab := co.kdc.keytab(t, brokerRealm, "tidewire", "aes256-cts-hmac-sha1-96:normal")
	co.kdc.admin(t, brokerRealm, "modprinc", "+requires_preauth", "tidewire")
	c := startCluster(t, co.at("KERBEROS", co.withKeytab(keytab)), 1, topic, openForPublishing(t, topic))
	w := watch(t, "/"+topic+"/*", 0, c.addr)
	roundTrip(t, c, plain, topic, w, "first")

	// The new key is of another type, and the KDC forgets the old one.
	co.kdc.admin(t, brokerRealm, "ktadd", "-k", keytab+".new", "-e", "aes128-cts-hmac-sha256-128:normal", "tidewire")
	if err := os.Rename(keytab+".new", keytab); err != nil {
		t.Fatal(err)
	}
	// Only time lets the tickets of the old key expire, and then the sessions that they have opened.
	time.Sleep((ticketSeconds + skewSeconds + 4) * time.Second)
	roundTrip(t, c, plain, topic, w, "second")
	if w.subscriptions() != 1 {
		t.Error("the subscriber was disconnected")
	}
}

// A principal of a trusted realm logs in. If a login fails, the error names the setting.
func (co *company) kerberosRefused(t *testing.T) {
	_, topic := co.admin(t, 1)
	s := co.withKeytab(co.kdc.keytab(t, staffRealm, "guest", "aes256-cts-hmac-sha384-192:normal"))
	co.wantCheck(t, co.at("KERBEROS", s), topic, nil, loginAccepted)

	otherService := s
	otherService.Kerberos.Service = "kafka2"
	co.wantCheck(t, co.at("KERBEROS", otherService), topic, nil, "set TIDEWIRE_KAFKA_KERBEROS_SERVICE")
	co.kdc.admin(t, brokerRealm, "addprinc", "-randkey", "kafka2/localhost")
	co.wantCheck(t, co.at("KERBEROS", otherService), topic, nil, `Kafka refused the authentication of user "guest@STAFF.TEST"`)

	co.kdc.admin(t, staffRealm, "cpw", "-randkey", "-e", "aes256-cts-hmac-sha384-192:normal", "guest")
	co.wantCheck(t, co.at("KERBEROS", s), topic, nil, "replace the file of TIDEWIRE_KAFKA_KERBEROS_KEYTAB")
}

// Stores are made as Kafka's manual describes. The broker requires a client certificate, and has its
// own name only in the CN. The first client certificate expires soon.
func (co *company) stores(t *testing.T) {
	const password, keyPassword = "planted-store", "planted-key"
	dir := t.TempDir()
	keytool := func(args string) {
		cmd := exec.Command(program(t, "keytool"), append(strings.Fields(args), "-noprompt", "-J-XX:TieredStopAtLevel=1")...)
		cmd.Dir = dir
		mustRun(t, cmd)
	}
	certtest.WriteFile(t, filepath.Join(dir, "ca.pem"), co.ca.PEM)
	const inKeyStore = " -keystore key.jks -storetype JKS -storepass " + password + " -keypass " + keyPassword
	keytool("-genkeypair -alias node -keyalg RSA -dname CN=node" + inKeyStore)
	keytool("-certreq -alias node -file request" + inKeyStore)
	keytool("-importcert -alias ca -file ca.pem" + inKeyStore)
	keytool("-importcert -alias ca -file ca.pem -keystore trust.jks -storetype JKS -storepass " + password)
	keytool("-importcert -alias ca -file ca.pem -keystore trust.p12 -storetype PKCS12 -storepass " + password)
	text, _ := os.ReadFile(filepath.Join(dir, "request"))
	block, _ := pem.Decode(text)
	request, err := x509.ParseCertificateRequest(block.Bytes)
	if err != nil {
		t.Fatal(err)
	}
	certify := func(days time.Duration) time.Time {
		end := time.Now().Add(days * 24 * time.Hour)
		certtest.WriteFile(t, filepath.Join(dir, "reply"), co.ca.Sign(t, request.PublicKey, int64(days), end))
		keytool("-importcert -alias node -file reply" + inKeyStore)
		return end
	}
	soon := certify(5)

	plain, topic := co.admin(t, 2)
	k := co.at("CN", kafkaio.Security{
		TLS: true, CA: filepath.Join(dir, "trust.jks"), CAPassword: secret.Of(password),
		Cert: filepath.Join(dir, "key.jks"), CertPassword: secret.Of(password), KeyPassword: secret.Of(keyPassword),
	})
	co.wantCheck(t, k, topic, nil, "WARNING  client certificate")
	var log printed.Text
	c := startCluster(t, k, 1, topic, func(cfg *config.Config) {
		openForPublishing(t, topic)(cfg)
		cfg.Log = zerolog.New(&log)
	})
	roundTrip(t, c, plain, topic, watch(t, "/"+topic+"/*", 0, c.addr), "jks")
	reports := func(end time.Time) func() bool {
		return func() bool {
			return metricOf(c, "tidewire_kafka_client_certificate_not_after_seconds") == float64(end.Unix())
		}
	}
	eventually(t, "the end in the metric", reports(soon))
	eventually(t, "a warning", func() bool { return log.Count("the client certificate for Kafka expires soon") > 0 })
	eventually(t, "the renewed certificate to be loaded", reports(certify(90)))
	if log.Count("expires soon") != 1 || log.Count("planted") != 0 {
		t.Errorf("want one warning and no password:\n%s", log.String())
	}

	keytool("-importkeystore -srckeystore key.jks -srcalias node -srcstorepass " + password + " -srckeypass " + keyPassword +
		" -destkeystore key.p12 -deststoretype PKCS12 -deststorepass " + password + " -destkeypass " + password)
	keytool("-importcert -alias ca -file ca.pem -keystore key.p12 -storepass " + password)
	k.security.Cert, k.security.KeyPassword = filepath.Join(dir, "key.p12"), secret.Secret{}
	for _, trustStore := range []string{"trust.p12", "key.p12", "key.jks"} {
		k.security.CA = filepath.Join(dir, trustStore)
		co.wantCheck(t, k, topic, nil, loginAccepted)
	}
	k.security.Cert = ""
	co.wantCheck(t, k, topic, nil, "MISSING  login")
}

// metricOf returns the value of a metric without labels at the first node.
func metricOf(c *aCluster, name string) float64 { return c.nodes[0].metric(name) }

func (a *aNode) metric(name string) float64 {
	_, body := a.ask("/metrics")
	_, rest, _ := strings.Cut(body, "\n"+name+" ")
	text, _, _ := strings.Cut(rest, "\n")
	value, _ := strconv.ParseFloat(text, 64)
	return value
}

// A certificate for another name is accepted only if the name is listed, and its chain is right.
func (co *company) names(t *testing.T) {
	plain, topic := co.admin(t, 1)
	names := func(names ...string) func(*config.Config) {
		return func(cfg *config.Config) {
			openForPublishing(t, topic)(cfg)
			cfg.KafkaTLSNames = names
		}
	}
	k := co.at("OTHER", kafkaio.Security{TLS: true, CA: co.caFile})
	co.wantCheck(t, k, topic, nil, "add the certificate's name to TIDEWIRE_KAFKA_TLS_NAMES")
	co.wantCheck(t, k, topic, names("*"), loginAccepted)
	c := startCluster(t, k, 1, topic, names("kafka.company.test"))
	roundTrip(t, c, plain, topic, watch(t, "/"+topic+"/*", 0, c.addr), "v")

	k.security.CA = filepath.Join(t.TempDir(), "stranger.pem")
	certtest.WriteFile(t, k.security.CA, certtest.NewCA(t).PEM)
	co.wantCheck(t, k, topic, names("*", "kafka.company.test"), "unknown authority")
}

// Kafka throttles the node with the quota's client id, and no other. Records arrive nevertheless.
func (co *company) quota(t *testing.T) {
	plain, topic := co.admin(t, 1)
	id := "limited"
	res, err := kadm.NewClient(plain.client(t)).AlterClientQuotas(t.Context(), []kadm.AlterClientQuotaEntry{{
		Entity: kadm.ClientQuotaEntity{{Type: "client-id", Name: &id}},
		Ops:    []kadm.AlterClientQuotaOp{{Key: "consumer_byte_rate", Value: 20_000}},
	}})
	if err != nil || res[0].Err != nil {
		t.Fatal(res, err)
	}
	limited := startCluster(t, plain, 1, topic, func(cfg *config.Config) { cfg.KafkaClientID = id })
	free := startCluster(t, plain, 1, topic, nil)
	w := watch(t, "/"+topic+"/*", 0, limited.addr)
	producer := kafkatest.NewProducer(t, plain.brokers)
	value := make([]byte, 130_000)
	_, _ = rand.Read(value) // quotas count compressed bytes
	const throttled = "tidewire_kafka_throttled_seconds_total"
	eventually(t, "Kafka to throttle the node", func() bool {
		before := w.count()
		producer.Produce(&kafkatest.Record{Topic: topic, Key: []byte("k"), Value: value})
		eventually(t, "the record", func() bool { return w.count() > before })
		return metricOf(limited, throttled) > 0
	})
	isQuota := func(w port.TopicWarning) bool {
		return w.Kind == port.ProblemQuota && strings.Contains(w.Message, "client id "+id) && strings.Contains(w.Message, "consumer_byte_rate")
	}
	if warnings := limited.nodes[0].node.Status().Warnings; !slices.ContainsFunc(warnings, isQuota) {
		t.Errorf("the status does not name the quota: %+v", warnings)
	}
	free.waitIngested(topic)
	if seconds := metricOf(free, throttled); seconds != 0 {
		t.Errorf("a node with another client id was throttled for %v s", seconds)
	}
}

// With the versions of Azure Event Hubs a node reads, publishes and commits. A client resumes from
// Kafka at a node that has lost its disk, and so knows the positions only from the commits.
func (co *company) eventHubs(t *testing.T) {
	plain, topic := co.admin(t, 3)
	k := co.at("HUBS", kafkaio.Security{Mechanism: kafkaio.MechanismPlain, Username: "$ConnectionString", Password: secret.Of("Endpoint=sb")})
	co.wantCheck(t, k, topic, openForPublishing(t, topic), loginAccepted)
	c := startCluster(t, k, 1, topic, openForPublishing(t, topic))
	c.kafka = plain // the test's own clients do not log in
	g := newGate()
	w := watch(t, "/"+topic+"/*", 0, func(i int) string { g.wait(); return c.addr(i) })
	t.Cleanup(g.open)
	roundTrip(t, c, plain, topic, w, "first")

	g.shut()
	w.cut()
	produce(t, plain, topic, 5, 30, "missed")
	c.waitIngested(topic)
	c.stop(0)
	c.nodes[0].cfg.DataDir = filepath.Join(t.TempDir(), "data")
	c.start(0)
	c.waitReady()
	g.open()
	roundTrip(t, c, plain, topic, w, "second")
}
