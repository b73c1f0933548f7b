package kafkatest

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/base64"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"
)

// Environment variables that select the Kafka for tests; see the package comment.
const (
	envBrokers  = "TIDEWIRE_TEST_BROKERS"
	envMode     = "TIDEWIRE_TEST_KAFKA"
	envVersions = "TIDEWIRE_TEST_KAFKA_VERSIONS"
)

// External is the only element of [Versions] if TIDEWIRE_TEST_BROKERS names a running cluster,
// whose version we cannot choose.
const External = "external"

// fetchTimeout limits the download of the jars, which happens once on each machine.
const fetchTimeout = 5 * time.Minute

// Versions returns the Kafka versions that a test should run against, as values for
// [Options.Version]: "3.9" and "4", or the versions in TIDEWIRE_TEST_KAFKA_VERSIONS, or [External].
func Versions() []string {
	if os.Getenv(envBrokers) != "" {
		return []string{External}
	}
	if v := splitList(os.Getenv(envVersions)); len(v) > 0 {
		return v
	}
	return []string{"3.9", "4"}
}

// EachVersion runs f as a subtest for each of [Versions], one after the other.
func EachVersion(t *testing.T, f func(t *testing.T, version string)) {
	t.Helper()
	for _, v := range Versions() {
		t.Run("kafka-"+v, func(t *testing.T) { f(t, v) })
	}
}

// splitList splits a comma-separated list and leaves out empty items.
func splitList(s string) []string {
	var out []string
	for p := range strings.SplitSeq(s, ",") {
		if p = strings.TrimSpace(p); p != "" {
			out = append(out, p)
		}
	}
	return out
}

// source has the files of a Kafka version.
//
// Either jars or image is set. Each test binary creates one source for each version, and shares it.
type source struct {
	version string // as in Options.Version
	jars    string // folder of jars, for the local JVM
	java    string // the JVM's launcher
	archive string // class data sharing archive of java and jars, see archive.go
	image   string // Docker image

	mu         sync.Mutex
	bootstrap  *checkpoint // created on first use
	bootstrapE error
}

// release returns the number of the release, if it is known.
func (s *source) release() string {
	if s.jars != "" {
		return filepath.Base(s.jars)
	}
	_, tag, _ := strings.Cut(s.image, ":")
	return tag
}

var sources struct {
	sync.Mutex
	by map[string]*source
}

// errNoKafka: this machine cannot run a real Kafka. The wrapped errors say why.
var errNoKafka = errors.New("no real Kafka")

// findSource returns the source of a version. If there is none, the error wraps errNoKafka.
func findSource(version string) (*source, error) {
	sources.Lock()
	defer sources.Unlock()
	if s := sources.by[version]; s != nil {
		return s, nil
	}
	s, err := lookForSource(version)
	if err != nil {
		return nil, err
	}
	if sources.by == nil {
		sources.by = make(map[string]*source)
	}
	sources.by[version] = s
	return s, nil
}

func lookForSource(version string) (*source, error) {
	scripts, err := scriptDir()
	if err != nil {
		return nil, err
	}
	return lookWith(scripts, version)
}

func lookWith(scripts, version string) (*source, error) {
	java, jvmErr := exec.LookPath("java")
	if jvmErr == nil {
		jars, err := fetchJars(scripts, version)
		if err == nil {
			return &source{version: version, jars: jars, java: java, archive: archiveFile(java, jars)}, nil
		}
		jvmErr = err
	}
	image, dockerErr := dockerImage(scripts, version)
	if dockerErr == nil {
		return &source{version: version, image: image}, nil
	}
	return nil, fmt.Errorf("%w: version %s from a JVM and Maven: %w; from Docker: %w",
		errNoKafka, version, jvmErr, dockerErr)
}

// scriptDir finds testdata/kafka. It starts in the working directory, which for a test is its
// package's folder, and goes up to the module's root.
func scriptDir() (string, error) {
	dir, err := os.Getwd()
	if err != nil {
		return "", fmt.Errorf("find testdata/kafka: %w", err)
	}
	for {
		p := filepath.Join(dir, "testdata", "kafka")
		if _, err := os.Stat(filepath.Join(p, "get-kafka.sh")); err == nil {
			return p, nil
		}
		up := filepath.Dir(dir)
		if up == dir {
			return "", errors.New("find testdata/kafka: not in a folder of the Tidewire module")
		}
		dir = up
	}
}

// fetchJars runs get-kafka.sh.
func fetchJars(scripts, version string) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), fetchTimeout)
	defer cancel()
	var stdout, stderr bytes.Buffer
	cmd := exec.CommandContext(ctx, filepath.Join(scripts, "get-kafka.sh"), version)
	cmd.Stdout, cmd.Stderr = &stdout, &stderr
	cmd.WaitDelay = time.Second
	if err := cmd.Run(); err != nil {
		return "", fmt.Errorf("%w: %s", err, strings.TrimSpace(stderr.String()))
	}
	return strings.TrimSpace(stdout.String()), nil
}

// dockerImage returns the image of a version, if a Docker daemon answers and has the image or can
// pull it.
func dockerImage(scripts, version string) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), fetchTimeout)
	defer cancel()
	if out, err := exec.CommandContext(ctx, "docker", "version", "--format", "{{.Server.Version}}").CombinedOutput(); err != nil {
		return "", fmt.Errorf("no Docker daemon answers: %w: %s", err, firstLine(out))
	}
	pinned, err := os.ReadFile(filepath.Join(scripts, "versions"))
	if err != nil {
		return "", err
	}
	releases := []string{version}
	for line := range strings.Lines(string(pinned)) {
		if f := strings.Fields(line); len(f) > 1 && f[0] == version {
			releases = f[1:]
		}
	}
	var last error
	for _, r := range releases {
		image := "apache/kafka:" + r
		if exec.CommandContext(ctx, "docker", "image", "inspect", image).Run() == nil {
			return image, nil
		}
		out, err := exec.CommandContext(ctx, "docker", "pull", "--quiet", image).CombinedOutput()
		if err == nil {
			return image, nil
		}
		last = fmt.Errorf("pull %s: %w: %s", image, err, firstLine(out))
	}
	return "", last
}

func firstLine(b []byte) string {
	line, _, _ := strings.Cut(strings.TrimSpace(string(b)), "\n")
	return line
}

// jvmFlags make a JVM start faster and use less memory, for a short life.
var jvmFlags = []string{
	"-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-XX:CompileThresholdScaling=0.5", "-Xshare:auto", "-Xmx384m", "-XX:-UsePerfData",
	"-Djava.net.preferIPv4Stack=true", "-Djava.awt.headless=true",
	"-Dorg.slf4j.simpleLogger.showDateTime=true",
	"-Dorg.slf4j.simpleLogger.dateTimeFormat=HH:mm:ss.SSS",
	// Hundreds of lines of settings at each start would hide other messages.
	"-Dorg.slf4j.simpleLogger.log.org.apache.kafka.common.config.AbstractConfig=warn",
	"-Dorg.slf4j.simpleLogger.log.kafka.server.KafkaConfig=warn",
}

// logLevel returns the JVM flag for the lowest level of messages on stderr.
func logLevel(level string) string { return "-Dorg.slf4j.simpleLogger.defaultLogLevel=" + level }

// command returns the command that runs a Java class of this Kafka. The class can read and write
// files in dir. name is for the Docker container, if there is one, and may be empty. flags are for
// the JVM.
func (s *source) command(ctx context.Context, dir, name string, flags []string, class string, args ...string) *exec.Cmd {
	java := append(slices.Clone(jvmFlags), flags...)
	if s.image == "" {
		// Glob fails only for an invalid pattern.
		jars, _ := filepath.Glob(filepath.Join(s.jars, "*.jar"))
		java = append(java, "-cp", strings.Join(jars, string(filepath.ListSeparator)), class)
		return exec.CommandContext(ctx, s.java, append(java, args...)...)
	}
	run := []string{
		"run", "--rm", "--network=host",
		fmt.Sprintf("--user=%d:%d", os.Getuid(), os.Getgid()),
		"--volume=" + dir + ":" + dir, "--workdir=" + dir,
	}
	if name != "" {
		run = append(run, "--name="+name)
	}
	run = append(run, "--entrypoint=java", s.image)
	java = append(java, "-cp", "/opt/kafka/libs/*", class)
	return exec.CommandContext(ctx, "docker", append(append(run, java...), args...)...)
}

// checkpoint is the file in a newly formatted metadata folder with the feature levels of the
// release. Up to Kafka 4.3 it is bootstrap.checkpoint, and from 4.4 on a snapshot of the metadata
// partition.
type checkpoint struct {
	name    string // relative to the folder
	content []byte
}

// findCheckpoint finds the checkpoint in a folder.
func findCheckpoint(dir string) (*checkpoint, error) {
	for _, pattern := range []string{"*.checkpoint", "__cluster_metadata-0/*.checkpoint"} {
		found, _ := filepath.Glob(filepath.Join(dir, pattern)) // fails only for an invalid pattern
		if len(found) != 1 {
			continue
		}
		content, err := os.ReadFile(found[0])
		if err != nil {
			return nil, err
		}
		name, err := filepath.Rel(dir, found[0])
		return &checkpoint{name, content}, err
	}
	return nil, fmt.Errorf("there is no checkpoint of the metadata in the formatted folder %s: has this release of Kafka another layout?", dir)
}

// write writes the checkpoint to another node's folder.
func (c *checkpoint) write(dir string) error {
	file := filepath.Join(dir, c.name)
	if err := os.MkdirAll(filepath.Dir(file), 0o700); err != nil {
		return err
	}
	return os.WriteFile(file, c.content, 0o600)
}

// propertiesFile is the name of the file with the properties in a broker's folder.
const propertiesFile = "server.properties"

// layOut makes dir the folder of the broker with this id. It writes the same files as StorageTool,
// with the node's identity and the feature levels of the release, and also the properties. Their
// log.dirs must be dir/log.
func (s *source) layOut(dir, cluster string, id int, properties string) error {
	checkpoint, err := s.bootstrapCheckpoint(properties)
	if err != nil {
		return err
	}
	logs := filepath.Join(dir, "log")
	if err := os.MkdirAll(logs, 0o700); err != nil {
		return err
	}
	var directory [16]byte
	_, _ = rand.Read(directory[:]) // never fails
	meta := fmt.Sprintf("version=1\ncluster.id=%s\nnode.id=%d\ndirectory.id=%s\n",
		cluster, id, base64.RawURLEncoding.EncodeToString(directory[:]))
	for file, content := range map[string][]byte{
		filepath.Join(dir, propertiesFile):     []byte(properties),
		filepath.Join(logs, "meta.properties"): []byte(meta),
	} {
		if err := os.WriteFile(file, content, 0o600); err != nil {
			return err
		}
	}
	return checkpoint.write(logs)
}

// broker returns the command that runs the broker of a folder from layOut. For the other parameters
// see command.
func (s *source) broker(ctx context.Context, dir, shared, name string, flags []string) *exec.Cmd {
	cmd := s.command(ctx, shared, name, append([]string{logLevel("info")}, flags...), "kafka.Kafka", filepath.Join(dir, propertiesFile))
	cmd.Dir = dir
	return cmd
}

// bootstrapCheckpoint returns the file that StorageTool writes to a newly formatted metadata
// folder. It is the same for every node of every cluster, and starting a JVM takes long. So the
// tool runs once for each version, and the result is stored in the folder of the jars.
func (s *source) bootstrapCheckpoint(properties string) (*checkpoint, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.bootstrap != nil || s.bootstrapE != nil {
		return s.bootstrap, s.bootstrapE
	}
	kept := filepath.Join(s.jars, "formatted")
	if s.jars != "" {
		if c, err := findCheckpoint(kept); err == nil && len(c.content) > 0 {
			s.bootstrap = c
			return c, nil
		}
	}
	s.bootstrap, s.bootstrapE = s.format(properties)
	if s.jars != "" && s.bootstrapE == nil {
		// The folder is renamed into place, because other test binaries may do the same now. If
		// that fails, they run the tool themselves.
		part := fmt.Sprintf("%s.%d", kept, os.Getpid())
		if s.bootstrap.write(part) != nil || os.Rename(part, kept) != nil {
			_ = os.RemoveAll(part)
		}
	}
	return s.bootstrap, s.bootstrapE
}

func (s *source) format(properties string) (*checkpoint, error) {
	dir, err := os.MkdirTemp("", "tidewire-kafka-format-")
	if err != nil {
		return nil, err
	}
	defer func() { _ = os.RemoveAll(dir) }()
	logs := filepath.Join(dir, "log")
	file := filepath.Join(dir, propertiesFile)
	// If a key appears twice, the last value counts.
	if err := os.WriteFile(file, []byte(properties+"\nlog.dirs="+logs+"\n"), 0o600); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(context.Background(), toolTimeout)
	defer cancel()
	out, err := s.command(ctx, dir, "", []string{logLevel("warn")}, "kafka.tools.StorageTool",
		"format", "--cluster-id", clusterID, "--config", file).CombinedOutput()
	if err != nil {
		return nil, fmt.Errorf("format storage: %w: %s", err, out)
	}
	return findCheckpoint(logs)
}
