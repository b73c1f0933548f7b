package emergencytest

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/internal/wait"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/lab/e2e/terminal"
)

const (
	root = "../../../"
	// mirrorID is the cluster id in docs/failover.md.
	mirrorID = "b2Rn7cVqS0GxJ4uLw9yZAQ"
)

var topics = []string{"prices", "chat", "orders"}

// A site has all that the manual's reader has.
type site struct {
	t               *testing.T
	home            string   // All commands run here, so no secret has to be copied between machines.
	path            string   // path is the value of PATH.
	exports         string   // exports are the commands that connect tidectl to the cluster.
	addresses       []string // addresses are pairs of one in the manual and one of the test.
	primary, mirror *kafkatest.Cluster
	voters          []*machine
	spare           *machine
}

type machine struct {
	site                   *site
	id, dir                string
	client, admin, cluster string
}

func newSite(t *testing.T) *site {
	s := &site{t: t, home: t.TempDir(), primary: startKafka(t, ""), mirror: startKafka(t, mirrorID)}
	primary := s.primary.SASLBrokers()[0]
	s.addresses = []string{"kafka1:9093", primary, "kafka2:9093", primary, "kafka3:9093", primary, "kafka-b:9093", s.mirror.SASLBrokers()[0], "10.0.0.9", "127.0.0.1"}
	for i := 1; i <= 4; i++ {
		m := &machine{site: s, id: fmt.Sprint("n", i), dir: t.TempDir(), client: kafkatest.Address(t), admin: kafkatest.Address(t), cluster: kafkatest.Address(t)}
		s.addresses = append(s.addresses, fmt.Sprintf("10.0.0.%d:7070", i), m.cluster, fmt.Sprintf("10.0.0.%d:8081", i), m.admin)
		s.voters = append(s.voters, m)
		t.Cleanup(m.showLog)
	}
	s.voters, s.spare = s.voters[:3], s.voters[3]
	s.installPrograms()
	s.write(s.home+"/kafka-ca.pem", s.read(s.primary.CAFile)+s.read(s.mirror.CAFile))
	s.write(s.home+"/admin.properties", `security.protocol=SASL_SSL
ssl.truststore.type=PEM
ssl.truststore.location=kafka-ca.pem
sasl.mechanism=PLAIN
sasl.jaas.config=`+plainLogin+` username="admin" password="planted";`)
	return s
}

const plainLogin = "org.apache.kafka.common.security.plain.PlainLoginModule required"

func startKafka(t *testing.T, id string) *kafkatest.Cluster {
	k := kafkatest.Start(t, kafkatest.Options{SASL: true, ClusterID: id, Config: map[string]string{
		"authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
		"super.users":           "User:ANONYMOUS;User:admin",
		"listener.name.sasl.plain.sasl.jaas.config": plainLogin + ` user_admin="planted";`,
		// A broker that misses its heartbeats on a busy machine would give up its partitions.
		"broker.session.timeout.ms": "120000",
	}})
	for _, topic := range topics {
		k.CreateTopic(topic, 1, nil)
	}
	return k
}

func (s *site) installPrograms() {
	bin := s.t.TempDir()
	s.path = bin + ":" + os.Getenv("PATH")
	terminal.Start(s.t, ".", terminal.Env("BIN="+bin), `cp testdata/* "$BIN"; cd `+root+`; go build -o "$BIN/" ./cmd/tidewire ./cmd/tidectl`).Output(s.t)
	release, err := kafkatest.FindRelease(root, "4")
	if err != nil {
		s.t.Skipf("NOT RUN: Kafka's tools need a JVM: %v", err)
	}
	for name, class := range map[string]string{"kafka-acls.sh": "AclCommand", "kafka-configs.sh": "ConfigCommand"} {
		s.write(filepath.Join(bin, name), "#!/bin/sh\nexec '"+strings.Join(release.Java("org.apache.kafka.tools."+class), "' '")+`' "$@"`)
	}
}

func (s *site) read(file string) string {
	s.t.Helper()
	text, err := os.ReadFile(file)
	if err != nil {
		s.t.Fatal(err)
	}
	return string(text)
}

func (s *site) write(file, text string) {
	s.t.Helper()
	if err := os.WriteFile(file, []byte(text), 0o700); err != nil {
		s.t.Fatal(err)
	}
}

var codeBlock = regexp.MustCompile("(?ms)^ *```(?:sh|ini)\n(.*?)^ *```$")

// block returns the only block of a page that contains a text.
func (s *site) block(page, text string) string {
	s.t.Helper()
	var found []string
	for _, match := range codeBlock.FindAllStringSubmatch(s.read(root+page), -1) {
		if strings.Contains(match[1], text) {
			found = append(found, match[1])
		}
	}
	if len(found) != 1 {
		s.t.Fatalf("%s has %d blocks with %q, want one", page, len(found), text)
	}
	return found[0]
}

func (s *site) onEach(commands string) {
	s.t.Helper()
	for _, m := range s.voters {
		m.run(commands)
	}
}

var foreignAddress = regexp.MustCompile(`(10\.0\.0\.\d+|kafka[\w-]*):\d+|:(7070|808\d)\b`)

// localize replaces the manual's addresses and paths. An address that it does not know must not be dialled.
func (m *machine) localize(text string) string {
	text = strings.NewReplacer(m.site.addresses...).Replace(text)
	text = strings.NewReplacer("=:8080", "="+m.client, "=:8081", "="+m.admin, "-g tidewire", fmt.Sprint("-g ", os.Getgid()),
		"/etc/tidewire", m.dir+"/etc", "/var/lib/tidewire", m.dir+"/data").Replace(text)
	if address := foreignAddress.FindString(text); address != "" {
		m.site.t.Fatalf("the test has no replacement for %s in:\n%s", address, text)
	}
	return text
}

// configure writes the settings of the manual, with the changes given as pairs of old and new text.
func (m *machine) configure(changes ...string) {
	changes = append(changes, "NODE_ID=n1", "NODE_ID="+m.id, "#TIDEWIRE_KAFKA_TLS_CA", "TIDEWIRE_KAFKA_TLS_CA")
	settings := strings.NewReplacer(changes...).Replace(m.site.block(production, "# /etc/tidewire/tidewire.env"))
	m.site.write(m.dir+"/etc/tidewire.env", m.localize(settings)+"TIDEWIRE_CLUSTER_LISTEN="+m.cluster+"\n")
}

// try runs commands until one fails. A node that they start ends with the test.
func (m *machine) try(commands string) (output string, ok bool) {
	s := m.site
	s.t.Helper()
	env := terminal.Env("PATH="+s.path, "MACHINE="+m.dir, "TIDECTL_NODES="+m.client, "TIDECTL_ADMIN="+m.admin, "no_proxy=*", "COMMANDS="+m.localize(s.exports+commands))
	return strings.CutSuffix(terminal.Start(s.t, s.home, env, `if sh -ec "$COMMANDS" 2>&1; then echo SUCCEEDED; fi`).Output(s.t), "SUCCEEDED\n")
}

func (m *machine) run(commands string) string {
	m.site.t.Helper()
	return m.repeatWhile(commands)
}

// repeatWhile runs commands until they succeed. They may fail only with one of these messages.
func (m *machine) repeatWhile(commands string, messages ...string) (output string) {
	m.site.t.Helper()
	eventually(m.site.t, commands, func() (ok bool) {
		output, ok = m.try(commands)
		if !ok && !slices.ContainsFunc(messages, func(message string) bool { return strings.Contains(output, message) }) {
			m.site.t.Fatalf("on %s:\n%s\n%s", m.id, commands, output)
		}
		return ok
	})
	return output
}

func (m *machine) mustFail(commands, message string) {
	m.site.t.Helper()
	if output, ok := m.try(commands); ok || !strings.Contains(output, message) {
		m.site.t.Fatalf("on %s, want a failure with %q:\n%s\n%s", m.id, message, commands, output)
	}
}

func (m *machine) showLog() {
	if log, err := os.ReadFile(m.dir + "/log"); err == nil && m.site.t.Failed() {
		m.site.t.Logf("the log of %s ends with:\n%s", m.id, log[max(0, len(log)-2000):])
	}
}

var eventually = wait.Sparingly(2 * time.Minute)
