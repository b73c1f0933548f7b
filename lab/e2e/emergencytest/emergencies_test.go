package emergencytest

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/internal/testutil/tokentest"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
)

const (
	production     = "docs/production.md"
	authentication = "docs/authentication.md"
	permissions    = "docs/reference/permissions.md"
	security       = "docs/security.md"
	operations     = "docs/operations.md"
	failover       = "docs/failover.md"
)

// One cluster goes through all emergencies, so each also shows that the earlier ones have left it in order.
func TestEmergencies(t *testing.T) {
	s := newSite(t)
	s.startCluster()
	s.revoke()
	s.replaceTokenSecret()
	s.replaceOtherSecrets()
	s.replaceDeadNode()
	s.rehearse()
	s.failOver()
	s.replaceMember()
}

func (s *site) startCluster() {
	n1 := s.voters[0]
	for _, text := range []string{"> kafka-password", "kafka-configs.sh", "kafka-acls.sh", "openssl req", "for name in"} {
		n1.run(s.block(production, text))
	}
	for _, m := range s.voters {
		m.installSecrets()
		m.configure()
		m.repeatWhile(s.block(production, "tidewire check"), "it has no coordinator") // Only a new Kafka has none.
	}
	n1.run(s.block(production, "tidectl status"))
	s.exports = s.block(authentication, "export TIDECTL_ADMIN=")
	n1.publish("first")
}

func (m *machine) installSecrets() {
	m.run("mkdir /etc/tidewire; cp kafka-ca.pem /etc/tidewire\n" + m.site.block(production, "sudo install"))
}

func (s *site) revoke() {
	ben, stolen, carl := s.token("jwt-secret", "ben", "1"), s.token("jwt-secret", "anna", "7c1f"), s.token("jwt-secret", "carl", "2")
	s.awaitStatus(http.StatusOK, ben, stolen, carl)
	s.voters[0].run(s.block(authentication, "tidectl revoke -subject"))
	s.awaitStatus(http.StatusUnauthorized, ben, stolen)
	s.awaitStatus(http.StatusOK, carl)
	s.voters[0].run(strings.Replace(s.block(permissions, "/admin/revoke"), `"ben"`, `"carl"`, 1))
	s.awaitStatus(http.StatusUnauthorized, carl)
}

func (s *site) replaceTokenSecret() {
	old := s.token("jwt-secret", "anna", "3")
	s.voters[0].run(s.block(security, "> second-jwt-secret"))
	fresh := s.token("second-jwt-secret", "anna", "4")
	s.awaitStatus(http.StatusUnauthorized, fresh)
	s.onEach(s.block(security, "second-jwt-secret /etc"))
	s.awaitStatus(http.StatusOK, fresh, old)
	s.onEach(s.block(security, "cp second-jwt-secret"))
	s.awaitStatus(http.StatusUnauthorized, old)
	s.awaitStatus(http.StatusOK, fresh)
}

// The new cluster secret is first needed in replaceDeadNode, whose node knows no other.
func (s *site) replaceOtherSecrets() {
	old := s.read(s.home + "/admin-token")
	s.voters[0].run(s.block(security, "for name in") + s.block(production, "openssl req"))
	s.onEach(s.block(security, "admin.key /etc"))
	for _, m := range s.voters {
		status := "tidectl status -admin " + m.admin
		m.run(status + " -wait 2m")
		m.run("TIDECTL_ADMIN_TOKEN=$(cat prometheus-token) " + status + " -wait 2m")
		m.mustFail("TIDECTL_ADMIN_TOKEN="+old+" "+status, "401")
	}
}

func (s *site) replaceDeadNode() {
	n3, check := s.voters[2], s.block(production, "tidewire check")
	n3.run(check) // The check passes beside the running node.
	n3.run("systemctl kill -s KILL tidewire")
	n3.mustFail("tidectl status -ready", "unreachable: n3")
	n3.run("cp " + s.voters[0].dir + "/data/meta.json /var/lib/tidewire")
	n3.mustFail(check, `belongs to node "n1"`)

	n3.run(s.block(operations, "systemctl stop"))
	n3.run(s.block(operations, "systemctl enable"))
	s.awaitStatus(http.StatusUnauthorized, s.token("jwt-secret", "anna", "7c1f"))
	n3.publish("replaced")
}

// The mirror first lacks the Write ACL, which MirrorMaker does not copy.
func (s *site) rehearse() {
	n1, inMirror := s.voters[0], strings.NewReplacer("kafka1:", "kafka-b:").Replace
	producer := kafkatest.NewProducer(s.t, s.mirror.Brokers())
	for _, r := range kafkatest.ReadCommitted(s.t, s.primary.Brokers(), "chat") {
		producer.Produce(&kafkatest.Record{Topic: "chat", Key: r.Key, Value: r.Value, Headers: r.Headers, Timestamp: r.Timestamp})
	}
	const grantWrite = "acl --operation Write"
	others, written, _ := strings.Cut(inMirror(s.block(production, "kafka-acls.sh")), grantWrite)
	function, _, _ := strings.Cut(others, "\n")
	n1.run(inMirror(s.block(production, "kafka-configs.sh")) + others)

	const problem = "problem: topic chat: give the Kafka user the permission Write"
	rehearsal := s.block(failover, "-dry-run -brokers")
	n1.mustFail(rehearsal, problem)
	n1.run(function + "\n" + grantWrite + written)
	n1.repeatWhile(rehearsal, problem) // A broker applies an ACL a moment after the controller has stored it.
}

var mirrorBrokers = []string{"kafka1:9093,kafka2:9093,kafka3:9093", "kafka-b:9093"}

func (s *site) failOver() {
	n1 := s.voters[0]
	s.primary.KillBroker(0)
	for _, m := range s.voters {
		m.configure(mirrorBrokers...)
	}
	n1.mustFail(s.block(production, "tidewire check"), "MISSING  cluster id")
	s.onEach(s.block(failover, "systemctl restart"))
	plan := n1.repeatWhile(s.block(failover, "-dry-run\n"), "no node answers", "reaches no Kafka")
	if !strings.Contains(plan, mirrorID) {
		s.t.Fatalf("the plan lacks the mirror's id:\n%s", plan)
	}
	n1.mustFail("tidectl status -ready", "n1 is not ready")
	n1.run(s.block(failover, "failover -to"))
	n1.run(s.block(failover, "tidectl status"))
	n1.publish("moved")
}

func (s *site) replaceMember() {
	n4 := s.spare
	n4.installSecrets()
	n4.configure(append([]string{"n2=10.0.0.2", "n4=10.0.0.4"}, mirrorBrokers...)...)
	n4.run(s.block(production, "tidewire check"))
	n4.repeatWhile(s.block(operations, "members add"), "no node answers at")
	s.voters[1].run("systemctl stop tidewire")
	s.voters[1] = n4
	n4.run(s.block(production, "tidectl status"))
	n4.publish("added")
}

func (s *site) token(secretFile, user, id string) string {
	return tokentest.HS256(s.read(s.home+"/"+secretFile), tokentest.Claims{
		"sub": user, "jti": id, "iat": time.Now().Unix(), "exp": time.Now().Add(time.Hour).Unix(),
		"tidewire": map[string]any{"sub": []string{"/chat/*"}, "pub": []string{"/chat/*"}},
	})
}

// publish writes a record through this machine's node, and reads it from every voter.
func (m *machine) publish(key string) {
	m.site.t.Helper()
	tidectl := "TIDECTL_TOKEN=" + m.site.token("jwt-secret", "anna", key) + " tidectl"
	m.run(tidectl + " pub /chat/" + key + " 1")
	m.site.onEach(tidectl + " sub -history 1 -n 1 /chat/" + key)
}

// awaitStatus waits until every voter answers an app's request with this HTTP status, for each token.
func (s *site) awaitStatus(status int, tokens ...string) {
	s.t.Helper()
	for _, m := range s.voters {
		for i, token := range tokens {
			request := fmt.Sprintf(`curl -s -o /dev/null -w '%%{http_code}' -H 'Host: live.example.com' -H 'Authorization: Bearer %s' 'http://%s/history?subject=/chat/first'`, token, m.client)
			eventually(s.t, fmt.Sprintf("%s to answer token %d with %d", m.id, i, status), func() bool { return m.run(request) == fmt.Sprint(status) })
		}
	}
}
