package config

import (
	"bytes"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/wsedge"
)

// setEnv clears all variables of Tidewire, and sets the required ones and these.
func setEnv(t *testing.T, set map[string]string) {
	t.Helper()
	for _, v := range Variables() {
		if _, isSet := os.LookupEnv(v.Name); !isSet {
			// Go keeps a slot for each variable that was ever set, so setting all would slow down os.Environ.
			t.Cleanup(func() { _ = os.Unsetenv(v.Name) })
			continue
		}
		t.Setenv(v.Name, "") // so that it is restored after the test
		if err := os.Unsetenv(v.Name); err != nil {
			t.Fatal(err)
		}
	}
	t.Setenv("TIDEWIRE_KAFKA_BROKERS", "kafka:9092")
	t.Setenv("TIDEWIRE_KAFKA_TOPICS", "prices")
	t.Setenv("TIDEWIRE_AUTH", "none")
	for name, value := range set {
		t.Setenv(name, value)
	}
}

func TestDefaultsOfTheEnvironment(t *testing.T) {
	setEnv(t, nil)
	c, err := FromEnv()
	if err != nil {
		t.Fatal(err)
	}
	host, _ := os.Hostname()
	if string(c.NodeID) != host || c.Listen != ":8080" || c.AdminListen != "127.0.0.1:8081" || c.ClusterListen != "127.0.0.1:7070" ||
		c.ClusterAdvertise != "127.0.0.1:7070" || len(c.Peers) != 0 || c.Groups != 8 || c.DataDir != "./data" || c.KafkaGroupID != "tidewire" ||
		c.Start.String() != "latest" || c.CacheTTL != 10*time.Minute || c.MaxFrameBytes != 1048576 || c.Heartbeat != 25*time.Second ||
		c.IsolationGrace != 10*time.Second || c.AllowedOrigins != nil || !c.PublishTopics.Empty() {
		t.Errorf("defaults differ from CONFIG: %+v", c)
	}
	if c.CacheBytes < 16<<20 {
		t.Errorf("a cache of %d bytes, want a quarter of the memory", c.CacheBytes)
	}
}

func TestPartitionerOfTheEnvironment(t *testing.T) {
	for _, value := range []string{"murmur2", "librdkafka", "any"} {
		setEnv(t, map[string]string{"TIDEWIRE_KAFKA_PARTITIONER": value})
		if c, err := FromEnv(); err != nil || c.Librdkafka != (value == "librdkafka") || c.AnyPartition != (value == "any") {
			t.Errorf("%s: librdkafka %v, any %v, %v", value, c.Librdkafka, c.AnyPartition, err)
		}
	}
}

// Compression is on by default, for the clients that are known to read it.
func TestCompressionOfTheEnvironment(t *testing.T) {
	check := func(name string, want wsedge.Compression) {
		t.Helper()
		if c, err := FromEnv(); err != nil || c.Compression != want {
			t.Errorf("%q: got %d, %v; want %d", name, c.Compression, err, want)
		}
	}
	setEnv(t, nil)
	check("not set", wsedge.CompressProven)
	for value, want := range map[string]wsedge.Compression{
		"": wsedge.CompressProven, "auto": wsedge.CompressProven, "on": wsedge.CompressAll, "off": wsedge.CompressNone,
	} {
		setEnv(t, map[string]string{"TIDEWIRE_COMPRESSION": value})
		check(value, want)
	}
}

func TestFlowControlOfTheEnvironment(t *testing.T) {
	for value, isOff := range map[string]bool{"": false, "on": false, "off": true, "false": true} {
		setEnv(t, map[string]string{"TIDEWIRE_FLOW_CONTROL": value})
		if c, err := FromEnv(); err != nil || c.NoFlowControl != isOff {
			t.Errorf("%q: got %v, %v", value, c.NoFlowControl, err)
		}
	}
}

// Each `docker run` makes a container with a new host name, but the volume keeps the data folder.
// So a single node keeps the name that its folder has. If the node has peers, or its name is set,
// the folder must have the same name.
func TestNodeAloneKeepsItsName(t *testing.T) {
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "meta.json"), []byte(`{"format":1,"node":"first","groups":8}`), 0o600); err != nil {
		t.Fatal(err)
	}
	host, _ := os.Hostname()
	for _, tc := range []struct{ id, peers, want string }{
		{"", "", "first"}, {"n1", "", "n1"}, {"", host + "=127.0.0.1:7070", host},
	} {
		setEnv(t, map[string]string{"TIDEWIRE_DATA_DIR": dir, "TIDEWIRE_NODE_ID": tc.id, "TIDEWIRE_CLUSTER_PEERS": tc.peers})
		if c, err := FromEnv(); err != nil || string(c.NodeID) != tc.want {
			t.Errorf("%+v: the node is %q, %v", tc, c.NodeID, err)
		}
	}
}

// With a wrong value the node does not start. The error names the variable, the value and what
// would be right.
func TestEveryWrongValueIsNamed(t *testing.T) {
	for _, tc := range []struct{ name, value, right string }{
		{"TIDEWIRE_NODE_ID", "a b", "letters"},
		{"TIDEWIRE_LISTEN", "8080", "host:port"},
		{"TIDEWIRE_LISTEN", ":99999", "host:port"},
		{"TIDEWIRE_ADMIN_LISTEN", "localhost", "host:port"},
		{"TIDEWIRE_CLUSTER_LISTEN", "x:y", "host:port"},
		{"TIDEWIRE_CLUSTER_ADVERTISE", ":7070", "dial"},
		{"TIDEWIRE_CLUSTER_PEERS", "n1", "name=host:port"},
		{"TIDEWIRE_CLUSTER_PEERS", "other=h:7070", "missing"},
		{"TIDEWIRE_CLUSTER_LISTEN", ":7070", "TIDEWIRE_CLUSTER_SECRET"},
		{"TIDEWIRE_CLUSTER_LISTEN", "10.0.0.1:7070", "TIDEWIRE_CLUSTER_INSECURE=true"},
		{"TIDEWIRE_CLUSTER_PEERS", "n1=10.0.0.1:7070,n2=10.0.0.2:7070", "TIDEWIRE_CLUSTER_TLS_CA"},
		{"TIDEWIRE_CLUSTER_SECRET", "********", "openssl rand"}, // eight stars, as other programs print a secret, are too short
		{"TIDEWIRE_CLUSTER_TLS_NAMES", "n1", "TIDEWIRE_CLUSTER_TLS_CERT"},
		{"TIDEWIRE_CLUSTER_INSECURE", "maybe", "true or false"},
		{"TIDEWIRE_WRITE_BEHIND", "maybe", "true or false"},
		{"TIDEWIRE_GROUPS", "0", "from 1 to"},
		{"TIDEWIRE_GROUPS", "many", "from 1 to"},
		{"TIDEWIRE_KAFKA_BROKERS", "kafka", "host:port"},
		{"TIDEWIRE_KAFKA_BROKERS", "", "required"},
		{"TIDEWIRE_KAFKA_TOPICS", "", "required"},
		{"TIDEWIRE_KAFKA_TOPICS", "/(/", "regexp"},
		{"TIDEWIRE_KAFKA_PUBLISH_TOPICS", "a b", "topic"},
		{"TIDEWIRE_KAFKA_START", "yesterday", "earliest, latest"},
		{"TIDEWIRE_KAFKA_FORMATS", "prices=xml", "topic=json"},
		{"TIDEWIRE_KAFKA_FORMATS", "/(/=json", "missing closing"},
		{"TIDEWIRE_KAFKA_FORMATS", "/a.*/=schema:17", "topic=schema:17"},
		{"TIDEWIRE_KAFKA_PARTITIONER", "crc32", "murmur2 or any"},
		{"TIDEWIRE_KAFKA_TLS", "maybe", "on or off"},
		{"TIDEWIRE_CACHE_TTL", "10", "duration"},
		{"TIDEWIRE_CACHE_BYTES", "big", "number of bytes"},
		{"TIDEWIRE_CACHE_BYTES", "100", "at least"},
		{"TIDEWIRE_MAX_FRAME_BYTES", "-1", "from 1024"},
		{"TIDEWIRE_HEARTBEAT", "0s", "duration"},
		{"TIDEWIRE_ISOLATION_GRACE", "soon", "duration"},
		{"TIDEWIRE_ALLOWED_ORIGINS", "example.com", "https://"},
		{"TIDEWIRE_COMPRESSION", "gzip", "auto, on or off"},
		{"TIDEWIRE_FLOW_CONTROL", "auto", "on or off"},
		{"TIDEWIRE_LOG_LEVEL", "loud", "debug"},
		{"TIDEWIRE_LOG_FORMAT", "xml", "json or console"},
	} {
		allRefused(t, "", "", []refused{{map[string]string{tc.name: tc.value}, []string{tc.name, tc.value, tc.right}}})
	}
}

// The variables of TLS and SASL depend on each other. The error still names the one that is missing
// or wrong.
func TestWrongSecurityIsNamed(t *testing.T) {
	empty := filepath.Join(t.TempDir(), "empty.pem")
	if err := os.WriteFile(empty, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	none := empty + ".none"
	t.Setenv("AWS_REGION", "")
	t.Setenv("AWS_DEFAULT_REGION", "")
	type set = map[string]string
	allRefused(t, "TIDEWIRE_KAFKA_", "s3cret", []refused{
		{set{"TLS_CA": empty}, []string{"TIDEWIRE_KAFKA_TLS_CA", empty, "TIDEWIRE_KAFKA_TLS=on"}},
		{set{"TLS": "on", "TLS_CA": none}, []string{"TIDEWIRE_KAFKA_TLS_CA", none, "no such file"}},
		{set{"TLS": "on", "TLS_CA": empty}, []string{"TIDEWIRE_KAFKA_TLS_CA", empty, "PEM"}},
		{set{"TLS": "on", "TLS_CERT": empty}, []string{"TIDEWIRE_KAFKA_TLS_KEY", "without its key"}},
		{set{"TLS": "on", "TLS_CA_PASSWORD": "s3cret"}, []string{"TIDEWIRE_KAFKA_TLS_CA_PASSWORD", "name the store too"}},
		{set{"TLS": "on", "TLS_KEY_PASSWORD": "s3cret"}, []string{"TIDEWIRE_KAFKA_TLS_KEY_PASSWORD", "without TIDEWIRE_KAFKA_TLS_CERT"}},
		{set{"TLS": "on", "TLS_NAMES": "*"}, []string{"TIDEWIRE_KAFKA_TLS_NAMES", "set TIDEWIRE_KAFKA_TLS_CA"}},
		{set{"TLS_NAMES": "kafka"}, []string{"TIDEWIRE_KAFKA_TLS_NAMES", "TIDEWIRE_KAFKA_TLS=on"}},
		{set{"CLIENT_ID": "a b"}, []string{"TIDEWIRE_KAFKA_CLIENT_ID", "letters"}},
		{set{"KERBEROS_KEYTAB": empty}, []string{"TIDEWIRE_KAFKA_KERBEROS_KEYTAB", "set that to GSSAPI"}},
		{set{"SASL_MECHANISM": "kerberos", "KERBEROS_KEYTAB": empty}, []string{"TIDEWIRE_KAFKA_KERBEROS_CONFIG", "required"}},
		{set{"SASL_MECHANISM": "GSSAPI", "KERBEROS_KEYTAB": empty, "KERBEROS_CONFIG": empty}, []string{"TIDEWIRE_KAFKA_KERBEROS_KEYTAB is not a keytab"}},
		{set{"TLS": "on", "TLS_KEY": empty}, []string{"TIDEWIRE_KAFKA_TLS_CERT", "required with TIDEWIRE_KAFKA_TLS_KEY"}},
		{set{"TLS": "on", "TLS_CERT": empty, "TLS_KEY": empty}, []string{"TIDEWIRE_KAFKA_TLS_CERT", empty, "PEM"}},
		{set{"SASL_USERNAME": "u"}, []string{"TIDEWIRE_KAFKA_SASL_USERNAME", `"u"`, "SCRAM-SHA-256"}},
		{set{"SASL_PASSWORD": "s3cret"}, []string{"TIDEWIRE_KAFKA_SASL_PASSWORD", "SCRAM-SHA-256"}},
		{set{"SASL_MECHANISM": "PLAIN", "SASL_PASSWORD": "s3cret"}, []string{"TIDEWIRE_KAFKA_SASL_USERNAME", "required"}},
		{set{"SASL_MECHANISM": "PLAIN", "SASL_USERNAME": "u"}, []string{"TIDEWIRE_KAFKA_SASL_PASSWORD", "required"}},
		{set{"SASL_MECHANISM": "MD5", "SASL_USERNAME": "u", "SASL_PASSWORD": "s3cret"}, []string{"TIDEWIRE_KAFKA_SASL_MECHANISM", "MD5", "PLAIN"}},
		{set{"OAUTH_CLIENT_SECRET": "s3cret"}, []string{"TIDEWIRE_KAFKA_OAUTH_CLIENT_SECRET", "set that to OAUTHBEARER"}},
		{set{"SASL_MECHANISM": "PLAIN", "SASL_USERNAME": "u", "SASL_PASSWORD": "s3cret", "OAUTH_TOKEN": "s3cret"}, []string{"TIDEWIRE_KAFKA_OAUTH_TOKEN", "OAUTHBEARER", "PLAIN"}},
		{set{"SASL_MECHANISM": "OAUTHBEARER", "OAUTH_TOKEN": "s3cret", "SASL_PASSWORD": "s3cret"}, []string{"TIDEWIRE_KAFKA_SASL_PASSWORD", "SCRAM-SHA-256"}},
		{set{"SASL_MECHANISM": "OAUTHBEARER", "OAUTH_TOKEN_URL": "https://a/b", "OAUTH_CLIENT_ID": "id"}, []string{"TIDEWIRE_KAFKA_OAUTH_CLIENT_SECRET", "required"}},
		{set{"SASL_MECHANISM": "OAUTHBEARER", "OAUTH_TOKEN_URL": "http://a/b", "OAUTH_CLIENT_ID": "id", "OAUTH_CLIENT_SECRET": "s3cret"}, []string{"TIDEWIRE_KAFKA_SASL_", "want https"}},
		{set{"SASL_MECHANISM": "OAUTHBEARER", "OAUTH_TOKEN": "s3cret", "OAUTH_SCOPE": "x"}, []string{"TIDEWIRE_KAFKA_SASL_", "want one of them"}},
		{set{"SASL_MECHANISM": "OAUTHBEARER", "OAUTH_TOKEN": "s3cret", "OAUTH_EXTENSIONS": "x"}, []string{"TIDEWIRE_KAFKA_OAUTH_EXTENSIONS", `"x"`, "name=value"}},
		{set{"SASL_MECHANISM": "AWS_MSK_IAM"}, []string{"TIDEWIRE_KAFKA_AWS_REGION", "required"}},
		{set{"SASL_MECHANISM": "AWS_MSK_IAM", "AWS_REGION": "a/b"}, []string{"TIDEWIRE_KAFKA_SASL_", "region", "a/b"}},
		{set{"SASL_MECHANISM": "SCRAM-SHA-512", "SASL_USERNAME": "u", "SASL_PASSWORD": "s3cret\u0007"}, []string{"TIDEWIRE_KAFKA_SASL_", "SASLprep"}},
	})
}

// The error lists all problems at once. Neither the error nor `tidewire config` contains a secret.
func TestProblemsAreTogetherAndSecretsStayOut(t *testing.T) {
	const secret = "pl4nted-s3cret"
	setEnv(t, map[string]string{
		"TIDEWIRE_GROUPS": "x", "TIDEWIRE_HEARTBEAT": "x",
		"TIDEWIRE_KAFKA_SASL_MECHANISM": "MD5", "TIDEWIRE_KAFKA_SASL_USERNAME": "u", "TIDEWIRE_KAFKA_SASL_PASSWORD": secret,
	})
	_, err := FromEnv()
	if err == nil {
		t.Fatal("accepted")
	}
	if n := strings.Count(err.Error(), "\n") + 1; n != 3 {
		t.Errorf("%d lines for 3 problems:\n%v", n, err)
	}
	t.Setenv("TIDEWIRE_GROUPS", "4")
	t.Setenv("TIDEWIRE_HEARTBEAT", "5s")
	t.Setenv("TIDEWIRE_KAFKA_SASL_MECHANISM", "PLAIN")
	var b bytes.Buffer
	if perr := Print(&b); perr != nil {
		t.Fatal(perr)
	}
	for _, text := range []string{err.Error(), b.String()} {
		if strings.Contains(text, secret) {
			t.Errorf("the password is in:\n%s", text)
		}
	}
	if !strings.Contains(b.String(), "TIDEWIRE_KAFKA_SASL_PASSWORD=********") || !strings.Contains(b.String(), "TIDEWIRE_GROUPS=4") {
		t.Errorf("config prints:\n%s", b.String())
	}
}

// For an unknown variable whose name is close to one of ours, the error suggests that one.
// Variables that Kubernetes sets by itself are not reported.
func TestUnknownVariables(t *testing.T) {
	setEnv(t, map[string]string{
		"TIDEWIRE_KAFKA_TOPIC": "x", "tidewire_groups": "3", "TIDEWRIE_LISTEN": ":1", "TIDEWIRE_PORT": "8080", "TIDEWIRE_TEST_KAFKA": "off",
		"TIDEWIRE_SERVICE_HOST": "10.0.0.1", "TIDEWIRE_SERVICE_PORT": "8080", "TIDEWIRE_SERVICE_PORT_HTTP": "8080", "TIDEWIRE_PORT_8080_TCP": "tcp://10.0.0.1:8080",
		"TIDEWIRE_PORT_8080_TCP_ADDR": "10.0.0.1", "TIDEWIRE_ADMIN_PORT": "tcp://10.0.0.1:8081", "TIDEWIRE_ADMIN_SERVICE_HOST": "10.0.0.1",
	})
	want := []string{
		"TIDEWIRE_KAFKA_TOPIC (did you mean TIDEWIRE_KAFKA_TOPICS?)", "TIDEWIRE_PORT", "TIDEWRIE_LISTEN (did you mean TIDEWIRE_LISTEN?)",
		"tidewire_groups (did you mean TIDEWIRE_GROUPS?)",
	}
	if got := Unknown(); !slices.Equal(got, want) {
		t.Errorf("unknown: %q\nwant     %q", got, want)
	}
}
