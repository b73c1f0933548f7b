package config

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
)

// Without these a node grants less, fails visibly, or only performs differently.
const notProtecting = `
KAFKA_BROKERS KAFKA_TOPICS KAFKA_PUBLISH_TOPICS KAFKA_START KAFKA_FORMATS SUBJECTS STATE_DISK_BYTES KEY_INDEX_BYTES PRESENCE KAFKA_GROUP_ID
KAFKA_PARTITIONER NODE_ID ROLE DATA_DIR CLUSTER_PEERS CLUSTER_ADVERTISE CLUSTER_INSECURE LOCAL_CONTAINER EDGE_SECRET GROUPS WRITE_BEHIND
ISOLATION_GRACE DRAIN_DELAY AUTH_JWT_SECRET_2 AUTH_JWT_SECRET_ENCODING USER_SUB USER_PUB MEMBER_SUB MEMBER_PUB ANONYMOUS_SUB ANONYMOUS_PUB AUTH_TLS_CA
AUTH_WEBHOOK_TOKEN AUTH_WEBHOOK_TIMEOUT HEARTBEAT MAX_FRAME_BYTES FLOW_CONTROL CENTRIFUGE ACME_EMAIL ACME_DIRECTORY KAFKA_TLS_CA_PASSWORD
KAFKA_TLS_NAMES KAFKA_TLS_CERT KAFKA_TLS_CERT_PASSWORD KAFKA_TLS_KEY KAFKA_TLS_KEY_PASSWORD KAFKA_SASL_MECHANISM
KAFKA_SASL_USERNAME KAFKA_SASL_PASSWORD KAFKA_OAUTH_TOKEN_URL KAFKA_OAUTH_CLIENT_ID KAFKA_OAUTH_CLIENT_SECRET KAFKA_OAUTH_SCOPE
KAFKA_OAUTH_TOKEN KAFKA_OAUTH_EXTENSIONS KAFKA_AWS_REGION KAFKA_KERBEROS_KEYTAB KAFKA_KERBEROS_CONFIG KAFKA_KERBEROS_SERVICE
KAFKA_CLIENT_ID SCHEMA_REGISTRY SCHEMA_REGISTRY_USERNAME SCHEMA_REGISTRY_PASSWORD SCHEMA_REGISTRY_TOKEN_URL SCHEMA_REGISTRY_SCOPE
SCHEMA_REGISTRY_TOKEN SCHEMA_REGISTRY_HEADERS SCHEMA_REGISTRY_TLS_CERT SCHEMA_REGISTRY_TLS_KEY SCHEMA_FILES SCHEMA_UNIONS ADMIN_LISTEN
CACHE_TTL CACHE_BYTES MAX_CONNECTIONS MAX_CONNECTIONS_PER_IP MAX_HANDSHAKES HANDSHAKE_TIMEOUT IDLE_TIMEOUT MAX_HEADER_BYTES
TRUSTED_PROXIES PROXY_PROTOCOL MAX_FRAMES_PER_SECOND MAX_BYTES_PER_SECOND FRAME_TIMEOUT MAX_BAD_REQUESTS MAX_SUBSCRIPTIONS
MAX_RESUME_POSITIONS MAX_RECORD_HEADERS MAX_RECORD_HEADER_BYTES MAX_PUBLISHES MAX_SESSION_PUBLISHES_PER_SECOND
MAX_USER_PUBLISHES_PER_SECOND MAX_USER_CONNECTIONS MAX_USER_SUBSCRIPTIONS MAX_USER_BYTES_PER_SECOND MAX_REPLAYS
MAX_SESSION_REPLAYS MAX_REPLAY_BYTES_PER_SECOND MAX_WAITING_REPLAYS MAX_PENDING_BYTES MAX_SINCE LOG_LEVEL LOG_FORMAT
OTEL_EXPORTER_OTLP_ENDPOINT`

func TestEachVariableProtectsDataOrNot(t *testing.T) {
	for _, f := range variableFields() {
		isListed := slices.Contains(strings.Fields(notProtecting), strings.TrimPrefix(f.Name, prefix))
		if f.index >= 0 && isListed == (f.protects != "") {
			t.Errorf("can more people read or change data without %s? Then give it the tag protects, else add it to notProtecting", f.Name)
		}
	}
}

func wantRenaming(t *testing.T, name, meant string) {
	t.Helper()
	t.Setenv(name, "planted")
	var p problems
	checkProtectingNames(&p)
	err := p.err()
	_, advice, _ := strings.Cut(fmt.Sprint(err), name+" would be ignored")
	if !strings.Contains(advice, meant) || strings.Contains(advice, "planted") {
		t.Errorf("%s for %s: %v", name, meant, err)
	}
	_ = os.Unsetenv(name)
}

func TestMisspeltProtectionPreventsTheStart(t *testing.T) {
	setEnv(t, map[string]string{"TIDEWIRE_FIELDS": "", "TIDEWIRE_AUTH": ""})
	for _, f := range variableFields() {
		if f.protects != "true" {
			continue
		}
		rest := strings.TrimPrefix(f.Name, prefix)
		words := strings.Split(rest, "_")
		slices.Reverse(words)
		for _, name := range []string{
			f.Name + "S", f.Name[:len(f.Name)-1], f.Name + "_URL", strings.ToLower(f.Name), strings.ReplaceAll(f.Name, "_", "-"),
			"TIDWIRE_" + rest, "TIDEWRIE_" + rest, "TIDE_WIRE_" + rest, "TIDEWIRE" + rest, prefix + "_" + strings.Join(words, "_"),
		} {
			if !slices.Contains(strings.Fields(namesOfApps), strings.TrimPrefix(name, prefix)) {
				wantRenaming(t, name, f.Name)
			}
		}
	}
	for name, meant := range map[string]string{
		"FIELDS_FILE": "FIELDS", "KAFKA_FIELDS": "FIELDS", "FEILD": "FIELDS", "AUTHENTICATION": "AUTH", "REQUIRE_AUTH": "AUTH", "WEBHOOK_URL": "AUTH_WEBHOOK",
		"JWT_SECRET": "AUTH_JWT_SECRET", "AUTH_ISSUER": "AUTH_JWT_ISSUER", "JWT_AUD": "AUTH_JWT_AUDIENCE", "AUTH_JWT_KEY": "AUTH_JWT_KEY_FILE",
		"TLS_CERT_FILE": "TLS_CERT", "CLIENT_CA": "TLS_CLIENT_CA", "KAFKA_SSL": "KAFKA_TLS", "ALLOWED_HOSTS": "HOSTS", "AUDIT_LOG": "AUDIT",
		"FIELD": "FIELDS", "JWT_ISSUER": "AUTH_JWT_ISSUER", "ISSUER_URL": "AUTH_JWT_ISSUER", "JWKS_URI": "AUTH_JWKS_URL", "HOTSS": "HOSTS",
		"AUTH_MODE": "AUTH", "AUTH_ENABLED": "AUTH", "AUTH_METHOD": "AUTH", "SSL_CERTIFICATE": "TLS_CERT", "TLS_KEY_PATH": "TLS_KEY",
		"JWT_KEY_FILE": "AUTH_JWT_KEY_FILE", "AUTH_JWT_PUBLIC_KEY_FILE": "AUTH_JWT_KEY_FILE", "TLS_SERVER_CERT": "TLS_CERT", "TLS_CERT_PEM": "TLS_CERT",
		"ADMIN_CERT":      "ADMIN_TLS_CERT",
		"ADMIN_CLIENT_CA": "ADMIN_TLS_CLIENT_CA", "ALLOWED_ORIGIN": "ALLOWED_ORIGINS", "CLUSTER_TLS": "CLUSTER_TLS_CA",
		"SCHEMA_FIELDS": "FIELDS", "USER_CLAIM": "AUTH_JWT_USER_CLAIM", "AUTH_JWT_USER_ID_CLAIM": "AUTH_JWT_USER_CLAIM",
	} {
		wantRenaming(t, prefix+name, prefix+meant)
	}
}

// An app, its backend or a proxy may keep these in an environment that it shares with the node.
const namesOfApps = `
HOST HOST_URL HOST_ADDR HOST_NAME HOST_PORT HOSTNAME HOSTS_URL PUBLIC_HOST WS_HOST WS_HOSTS DOMAIN ORIGIN URL WS_URL BASE_URL ENDPOINT PORT
SSL TLS HTTPS USE_TLS SSL_MODE TLS_ENABLED TLS_PORT SSL_PORT HTTPS_PORT HTTPS_URL TLS_HOST TLS_VERIFY TLS_SKIP_VERIFY TLS_SERVER_NAME
CA CA_FILE CA_CERT TLS_CA TLS_CA_FILE SSL_CA_CERT CERT CERT_FILE CLIENT_CERT TLS_CLIENT_CERT TLS_CLIENT_KEY TLS_CERT_PIN TLS_CERT_URL TLS_KEY_URL
TOKEN TOKEN_URL JWT JWT_TOKEN API_KEY KEY SECRET USER PASSWORD CLIENT_ID OAUTH_URL OAUTH_TOKEN WS_COMPRESSION COMPRESSION_URL
AUTH_URL AUTH_ENDPOINT AUTH_TOKEN AUTH_KEY AUTH_JWT AUTH_HEADER AUTH_USER AUTH_PASSWORD BASIC_AUTH
ADMIN_URL ADMIN_HOST ADMIN_PORT ADMIN_KEY ADMIN_TLS ADMIN_TOKEN_URL ADMIN_TOKEN_FILE_URL ADMIN_TLS_CERT_URL ADMIN_TLS_KEY_URL`

// The advice to rename such a variable would do harm: with an app's HOST as HOSTS, the node refuses its public name.
func TestNamesOfAppsAreOnlyLogged(t *testing.T) {
	for name := range strings.FieldsSeq(namesOfApps) {
		t.Run(name, func(t *testing.T) {
			setEnv(t, map[string]string{prefix + name: "x"})
			_, err := FromEnv()
			if err != nil || Misspelt() != nil {
				t.Errorf("the start says %v, and the check %v", err, Misspelt())
			}
			if logged := Unknown(); !slices.Equal(logged, []string{prefix + name}) {
				t.Errorf("the log has %q", logged)
			}
		})
	}
}

func TestKeyOfABackendBesideThatOfTheNode(t *testing.T) {
	setEnv(t, map[string]string{
		"TIDEWIRE_AUTH": "jwt", "TIDEWIRE_AUTH_JWKS_URL": "https://login.example.com/keys", "TIDEWIRE_JWT_SECRET": "x", "TIDEWIRE_AUTH_SECRET": "x",
	})
	var p problems
	checkProtectingNames(&p)
	if err := p.err(); err != nil {
		t.Error(err)
	}
	wantRenaming(t, "TIDEWIRE_JWT_ISSUER", "TIDEWIRE_AUTH_JWT_ISSUER")
}

func TestOtherUnknownVariablesAreHarmless(t *testing.T) {
	set := map[string]string{
		"TIDEWIRE_FIELDS": "prices=bid", "TIDEWIRE_FIELD": "x", "TIDEWIRE_AUHT": "", "TIDECTL_ADMIN_TOKEN": "x", "AUTH": "x",
		"TIDEWIRE_ADMIN_TOKEN": "0123456789abcdef", "TIDEWIRE_ADMIN_TOKEN_FIEL": "x",
		"LIVEWIRE_HOST": "x", "TIDEWAVE_ALLOWED_ORIGINS": "x",
	}
	for name := range strings.FieldsSeq(`TOKEN PUBLISH KAFKA_CACHE FAULTS_CLOCK RECOVERY_KAFKA TEST_AUTH GROUP KAFKA_TOPIC
HOME PATH URL PORT VERSION IMAGE STAGE NAME CLUSTER CLUSTER_NAME KAFKA KAFKA_HOST ADMIN_URL DOMAIN CLIENT_SECRET`) {
		set[prefix+name] = "x"
	}
	for _, service := range []string{"TIDEWIRE", "TIDEWIRE_ADMIN", "TIDEWIRE_AUTH", "TIDEWIRE2_AUTH", "TIDEWIRE_AUTH_WEBHOOK", "TIDEWIRE_AUDIT"} {
		for _, suffix := range []string{"_SERVICE_HOST", "_SERVICE_PORT", "_SERVICE_PORT_AUTH", "_PORT", "_PORT_80_TCP", "_PORT_80_TCP_ADDR"} {
			set[service+suffix] = "tcp://10.0.0.1:80"
		}
	}
	setEnv(t, set)
	_, err := FromEnv()
	if err != nil {
		t.Error(err)
	}
}

func TestValuesThatProtectNothing(t *testing.T) {
	for _, tc := range []struct{ name, value, refusal, warning string }{
		{"FIELD", "prices=bid", "rename it to TIDEWIRE_FIELDS,", ""},
		{"STATES", "off", "rename it to TIDEWIRE_STATE,", ""},
		{"FIELDS", ",", "no entry", ""},
		{"HOSTS", ",", "no entry", ""},
		{"UNCOMPRESSED_TOPICS", "Price", "prices would be compressed", ""},
		{"UNCOMPRESSED_TOPICS", "former", "", "has a topic former"},
		{"STATE", "false", "", "Write only off"},
		{"ADMIN_TOKEN", "$(openssl rand -hex 24)", "", "easy to guess"},
	} {
		t.Run(tc.name+"="+tc.value, func(t *testing.T) {
			setEnv(t, map[string]string{prefix + tc.name: tc.value})
			c, err := FromEnv()
			warnings := fmt.Sprint(c.Ineffective, c.Misconfigurations)
			if (err == nil) != (tc.refusal == "") || !strings.Contains(fmt.Sprint(err), tc.refusal) || !strings.Contains(warnings, tc.warning) {
				t.Errorf("error %v, warnings %s", err, warnings)
			}
		})
	}
}

func TestMappingOfAnUncompressedTopicIsUncompressed(t *testing.T) {
	setEnv(t, map[string]string{
		"TIDEWIRE_KAFKA_TOPICS": "pay,news", "TIDEWIRE_UNCOMPRESSED_TOPICS": "pay", "TIDEWIRE_SUBJECTS": "my-pay=pay:${user},my-news=news:${user}",
	})
	c, err := FromEnv()
	if err != nil || !c.NeverCompressed("my-pay") || c.NeverCompressed("my-news") {
		t.Errorf("my-pay: %v, my-news: %v, error %v", c.NeverCompressed("my-pay"), c.NeverCompressed("my-news"), err)
	}
}

// A setting is the closest to its own name in any case and with any separator, and other programs' names are close to none.
func FuzzClosestVariables(f *testing.F) {
	for _, name := range []string{"", "_", "tidewire-auth", "export TIDEWIRE_FIELD", "TIDEWIRE_URL", "TIDE_WIRE_\xff", "TIDEWIRE_TLS_TLS_É"} {
		f.Add(name)
	}
	all := variableFields()
	f.Fuzz(func(t *testing.T, name string) {
		isMeant := func(v field) bool {
			return strings.HasPrefix(v.Name, prefix) && v.Name == strings.ToUpper(strings.ReplaceAll(name, "-", "_"))
		}
		if slices.ContainsFunc(closestVariables(name, all), isMeant) != slices.ContainsFunc(all, isMeant) {
			t.Errorf("%q is not recognised", name)
		}
		if closestVariables("OTHER_"+name, all) != nil {
			t.Errorf("OTHER_%s is taken for a setting", name)
		}
	})
}
