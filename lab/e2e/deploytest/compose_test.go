package deploytest

import (
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/compose-spec/compose-go/v2/cli"
	"github.com/compose-spec/compose-go/v2/types"

	"github.com/tidewire/tidewire/internal/secret"
	"github.com/tidewire/tidewire/replication/peertls"
	"github.com/tidewire/tidewire/server/config"
)

const root = "../../../"

// load reads docker-compose.yml as `docker compose --profile demo` does with these variables.
func load(t *testing.T, variables ...string) *types.Project {
	t.Helper()
	// Only the file decides: neither this process's environment nor a .env file.
	options, err := cli.NewProjectOptions([]string{root + "docker-compose.yml"}, cli.WithResolvedPaths(false),
		cli.WithEnv(variables), cli.WithProfiles([]string{"demo"}))
	if err != nil {
		t.Fatal(err)
	}
	project, err := options.LoadProject(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	for _, s := range project.Services { // a key that has got no value does not reach the container
		s.Environment.RemoveEmpty()
	}
	return project
}

func TestComposeNodes(t *testing.T) {
	project := load(t)
	var known []string
	for _, v := range config.Variables() {
		known = append(known, v.Name)
	}
	var peers []string
	for i := range 3 {
		peers = append(peers, fmt.Sprintf("n%d=n%d:7070", i+1, i+1))
	}
	published := map[string]string{}
	for i, name := range []string{"n1", "n2", "n3"} {
		s, ok := project.Services[name]
		if !ok {
			t.Fatalf("there is no service %s", name)
		}
		if s.Build == nil || s.Build.Context == "" {
			t.Errorf("%s is not built from this tree", name)
		}
		if s.Privileged || !s.ReadOnly || !slices.Contains(s.CapDrop, "ALL") || s.User == "root" || s.User == "0" || s.NetworkMode == "host" {
			t.Errorf("%s has more rights than it needs", name)
		}
		if s.HealthCheck == nil || !slices.Equal(s.HealthCheck.Test, []string{"CMD", "tidewire", "healthcheck", "--ready"}) {
			t.Errorf("%s: health check %+v", name, s.HealthCheck)
		}
		if s.DependsOn["topics"].Condition != types.ServiceConditionCompletedSuccessfully {
			t.Errorf("%s does not wait for the topics", name)
		}
		for variable := range s.Environment {
			if !slices.Contains(known, variable) {
				t.Errorf("%s: %s is not a variable of tidewire", name, variable)
			}
		}
		env := func(n string) string {
			v := s.Environment["TIDEWIRE_"+n]
			if v == nil {
				t.Errorf("%s: TIDEWIRE_%s is missing", name, n)
				return ""
			}
			return *v
		}
		if got := env("NODE_ID"); got != name {
			t.Errorf("%s calls itself %s", name, got)
		}
		if got := env("CLUSTER_PEERS"); got != strings.Join(peers, ",") {
			t.Errorf("%s: peers %s", name, got)
		}
		if got := env("GROUPS"); got != "3" {
			t.Errorf("%s: %s groups", name, got)
		}
		if got := env("CLUSTER_ADVERTISE"); got != name+":7070" {
			t.Errorf("%s: advertises %s", name, got)
		}
		// Other containers can reach the nodes' network, so the nodes need secrets.
		if s.DependsOn["secrets"].Condition != types.ServiceConditionCompletedSuccessfully || env("CLUSTER_SECRET_FILE") != "/secrets/cluster-secret" || env("ADMIN_TOKEN_FILE") != "/secrets/admin-token" {
			t.Errorf("%s does not use the secrets: %v", name, s.Environment)
		}
		if got := env("KAFKA_BROKERS"); got != "kafka:19092" {
			t.Errorf("%s: brokers %s", name, got)
		}
		dir, mounted := env("DATA_DIR"), false
		for _, v := range s.Volumes {
			if v.Type == types.VolumeTypeVolume && v.Target == dir && v.Source == name+"-data" {
				_, mounted = project.Volumes[v.Source]
			}
		}
		if !mounted {
			t.Errorf("%s: %s is not on a volume of its own", name, dir)
		}
		want := map[uint32]string{8080: fmt.Sprintf("127.0.0.1:%d", 8080+100*i), 8081: fmt.Sprintf("127.0.0.1:%d", 8081+100*i)}
		got := map[uint32]string{}
		for _, p := range s.Ports {
			got[p.Target] = p.HostIP + ":" + p.Published
			if other, taken := published[p.Published]; taken {
				t.Errorf("%s and %s both publish %s", name, other, p.Published)
			}
			published[p.Published] = name
		}
		if fmt.Sprint(got) != fmt.Sprint(want) {
			t.Errorf("%s: ports %v, want %v", name, got, want)
		}
		// The node must accept these values.
		t.Run(name, func(t *testing.T) {
			for _, kv := range os.Environ() {
				if n, _, _ := strings.Cut(kv, "="); strings.HasPrefix(n, "TIDEWIRE_") {
					t.Setenv(n, "")
					os.Unsetenv(n)
				}
			}
			dir := makeSecrets(t, project, nil)
			for variable, value := range s.Environment {
				t.Setenv(variable, strings.Replace(*value, "/secrets", dir, 1))
			}
			if _, err := config.FromEnv(); err != nil {
				t.Error(err)
			}
		})
	}
}

// makeSecrets runs the compose file's service that makes the secrets, and returns their folder.
func makeSecrets(t *testing.T, project *types.Project, env map[string]string) string {
	dir := t.TempDir()
	runSecrets(t, project, dir, env)
	return dir
}

func runSecrets(t *testing.T, project *types.Project, dir string, env map[string]string) {
	t.Helper()
	s := project.Services["secrets"]
	script := strings.NewReplacer("$$", "$", "/secrets", dir).Replace(s.Command[len(s.Command)-1])
	cmd := exec.CommandContext(t.Context(), s.Command[0], "-ec", script)
	for name := range s.Environment {
		cmd.Env = append(cmd.Env, name+"="+env[name])
	}
	cmd.Env = append(cmd.Env, "PATH="+os.Getenv("PATH"))
	if out, err := cmd.CombinedOutput(); err != nil || len(out) > 0 {
		t.Fatalf("the secrets' command: %v: %s", err, out)
	}
}

// Some versions of Compose build services at the same time, and fail if two of them build an image
// of the same name.
func TestComposeNamesNoImageTwice(t *testing.T) {
	by := map[string]string{}
	for name, s := range load(t).Services {
		if s.Build == nil || s.Image == "" {
			continue
		}
		if other := by[s.Image]; other != "" {
			t.Errorf("%s and %s both build %s", name, other, s.Image)
		}
		by[s.Image] = name
	}
}

// The secrets are made once and stay the same. Variables replace them.
func TestComposeSecrets(t *testing.T) {
	project := load(t)
	read := func(dir string) (all [2]string) {
		for i, name := range []string{"admin-token", "cluster-secret"} {
			b, err := os.ReadFile(dir + "/" + name)
			if err != nil {
				t.Fatal(err)
			}
			all[i] = string(b)
		}
		return all
	}
	dir := makeSecrets(t, project, nil)
	first, others := read(dir), read(makeSecrets(t, project, nil))
	if first[0] == first[1] || first == others || len(first[0]) != 48 || peertls.CheckSecret(secret.Of(first[1])) != nil {
		t.Errorf("the secrets are %q and, elsewhere, %q", first, others)
	}
	if runSecrets(t, project, dir, nil); read(dir) != first {
		t.Error("a second start makes other secrets")
	}
	if runSecrets(t, project, dir, map[string]string{"TIDEWIRE_ADMIN_TOKEN": "mine, 'with' $signs"}); read(dir) != [2]string{"mine, 'with' $signs", first[1]} {
		t.Errorf("with TIDEWIRE_ADMIN_TOKEN they are %q", read(dir))
	}
}

func TestComposeKafka(t *testing.T) {
	project := load(t)
	kafka := project.Services["kafka"]
	if !regexp.MustCompile(`^apache/kafka:4\.\d+\.\d+@sha256:[0-9a-f]{64}$`).MatchString(kafka.Image) {
		t.Errorf("image %s", kafka.Image)
	}
	if kafka.HealthCheck == nil || len(kafka.HealthCheck.Test) < 2 || kafka.HealthCheck.Test[0] != "CMD" {
		t.Errorf("health check %+v", kafka.HealthCheck)
	}
	if kafka.Privileged || len(kafka.Ports) != 1 || kafka.Ports[0].HostIP != "127.0.0.1" || kafka.Ports[0].Published != "9092" {
		t.Errorf("ports %+v", kafka.Ports)
	}
	env := func(n string) string {
		if v := kafka.Environment[n]; v != nil {
			return *v
		}
		return ""
	}
	// Every listener needs a protocol. Every advertised address must be one that its clients can
	// reach.
	for l := range strings.SplitSeq(env("KAFKA_LISTENERS"), ",") {
		name, _, _ := strings.Cut(l, "://")
		if !strings.Contains(env("KAFKA_LISTENER_SECURITY_PROTOCOL_MAP"), name+":PLAINTEXT") {
			t.Errorf("listener %s has no protocol", name)
		}
	}
	if got := env("KAFKA_ADVERTISED_LISTENERS"); got != "INTERNAL://kafka:19092,HOST://127.0.0.1:9092" {
		t.Errorf("advertised %s", got)
	}
	if len(kafka.Volumes) != 1 || kafka.Volumes[0].Target != env("KAFKA_LOG_DIRS") {
		t.Errorf("the log is not on a volume: %+v", kafka.Volumes)
	}

	topics := project.Services["topics"]
	if topics.Image != kafka.Image || topics.DependsOn["kafka"].Condition != types.ServiceConditionHealthy || topics.Restart != "no" {
		t.Errorf("topics: %+v", topics)
	}
	script := topics.Command[len(topics.Command)-1]
	for name, partitions := range map[string]int{"prices": 4, "chat": 2, "orders": 2} {
		want := fmt.Sprintf("kafka-topics.sh --bootstrap-server kafka:19092 --create --if-not-exists --topic %s --partitions %d --replication-factor 1", name, partitions)
		if !strings.Contains(script, want) {
			t.Errorf("no line %q in\n%s", want, script)
		}
	}
	if demo := project.Services["demo"]; len(project.Services) != 8 || !slices.Equal(demo.Profiles, []string{"demo"}) {
		t.Errorf("%d services", len(project.Services))
	}
}

// A broker may answer before it can create topics. So the script tries again for a while, and then
// fails.
func TestComposeCreatesTopicsAgain(t *testing.T) {
	command := load(t).Services["topics"].Command
	script := strings.NewReplacer("$$", "$", "/opt/kafka/bin/kafka-topics.sh", "kafka").Replace(command[len(command)-1])
	for failures, want := range map[string]string{"3": strings.Repeat("kafka.", 6), "99": strings.Repeat("kafka.", 10)} {
		stubs := "sleep() { :; }; left=" + failures + "; kafka() { printf kafka.; left=$((left-1)); [ $left -lt 0 ]; }\n"
		out, err := exec.Command(command[0], "-ec", stubs+script).CombinedOutput()
		if string(out) != want || (err == nil) != (failures == "3") {
			t.Errorf("after %s failures: %q, %v", failures, out, err)
		}
	}
}

// The image has the command that the health checks call, runs without root, and may write to its
// volume.
func TestDockerfile(t *testing.T) {
	b, err := os.ReadFile(root + "Dockerfile")
	if err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{
		"CGO_ENABLED=0 ", "\nFROM scratch\nCOPY --from=build /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/\n", "\nUSER 65532:65532\n", "\nVOLUME /data\n", "\nENTRYPOINT [\"tidewire\"]\n", "CMD [\"tidewire\", \"healthcheck\"]\n",
		"\nEXPOSE 8080 8081 7070\n", "--chown=65532:65532 /out/data /data",
	} {
		if !strings.Contains(string(b), want) {
			t.Errorf("Dockerfile has no %q", want)
		}
	}
	if regexp.MustCompile(`(?m)^RUN +--`).Match(b) {
		t.Error("RUN has a flag, which Docker refuses without buildx")
	}
	if from := regexp.MustCompile(`(?m)^FROM .*$`).FindAllString(string(b), -1); !slices.Equal(from, []string{"FROM golang:1.27 AS build", "FROM build AS build-demo", "FROM scratch AS demo", "FROM scratch"}) {
		t.Errorf("stages %q: the last one is what is built without --target", from)
	}
	// `make reproducible` says something about the image's binaries only if both builds use the
	// same flags.
	makefile, err := os.ReadFile(root + "Makefile")
	if err != nil {
		t.Fatal(err)
	}
	for _, flags := range []string{"-trimpath -buildvcs=false ", "-s -w -X github.com/tidewire/tidewire/server/version.release="} {
		if !strings.Contains(string(b), flags) || !strings.Contains(string(makefile), flags) {
			t.Errorf("Dockerfile and Makefile do not both build with %q", flags)
		}
	}
}

// If a port is in use, one variable changes it in all places of the file.
func TestComposePorts(t *testing.T) {
	project := load(t, "N1_PORT=1001", "N2_ADMIN_PORT=1002", "KAFKA_PORT=1003", "DEMO_PORT=1004")
	published := map[string]string{}
	for name, s := range project.Services {
		for _, p := range s.Ports {
			published[p.Published] = fmt.Sprintf("%s:%d", name, p.Target)
		}
	}
	for port, want := range map[string]string{"1001": "n1:8080", "1002": "n2:8081", "1003": "kafka:9092", "1004": "demo:1004"} {
		if published[port] != want {
			t.Errorf("port %s is that of %q, want %s", port, published[port], want)
		}
	}
	args := strings.Join(project.Services["demo"].Command, " ")
	for _, want := range []string{"-client-ports=1001,8180,8280", "-admin-ports=8081,1002,8281", "-page-port=1004"} {
		if !strings.Contains(args, want) {
			t.Errorf("the demo lacks %s: %s", want, args)
		}
	}
	if at := *project.Services["kafka"].Environment["KAFKA_ADVERTISED_LISTENERS"]; !strings.HasSuffix(at, ",HOST://127.0.0.1:1003") {
		t.Errorf("Kafka says that it is at %s", at)
	}
}
