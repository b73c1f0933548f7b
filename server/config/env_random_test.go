package config

import (
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/internal/testutil/certtest"
)

// plantedSecret is the value of secret variables, and a password in addresses. No output may
// contain it.
const plantedSecret = "pl4nted+s3cret/0123456789abcdefghijklm="

// typedValues returns values that people may set for a variable, right or wrong.
func typedValues(t *testing.T) []string {
	t.Helper()
	dir := t.TempDir()
	cert, key := certtest.NewCA(t).Issue(t, 2, "n1")
	out := []string{
		"", " ", "0", "1", "-1", "3", "8", "65536", "99999999999999999999", "1.5", "1e3", "64KiB", "1 GB", "10m", "10", "0s", "24h", "1d",
		"on", "Off", "TRUE", "no", "maybe", "none", "jwt", "JWT", "edge", "voter", "earliest", "latest", "info", "json", "console", "murmur2", "any",
		":8080", "8080", "127.0.0.1:7070", "0.0.0.0:70", "[::1]:9092", "kafka:9092,kafka2:9092", "kafka:9092;kafka2:9092", "SASL_SSL://kafka:9093", "http://kafka:9092",
		"n1", "n1=127.0.0.1:7070", "n1=10.0.0.1:7070, n2=10.0.0.2:7070", "n1=a:1,n1=a:1", "=", ",", ",,a", "a,", "a b", "/", "//", "/a/", "/(/", "/a,b/,c", "/.*/", "/.*/=schema",
		"prices", "prices=json", "prices=schema", "prices/key=schema", "prices=schema:17", "/x/key=schema", "=json", "mine=prices:${value.id}", "mine=prices:${", "${", "/prices/*", "/chat/${sub}",
		"https://a.example", "http://a.example/x?y=1", "https://user:" + plantedSecret + "@a.example", "://", "%", "*", "*,https://a.example", "*.example.com", "10.0.0.0/8", "10.0.0.1/8",
		"PLAIN", "scram-sha-512", "OAUTHBEARER", "AWS_MSK_IAM", "GSSAPI", "eu-central-1", "ES256,none", "file:/tmp/x", "file:x", "topic:audit", "topic:", "ä€😀", "a\tb", "\x01", "\xff\xfe", strings.Repeat("x", 300),
		dir, filepath.Join(dir, "none"),
	}
	for name, content := range map[string][]byte{
		"cert.pem": cert, "key.pem": key, "crlf.pem": []byte(strings.ReplaceAll(string(cert), "\n", "\r\n")), "empty": nil, "binary": {0x30, 0x82, 1, 2}, "secret": []byte(plantedSecret + "\r\n"),
	} {
		file := filepath.Join(dir, name)
		if err := os.WriteFile(file, content, 0o600); err != nil {
			t.Fatal(err)
		}
		out = append(out, file)
	}
	return out
}

// asSaved changes a value as shells, editors and Windows do.
func asSaved(r *rand.Rand, value string) string {
	switch r.IntN(8) {
	case 0:
		return value + "\r"
	case 1:
		return `"` + value + `"`
	case 2:
		return "'" + value + "' "
	case 3:
		return "  " + value
	case 4:
		return "\ufeff" + value
	case 5:
		return `"` + value
	}
	return value
}

// With any environment, a node either starts or names each wrong variable and what would be right.
// It prints no secret.
func TestAnyEnvironment(t *testing.T) {
	values := typedValues(t)
	all := variableFields()
	setEnv(t, nil)
	t.Setenv("AWS_REGION", "")
	named := regexp.MustCompile(`^(TIDEWIRE_[A-Z0-9_*]+(, _?[A-Z0-9_*]+)*)(="|: ).*[a-z]{2}`)
	seed := rand.Uint64()
	if testing.Short() {
		seed = 1
	}
	r := rand.New(rand.NewPCG(seed, 0))
	started := 0
	const rounds = 300
	for range rounds {
		set := map[string]string{"TIDEWIRE_KAFKA_BROKERS": "kafka:9092", "TIDEWIRE_KAFKA_TOPICS": "prices", "TIDEWIRE_NODE_ID": "n1", "TIDEWIRE_LOG_LEVEL": "error", "TIDEWIRE_LISTEN": "127.0.0.1:8080"}
		for range 1 + r.IntN(3) {
			v, value := all[r.IntN(len(all))], values[r.IntN(len(values))]
			if v.secret && r.IntN(2) == 0 {
				value = plantedSecret
			} else if r.IntN(3) == 0 {
				value = v.Default
			}
			set[v.Name] = asSaved(r, value)
		}
		what := fmt.Sprintf("seed %d: %q", seed, set)
		for _, v := range all {
			_ = os.Unsetenv(v.Name)
		}
		for name, value := range set {
			if strings.ContainsRune(value, 0) {
				continue
			}
			if err := os.Setenv(name, value); err != nil {
				t.Fatal(err)
			}
		}
		out := try(t, what)
		if strings.Contains(out, plantedSecret) {
			t.Errorf("%s: the output contains the secret:\n%s", what, out)
		}
		refused, ok := strings.CutPrefix(out, "refused:\n")
		if !ok {
			started++
			continue
		}
		for line := range strings.Lines(refused) {
			if !named.MatchString(line) {
				t.Errorf("%s: the error does not say which variable is wrong, or what would be right:\n%s", what, line)
			}
		}
		if t.Failed() {
			return
		}
	}
	if started < 5 {
		t.Errorf("seed %d: only %d of %d environments were accepted: the test needs more valid values", seed, started, rounds)
	}
}

// try reads the environment as all commands do, and returns what they print.
func try(t *testing.T, what string) (out string) {
	defer func() {
		if p := recover(); p != nil {
			t.Fatalf("%s: panic: %v", what, p)
		}
	}()
	c, err := FromEnv()
	if err != nil {
		return "refused:\n" + err.Error()
	}
	var b strings.Builder
	if err := Print(&b); err != nil {
		t.Errorf("%s: tidewire config: %v", what, err)
	}
	if _, err := Check(&b); err != nil {
		t.Errorf("%s: tidewire check: %v", what, err)
	}
	return b.String() + fmt.Sprint(c.Ineffective, Unknown())
}
