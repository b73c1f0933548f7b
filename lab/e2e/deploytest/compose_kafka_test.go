package deploytest

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/compose-spec/compose-go/v2/types"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/tidewire/tidewire/internal/child"
	"github.com/tidewire/tidewire/internal/freeport"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/lab/e2e/nodetest"
	"github.com/tidewire/tidewire/server/config"
)

// This file does what `docker compose up` would, without Docker: the same variables, the same
// commands, with Kafka's jars instead of its image and the loopback interface instead of a network
// of containers.

// tools are the scripts of Kafka's image that docker-compose.yml calls, each with the Java class
// that it runs.
var tools = map[string]string{
	"kafka-topics.sh": "org.apache.kafka.tools.TopicCommand",
}

const composeTimeout = 90 * time.Second

// composeKafka runs the services of the compose file on this machine.
type composeKafka struct {
	t     *testing.T
	dir   string
	kafka kafkatest.Release
	ports *strings.Replacer // from the containers' addresses to ours

	secrets string // the folder that the containers have as /secrets
}

// The services of docker-compose.yml work with a real Kafka. The broker becomes healthy, and the
// topics are created; creating them again does no harm. Three nodes become ready and healthy, and
// the demo's page shows them. The commands in the file's first lines work too, and so do the topics
// and the mappings of demo.env and .env.example.
func TestComposeAgainstKafka(t *testing.T) {
	k := newComposeKafka(t)
	page := freeAddress(t)
	_, port, _ := strings.Cut(page, ":")
	registry := freeAddress(t)
	_, registryPort, _ := strings.Cut(registry, ":")
	variables := joinEnv(envFile(t, "demo.env", "none"), exampleEnv(t, `\w+_TOPICS|TIDEWIRE_SUBJECTS|TIDEWIRE_KAFKA_FORMATS`))
	variables = joinEnv(variables, []string{"TIDEWIRE_KAFKA_PUBLISH_TOPICS=tickets"}) // listTickets stands in for the backend
	for i, v := range variables {
		variables[i] = strings.NewReplacer("demo:8085", registry, "=8085", "="+registryPort).Replace(v)
	}
	project := load(t, append(variables, "DEMO_PORT="+port)...)
	kafka := project.Services["kafka"]
	healthy := func() error { return k.run(kafka.HealthCheck.Test[1:]...) }
	if healthy() == nil {
		t.Fatal("the health check passes without a broker")
	}
	k.startBroker(kafka)
	deadline := time.Now().Add(composeTimeout)
	for healthy() != nil {
		if time.Now().After(deadline) {
			t.Fatalf("the health check fails: %v", healthy())
		}
		time.Sleep(100 * time.Millisecond)
	}
	for range 2 { // a second `docker compose up` runs it again
		topics := project.Services["topics"]
		if err := k.run(slices.Concat([]string{"env"}, environment(topics), topics.Command)...); err != nil {
			t.Fatalf("the topics' command: %v", err)
		}
	}
	cl, err := kgo.NewClient(kgo.SeedBrokers(k.ports.Replace("127.0.0.1:9092"))) // as programs on this machine would
	if err != nil {
		t.Fatal(err)
	}
	defer cl.Close()
	ctx, cancel := context.WithTimeout(t.Context(), composeTimeout)
	defer cancel()
	req := kmsg.NewPtrMetadataRequest()
	for _, name := range []string{"prices", "chat", "orders"} {
		topic := kmsg.NewMetadataRequestTopic()
		topic.Topic = &name
		req.Topics = append(req.Topics, topic)
	}
	res, err := req.RequestWith(ctx, cl)
	if err != nil || len(res.Topics) != 3 || len(res.Topics[0].Partitions)+len(res.Topics[1].Partitions)+len(res.Topics[2].Partitions) != 8 {
		t.Fatalf("topics %+v, %v", res, err)
	}
	k.check(project)
	nodes := k.startNodes(project)
	k.startDemo(project.Services["demo"], page, nodes)
	k.runHead(nodes)
	k.listTickets(nodes[0])
}

// check runs the service check, which must accept the file's settings, and name a wrong one.
func (k *composeKafka) check(project *types.Project) {
	program := filepath.Join(k.dir, "tidewire")
	build(k.t, program, "tidewire")
	s := project.Services["check"]
	secrets := makeSecrets(k.t, project, nil)
	for _, typo := range []string{"", "TIDEWIRE_LOG_LEVEL=verbos"} {
		cmd := exec.CommandContext(k.t.Context(), program, s.Command...)
		for _, variable := range append(environment(s), strings.Fields(typo)...) {
			cmd.Env = append(cmd.Env, strings.Replace(variable, "/secrets", secrets, 1))
		}
		out, err := cmd.CombinedOutput()
		if wrong := typo != ""; (err != nil) != wrong || bytes.Contains(out, []byte("verbos")) != wrong {
			k.t.Errorf("the check with %q: %v: %s", typo, err, out)
		}
	}
}

// listTickets publishes to a topic of .env.example, and finds the record in the state of that topic
// and of its mapping.
func (k *composeKafka) listTickets(n *nodetest.Served) {
	if err := k.run(filepath.Join(k.dir, "tidectl"), "pub", "-nodes", n.Addr(), "/tickets/7", `{"owner":"anna"}`); err != nil {
		k.t.Fatal(err)
	}
	for _, prefix := range []string{"/tickets/", "/my-tickets/anna/"} {
		var body []byte
		for deadline := time.Now().Add(composeTimeout); !bytes.Contains(body, []byte(`"subject":"`+prefix+`7"`)); time.Sleep(50 * time.Millisecond) {
			res, err := http.Get("http://" + n.Addr() + "/state?subject=" + prefix + "*")
			if err != nil || time.Now().After(deadline) {
				k.t.Fatalf("the state of %s* is %s, %v", prefix, body, err)
			}
			body, _ = io.ReadAll(res.Body)
			_ = res.Body.Close()
		}
	}
}

// startDemo starts the demo's service, and waits until its page shows three nodes and records.
func (k *composeKafka) startDemo(s types.ServiceConfig, page string, nodes []*nodetest.Served) {
	t := k.t
	program := filepath.Join(k.dir, "tidewire-demo")
	build(t, program, "tidewire-demo")
	places := []string{"0.0.0.0", "127.0.0.1"}
	for i, n := range nodes {
		places = append(places, fmt.Sprintf("n%d:8081", i+1), n.AdminAddr())
	}
	var args []string
	for _, a := range s.Command {
		args = append(args, strings.NewReplacer(places...).Replace(a))
	}
	demo := exec.Command(program, args...)
	for name, value := range s.Environment {
		demo.Env = append(demo.Env, name+"="+strings.Replace(k.ports.Replace(*value), "/secrets", k.secrets, 1))
	}
	var said bytes.Buffer
	demo.Stdout, demo.Stderr = &said, &said
	if err := child.Begin(demo); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = demo.Process.Signal(os.Interrupt)
		if err := demo.Wait(); err != nil || t.Failed() {
			t.Errorf("the demo: %v: %s", err, said.String())
		}
	})
	var shown string
	for deadline := time.Now().Add(composeTimeout); ; time.Sleep(50 * time.Millisecond) {
		if res, err := http.Get("http://" + page + "/demo/status"); err == nil {
			body, _ := io.ReadAll(res.Body)
			_ = res.Body.Close()
			if shown = string(body); strings.Count(shown, `"state":"running","ready":true`) == 3 && regexp.MustCompile(`"topic":"prices"[^}]*"seqno":[1-9]`).MatchString(shown) {
				return
			}
		}
		if time.Now().After(deadline) {
			t.Fatalf("the page shows %s", shown)
		}
	}
}

// runHead runs the commands that the file's first lines tell people to type, on this machine
// instead of in the containers.
func (k *composeKafka) runHead(nodes []*nodetest.Served) {
	t := k.t
	tidectl := filepath.Join(k.dir, "tidectl")
	build(t, tidectl, "tidectl")
	text, err := os.ReadFile(root + "docker-compose.yml")
	if err != nil {
		t.Fatal(err)
	}
	places := strings.NewReplacer("kafka:19092", k.ports.Replace("kafka:19092"), "/opt/kafka/bin", k.dir, "/secrets", k.secrets, "tidectl ", tidectl+" ")
	commands := regexp.MustCompile(`(?m)^#   docker compose (?:exec|run --rm) (\w+) (.+)$`).FindAllStringSubmatch(string(text), -1)
	if len(commands) < 6 {
		t.Errorf("%d commands", len(commands))
	}
	for _, c := range commands {
		ctx, cancel := context.WithTimeout(t.Context(), composeTimeout)
		defer cancel()
		cmd := exec.CommandContext(ctx, "sh", "-c", "exec "+places.Replace(c[2]))
		// In a node's container, tidectl finds the node at the default ports, and the token by the
		// node's variable.
		cmd.Env = append(os.Environ(), "TIDECTL_NODES="+nodes[0].Addr(), "TIDECTL_ADMIN="+nodes[0].AdminAddr(), "TIDEWIRE_ADMIN_TOKEN_FILE="+k.secrets+"/admin-token")
		if out, err := cmd.CombinedOutput(); err != nil || len(out) == 0 {
			t.Errorf("%s: %v: %s", c[2], err, out)
		}
	}
}

func build(t *testing.T, to, program string) {
	t.Helper()
	if out, err := exec.CommandContext(t.Context(), "go", "build", "-o", to, root+"cmd/"+program).CombinedOutput(); err != nil {
		t.Fatalf("go build: %v: %s", err, out)
	}
}

func newComposeKafka(t *testing.T) *composeKafka {
	if os.Getenv("TIDEWIRE_TEST_KAFKA") == "off" || os.Getenv("TIDEWIRE_TEST_BROKERS") != "" {
		t.Skip("REAL KAFKA NOT RUN: this test needs a Kafka of its own")
	}
	release, err := kafkatest.FindRelease(root, "4")
	if err != nil {
		if os.Getenv("TIDEWIRE_TEST_KAFKA") == "required" {
			t.Fatalf("real Kafka: %v", err)
		}
		t.Skipf("REAL KAFKA NOT RUN: %v", err)
	}
	k := &composeKafka{t: t, dir: t.TempDir(), kafka: release}
	for name, class := range tools {
		var line strings.Builder
		line.WriteString("#!/bin/sh\nexec")
		for _, arg := range release.Java(class) {
			fmt.Fprintf(&line, " '%s'", arg)
		}
		line.WriteString(" \"$@\"\n")
		if err := os.WriteFile(filepath.Join(k.dir, name), []byte(line.String()), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	// Every address that the file names, longest first.
	var pairs []string
	port := func(addresses ...string) {
		ours := freeAddress(t)
		for _, a := range addresses {
			pairs = append(pairs, a, ours)
		}
	}
	port("kafka:19092", "INTERNAL://:19092")
	port("127.0.0.1:9092", "HOST://:9092")
	port("kafka:9093", "CONTROLLER://:9093")
	for i, from := range pairs {
		if name, _, ok := strings.Cut(from, "://"); ok && i%2 == 0 {
			pairs[i+1] = name + "://" + pairs[i+1]
		}
	}
	for _, n := range []string{"n1", "n2", "n3"} {
		port(n + ":7070")
	}
	pairs = append(pairs, "/dev/tcp/kafka/19092", "/dev/tcp/"+strings.Replace(pairs[1], ":", "/", 1))
	k.ports = strings.NewReplacer(append(pairs, "/opt/kafka/bin", k.dir)...)
	return k
}

// freeAddress returns a free address on the loopback interface.
func freeAddress(t *testing.T) string {
	ports, err := freeport.Take(1)
	if err != nil {
		t.Fatal(err)
	}
	return fmt.Sprintf("127.0.0.1:%d", ports[0])
}

// run runs a command of the compose file.
func (k *composeKafka) run(command ...string) error {
	args := make([]string, len(command))
	for i, a := range command {
		args[i] = k.ports.Replace(a)
	}
	ctx, cancel := context.WithTimeout(k.t.Context(), composeTimeout)
	defer cancel()
	out, err := exec.CommandContext(ctx, args[0], args[1:]...).CombinedOutput()
	if err != nil {
		return fmt.Errorf("%s: %w: %s", strings.Join(args, " "), err, out)
	}
	return nil
}

// startBroker starts the broker. As Kafka's image does, it turns the variables into properties:
// KAFKA_NODE_ID becomes node.id.
func (k *composeKafka) startBroker(s types.ServiceConfig) {
	t := k.t
	var properties strings.Builder
	for name, value := range s.Environment {
		if name == "KAFKA_HEAP_OPTS" { // for the scripts of the image
			continue
		}
		key, ok := strings.CutPrefix(name, "KAFKA_")
		if !ok {
			t.Errorf("kafka: %s is not a property of Kafka", name)
		}
		v := k.ports.Replace(*value)
		if name == "KAFKA_LOG_DIRS" {
			v = filepath.Join(k.dir, "log")
		}
		fmt.Fprintf(&properties, "%s=%s\n", strings.ToLower(strings.ReplaceAll(key, "_", ".")), v)
	}
	file := filepath.Join(k.dir, "server.properties")
	if err := os.WriteFile(file, []byte(properties.String()), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := k.run(append(k.kafka.Java("kafka.tools.StorageTool"), "format", "--cluster-id", "dGlkZXdpcmUtY29tcG9zZQ", "--config", file)...); err != nil {
		t.Fatal(err)
	}
	var said bytes.Buffer
	java := append(k.kafka.Java("kafka.Kafka"), file)
	broker := exec.Command(java[0], java[1:]...)
	broker.Stdout, broker.Stderr = &said, &said
	if err := child.Begin(broker); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = broker.Process.Kill() // fails only if it has ended
		_ = broker.Wait()
		if t.Failed() {
			t.Logf("the broker said:\n%s", said.String())
		}
	})
}

// startNodes starts the three nodes in this process, and waits until they are ready. Then it sends
// the request that their health check sends.
func (k *composeKafka) startNodes(project *types.Project) []*nodetest.Served {
	t := k.t
	for _, kv := range os.Environ() {
		if name, _, _ := strings.Cut(kv, "="); strings.HasPrefix(name, "TIDEWIRE_") {
			t.Setenv(name, "") // t.Setenv restores it at the end of the test
			_ = os.Unsetenv(name)
		}
	}
	secrets := makeSecrets(t, project, nil)
	k.secrets = secrets
	var nodes []*nodetest.Served
	for _, name := range []string{"n1", "n2", "n3"} {
		for variable, value := range project.Services[name].Environment {
			t.Setenv(variable, strings.Replace(k.ports.Replace(*value), "/secrets", secrets, 1))
		}
		// In its container, each node has ports and a folder of its own. Here, they must differ.
		t.Setenv("TIDEWIRE_LISTEN", "127.0.0.1:0")
		t.Setenv("TIDEWIRE_ADMIN_LISTEN", "127.0.0.1:0")
		t.Setenv("TIDEWIRE_CLUSTER_LISTEN", os.Getenv("TIDEWIRE_CLUSTER_ADVERTISE"))
		t.Setenv("TIDEWIRE_DATA_DIR", filepath.Join(k.dir, name))
		t.Setenv("TIDEWIRE_LOG_LEVEL", "error")
		cfg, err := config.FromEnv()
		if err != nil {
			t.Fatal(err)
		}
		nodes = append(nodes, nodetest.Run(t, cfg))
	}
	for i, n := range nodes {
		n.WaitReady()
		res, err := http.Get("http://" + n.AdminAddr() + "/readyz")
		if err != nil {
			t.Fatal(err)
		}
		_ = res.Body.Close()
		if res.StatusCode != http.StatusOK {
			t.Errorf("n%d: /readyz %s", i+1, res.Status)
		}
	}
	return nodes
}
