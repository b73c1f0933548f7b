package installtest

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/tidewire/tidewire/internal/child"
	"github.com/tidewire/tidewire/internal/freeport"
	"github.com/tidewire/tidewire/internal/wait"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
)

// The Dockerfile builds, and its image runs a node: as its own user, with its entry point, volume
// and health check. buildah does this in a chroot, with no daemon and no registry, so the container
// shares this machine's network, and golang:1.27 is a stand-in made of this machine's Go.
func TestImage(t *testing.T) {
	if os.Getenv("TIDEWIRE_TEST_DEPLOY") != "image" {
		t.Skip("NOT RUN: `make image` runs this test, which needs root and buildah")
	}
	b := &builder{t: t, program: need(t, "buildah", "apt-get install buildah"), dir: t.TempDir()}
	mounts := b.standInForGo()
	build := slices.Concat([]string{"build", "--isolation", "chroot", "--pull-never", "--format", "docker"}, mounts)
	b.run(slices.Concat(build, []string{"--build-arg", "VERSION=v9.8.7", "-t", "node", root})...)
	b.run(slices.Concat(build, []string{"--target", "demo", "-t", "demo", root})...)

	demo := b.container("demo")
	b.run(slices.Concat(demo.enter, []string{"--", demo.name, demo.config("{{index .Entrypoint 0}}"), "-version"})...)

	k := kafkatest.Fake(t)
	k.CreateTopic("chat", 1, nil)
	ports, err := freeport.Take(3)
	if err != nil {
		t.Fatal(err)
	}
	addr := func(i int) string { return fmt.Sprintf("127.0.0.1:%d", ports[i]) }
	node := b.container("node")
	for _, variable := range []string{
		"TIDEWIRE_KAFKA_BROKERS=" + k.Brokers()[0], "TIDEWIRE_KAFKA_TOPICS=chat", "TIDEWIRE_KAFKA_PUBLISH_TOPICS=chat", "TIDEWIRE_CACHE_BYTES=16MiB",
		"TIDEWIRE_LISTEN=" + addr(0), "TIDEWIRE_ADMIN_LISTEN=" + addr(1), "TIDEWIRE_CLUSTER_LISTEN=" + addr(2), "TIDECTL_NODES=" + addr(0),
	} {
		node.enter = append(node.enter, "--env", variable)
	}
	in := func(command ...string) []string { return slices.Concat(node.enter, []string{"--", node.name}, command) }
	if out := b.run(in("tidewire", "version")...); !strings.Contains(out, "v9.8.7") {
		t.Errorf("the version is %s", out)
	}
	health := in(strings.Fields(strings.TrimPrefix(node.config("{{range .Healthcheck.Test}}{{.}} {{end}}"), "CMD "))...)
	if out, err := b.command(health...).CombinedOutput(); err == nil {
		t.Errorf("the health check passes without a node: %s", out)
	}

	log := filepath.Join(b.dir, "node.log")
	process, err := child.Start(b.command(in(node.config("{{index .Entrypoint 0}}"))...), log)
	if err != nil {
		t.Fatal(err)
	}
	defer process.Stop(waitTime)
	said := func() string { text, _ := os.ReadFile(log); return string(text) }
	wait.Until(t, waitTime, func() bool {
		if !process.Running() {
			t.Fatalf("the node has ended: %s", said())
		}
		res, err := http.Get("http://" + addr(1) + "/readyz")
		if err != nil {
			return false
		}
		defer res.Body.Close()
		_, _ = io.Copy(io.Discard, res.Body)
		return res.StatusCode == http.StatusOK
	}, said)
	b.run(health...)
	b.run(in("tidectl", "pub", "-ack", "replicated", "/chat", "from the image")...)
	if out := b.run(in("tidectl", "sub", "-history", "1", "-n", "1", "/chat")...); !strings.Contains(out, "from the image") {
		t.Errorf("the subscriber got %s", out)
	}

	// A new volume of Docker's takes its owner from the image's directory.
	written, err := filepath.Glob(b.dir + "/store/vfs-containers/*/userdata/buildah-volumes/*/meta.json")
	if err != nil || len(written) != 1 {
		t.Fatalf("the volume has %v, %v", written, err)
	}
	for _, file := range append(written, b.run("mount", node.name)+"/data") {
		if info, err := os.Stat(file); err != nil || info.Sys().(*syscall.Stat_t).Uid != 65532 {
			t.Errorf("%s does not belong to the image's user: %v", file, err)
		}
	}
}

// builder runs buildah with a store of its own.
type builder struct {
	t            *testing.T
	program, dir string
}

func (b *builder) command(args ...string) *exec.Cmd {
	store := []string{"--root", b.dir + "/store", "--runroot", b.dir + "/run", "--storage-driver", "vfs"}
	cmd := exec.Command(b.program, append(store, args...)...)
	cmd.Env = append(os.Environ(), "TMPDIR="+b.dir) // for buildah's temporary files
	return cmd
}

// run returns the standard output of a command that has to succeed.
func (b *builder) run(args ...string) string {
	b.t.Helper()
	return output(b.t, b.command(args...))
}

func output(t *testing.T, cmd *exec.Cmd) string {
	t.Helper()
	var said strings.Builder
	cmd.Stderr = &said
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%v: %v\n%s%s", cmd.Args, err, out, &said)
	}
	return strings.TrimSpace(string(out))
}

// standInForGo makes an image under the name golang:1.27, with only a shell, mkdir and the CAs. It
// returns the flags that mount this machine's Go and its caches, so that nothing is downloaded.
func (b *builder) standInForGo() (mounts []string) {
	t := b.t
	download := exec.CommandContext(t.Context(), "go", "mod", "download")
	download.Dir = root
	output(t, download)
	name := b.run("from", "scratch")
	files := []string{"/bin/sh", "/bin/mkdir", "/etc/ssl/certs/ca-certificates.crt"}
	files = append(files, regexp.MustCompile(`(?m)(/\S+) \(0x`).FindAllString(output(t, exec.Command("ldd", "/bin/sh", "/bin/mkdir")), -1)...)
	dir := b.run("mount", name)
	for _, file := range files {
		file = strings.TrimSuffix(file, " (0x")
		output(t, exec.Command("install", "-D", file, dir+file))
	}
	output(t, exec.Command("install", "-d", "-m", "1777", dir+"/tmp"))
	config := []string{"config", "--env", "PATH=/host/GOROOT/bin:/bin", "--env", "GOPROXY=off", "--env", "GOTOOLCHAIN=local"}
	for _, variable := range []string{"GOROOT", "GOMODCACHE", "GOCACHE"} {
		mounts = append(mounts, "--volume", output(t, exec.Command("go", "env", variable))+":/host/"+variable)
		config = append(config, "--env", variable+"=/host/"+variable)
	}
	b.run(append(config, name)...)
	b.run("commit", "--rm", name, "docker.io/library/golang:1.27")
	return mounts
}

// instance is a container of an image, which is not running yet.
type instance struct {
	b           *builder
	image, name string
	enter       []string // the arguments that run a command in it
}

func (b *builder) container(image string) *instance {
	return &instance{b: b, image: image, name: b.run("from", "--pull-never", image), enter: []string{"run", "--isolation", "chroot"}}
}

// config returns a part of the image's configuration.
func (c *instance) config(template string) string {
	return c.b.run("inspect", "--type", "image", "--format", "{{with .Docker.Config}}"+template+"{{end}}", c.image)
}
