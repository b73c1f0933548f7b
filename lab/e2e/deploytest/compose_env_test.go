package deploytest

import (
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/compose-spec/compose-go/v2/dotenv"
	"github.com/compose-spec/compose-go/v2/types"

	"github.com/tidewire/tidewire/server/config"
	"github.com/tidewire/tidewire/wsedge/protocol/native"
)

// exampleEnv returns the variables of .env.example as Compose reads them, once the # is removed
// before those whose names match.
func exampleEnv(t *testing.T, names string) []string {
	t.Helper()
	return envFile(t, ".env.example", names)
}

func envFile(t *testing.T, file, uncommented string) (variables []string) {
	t.Helper()
	b, err := os.ReadFile(root + file)
	if err != nil {
		t.Fatal(err)
	}
	values, err := dotenv.UnmarshalBytesWithLookup(regexp.MustCompile(`(?m)^#((?:`+uncommented+`)=)`).ReplaceAll(b, []byte("$1")), nil)
	if err != nil || len(values) == 0 {
		t.Fatalf("%d variables, %v", len(values), err)
	}
	for name, value := range values {
		variables = append(variables, name+"="+value)
	}
	return variables
}

// Each setting of .env.example reaches all nodes unchanged, and they accept them together.
func TestComposeTakesTheExampleEnv(t *testing.T) {
	variables := exampleEnv(t, `\w+`)
	variables[slices.Index(variables, "TIDEWIRE_AUTH_JWT_SECRET=")] += "0123456789abcdef0123456789abcdef"
	if want := "TIDEWIRE_SUBJECTS=my-tickets+state=tickets:${value.owner}/${key}"; !slices.Contains(variables, want) {
		t.Errorf("no %s in %q", want, variables)
	}
	project := load(t, variables...)
	for _, node := range []string{"n1", "n2", "n3"} {
		for _, kv := range variables {
			name, want, _ := strings.Cut(kv, "=")
			if got := project.Services[node].Environment[name]; strings.HasPrefix(name, "TIDEWIRE_") && (got == nil || *got != want) {
				t.Errorf("%s does not get %s", node, kv)
			}
		}
	}
	for _, kv := range os.Environ() {
		if name, _, _ := strings.Cut(kv, "="); strings.HasPrefix(name, "TIDEWIRE_") {
			t.Setenv(name, "")
		}
	}
	secrets := makeSecrets(t, project, nil)
	for name, value := range project.Services["n1"].Environment {
		t.Setenv(name, strings.Replace(*value, "/secrets", secrets, 1))
	}
	if cfg, err := config.FromEnv(); err != nil || len(cfg.Mappings) != 1 || cfg.Formats["notes"] != native.FormatText || len(cfg.Ineffective) > 0 {
		t.Errorf("%v: mappings %v, formats %v, without effect %v", err, cfg.Mappings, cfg.Formats, cfg.Ineffective)
	} else if len(cfg.Misconfigurations) > 0 {
		t.Errorf("tidewire check warns: %v", cfg.Misconfigurations)
	}
}

// isSetByCompose reports whether a variable makes the nodes a cluster, so that .env must not change it.
func isSetByCompose(name string) bool {
	return slices.Contains([]string{
		"NODE_ID", "ROLE", "DATA_DIR", "LISTEN", "ADMIN_LISTEN", "CLUSTER_LISTEN", "CLUSTER_ADVERTISE", "CLUSTER_PEERS",
		"LOCAL_CONTAINER",                                                          // In the check it would hide that TIDEWIRE_PUBLISH opens nodes without a login to the network.
		"ADMIN_TOKEN", "ADMIN_TOKEN_FILE", "CLUSTER_SECRET", "CLUSTER_SECRET_FILE", // these go through the service secrets
	}, strings.TrimPrefix(name, "TIDEWIRE_"))
}

// The nodes' environment in docker-compose.yml ends with all variables that the file gives no value of its own.
// With -update this test writes that list.
func TestComposeList(t *testing.T) {
	const file, marker = root + "docker-compose.yml", "-run TestComposeList -update\n"
	text := exactText(t, file)
	before, rest, hasMarker := strings.Cut(text, marker)
	_, after, hasEnd := strings.Cut(rest, "\n\n")
	if !hasMarker || !hasEnd {
		t.Fatalf("the file lacks a comment that ends with %q, or an empty line after the list", marker)
	}
	_, written, _ := strings.Cut(before, "\nx-node-environment:")
	var list strings.Builder
	for _, v := range config.Variables() {
		if line := "  " + v.Name + ":"; !isSetByCompose(v.Name) && !strings.Contains(written, "\n"+line) {
			list.WriteString(line + "\n")
		}
	}
	want := before + marker + list.String() + "\n" + after
	if want == text {
		return
	}
	if !*update {
		t.Fatal("the file's variables are not those of tidewire -h: run go test ./lab/e2e/deploytest -run TestComposeList -update")
	}
	if err := os.WriteFile(file, []byte(want), 0o644); err != nil {
		t.Fatal(err)
	}
}

// Every setting in .env reaches the nodes and their check, except those that make the nodes a cluster.
func TestComposePassesEverySetting(t *testing.T) {
	var variables []string
	for _, v := range config.Variables() {
		variables = append(variables, v.Name+"=from .env")
	}
	project := load(t, variables...)
	for _, v := range config.Variables() {
		want := !isSetByCompose(v.Name)
		for _, service := range []string{"check", "n1", "n2", "n3"} {
			got := project.Services[service].Environment[v.Name]
			if arrives := got != nil && *got == "from .env"; arrives != want {
				t.Errorf("%s reaches %s: %v. docker-compose.yml lists the settings under x-node-environment", v.Name, service, arrives)
			}
		}
	}
}

// The variables that the manual names for traces reach the nodes. With the address alone, they would
// send in the wrong protocol, or without their key.
func TestComposePassesTraces(t *testing.T) {
	for _, name := range []string{
		"OTEL_EXPORTER_OTLP_ENDPOINT", "OTEL_EXPORTER_OTLP_PROTOCOL", "OTEL_EXPORTER_OTLP_HEADERS", "OTEL_EXPORTER_OTLP_CERTIFICATE",
		"OTEL_TRACES_SAMPLER", "OTEL_TRACES_SAMPLER_ARG",
	} {
		if got := load(t, name+"=from .env").Services["n1"].Environment[name]; got == nil || *got != "from .env" {
			t.Errorf("%s does not reach n1", name)
		}
	}
}

// The nodes start only after a check of their settings, which runs once.
func TestComposeChecksFirst(t *testing.T) {
	project := load(t)
	check := project.Services["check"]
	// An empty variable counts as not set.
	for _, service := range []string{"check", "n1"} {
		// TestComposeIsOpenOnLoopbackOnly covers the two variables in which the check differs.
		maps.DeleteFunc(project.Services[service].Environment, func(name string, value *string) bool {
			return *value == "" || name == "TIDEWIRE_LISTEN" || name == "TIDEWIRE_LOCAL_CONTAINER"
		})
	}
	if !slices.Equal(check.Command, []string{"check"}) || check.Restart != "no" || !reflect.DeepEqual(check.Environment, project.Services["n1"].Environment) {
		t.Errorf("the service check is %+v", check)
	}
	for _, node := range []string{"n1", "n2", "n3"} {
		if project.Services[node].DependsOn["check"].Condition != types.ServiceConditionCompletedSuccessfully {
			t.Errorf("%s does not wait for the check", node)
		}
	}
}

// The line that .env.example gives for it lets nobody publish.
func TestComposeWithoutPublishing(t *testing.T) {
	const line = "TIDEWIRE_KAFKA_PUBLISH_TOPICS="
	example, err := os.ReadFile(root + ".env.example")
	if err != nil || !strings.Contains(string(example), " "+line+"\n") {
		t.Errorf(".env.example lacks the line %s: %v", line, err)
	}
	if got := load(t, line).Services["n1"].Environment["TIDEWIRE_KAFKA_PUBLISH_TOPICS"]; got != nil && *got != "" {
		t.Errorf("clients may publish to %s", *got)
	}
}

// With a Kafka of the user's, the documented command starts no other, and nothing writes sample
// data or the offsets of a real cluster's group to it.
func TestComposeWithOwnKafka(t *testing.T) {
	const brokers = "mine.example.com:9092"
	project := load(t, "TIDEWIRE_KAFKA_BROKERS="+brokers)
	for name, s := range project.Services {
		uses := slices.ContainsFunc(slices.Collect(maps.Values(s.Environment)), func(v *string) bool { return *v == brokers }) ||
			strings.Contains(strings.Join(s.Command, " "), brokers)
		if node := slices.Contains([]string{"check", "n1", "n2", "n3"}, name); uses != node {
			t.Errorf("%s uses the user's Kafka: %v", name, uses)
		}
	}
	for want, p := range map[string]*types.Project{"tidewire-compose": project, "tidewire": load(t)} {
		if got := *p.Services["n1"].Environment["TIDEWIRE_KAFKA_GROUP_ID"]; got != want {
			t.Errorf("the consumer group is %s, want %s", got, want)
		}
	}
	for _, file := range []string{".env.example", "docs/compose.md"} {
		b, err := os.ReadFile(filepath.Join(root, file))
		if err != nil {
			t.Fatal(err)
		}
		_, services, _ := strings.Cut(string(b), "docker compose up --build --no-deps ")
		services, _, _ = strings.Cut(services, "\n")
		started, err := project.WithSelectedServices(strings.Fields(services), types.IgnoreDependencies)
		if err != nil {
			t.Fatal(err)
		}
		if _, waits := started.Services["n1"].DependsOn["secrets"]; !waits || !slices.Equal(started.ServiceNames(), []string{"check", "n1", "n2", "n3", "secrets"}) {
			t.Errorf("%s starts %v; n1 waits for its secrets: %v", file, started.ServiceNames(), waits)
		}
	}
}

// The bundled Kafka gets each topic that the user names, once.
func TestComposeCreatesNamedTopics(t *testing.T) {
	for _, c := range []struct{ read, publish, compacted, presence, want string }{
		{"", "", "", "", ""},
		{"orders,tickets", "tickets,out", "tickets", "", "out:delete tickets:compact "},
		{" a.b , /x,y,z{1,2}/,ab,/.*/", "", "ab, abc", "", "a.b:delete ab:compact abc:compact "},
		{"a", "", "ab", "", "a:delete ab:compact "},
		{"", "", "", "online", "online:compact "},
		{"online", "", "ab", "online", "ab:compact online:compact "},
	} {
		s := load(t, "TIDEWIRE_KAFKA_TOPICS="+c.read, "TIDEWIRE_KAFKA_PUBLISH_TOPICS="+c.publish, "COMPACTED_TOPICS="+c.compacted,
			"TIDEWIRE_PRESENCE="+c.presence).Services["topics"]
		cmd := exec.CommandContext(t.Context(), s.Command[0], "-ec", strings.ReplaceAll(s.Command[2], "/opt/kafka/bin/kafka-topics.sh", "echo"))
		cmd.Env = append(environment(s), "PATH="+os.Getenv("PATH"))
		out, err := cmd.CombinedOutput()
		lines := strings.SplitAfterN(string(out), "\n", 4) // the demo's three come first
		if err != nil || len(lines) != 4 {
			t.Fatalf("%+v: %v: %s", c, err, out)
		}
		if got := regexp.MustCompile(`.*--topic (\S+) .*cleanup.policy=(\w+)\n`).ReplaceAllString(lines[3], "$1:$2 "); got != c.want {
			t.Errorf("%+v: created %q", c, got)
		}
		for line := range strings.Lines(lines[3]) {
			isPresence := strings.Contains(line, "--topic "+c.presence+" ")
			if strings.Contains(line, "--config segment.ms=3600000 --config max.compaction.lag.ms=3600000") != isPresence {
				t.Errorf("%+v: %s", c, line)
			}
		}
	}
}

// joinEnv returns the variables of both lists. Where both have one, it joins the values with a
// comma, without repeating an item.
func joinEnv(a, b []string) (variables []string) {
	items := map[string][]string{}
	for _, kv := range slices.Concat(a, b) {
		name, value, _ := strings.Cut(kv, "=")
		for item := range strings.SplitSeq(value, ",") {
			if !slices.Contains(items[name], item) {
				items[name] = append(items[name], item)
			}
		}
	}
	for name, values := range items {
		variables = append(variables, name+"="+strings.Join(values, ","))
	}
	return variables
}

func environment(s types.ServiceConfig) (variables []string) {
	for name, value := range s.Environment {
		variables = append(variables, name+"="+*value)
	}
	return variables
}
