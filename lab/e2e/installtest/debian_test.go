package installtest

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/tidewire/tidewire/internal/child"
	"github.com/tidewire/tidewire/internal/freeport"
	"github.com/tidewire/tidewire/internal/wait"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
)

const waitTime = 2 * time.Minute

// machine is a new Debian with systemd.
type machine struct {
	t   *testing.T
	dir string
	pid string // of its systemd
}

// The package works as its users need it, on a new Debian with a real Kafka. The test installs it,
// starts it too early, follows the comments in its file of settings, lets a client publish and
// subscribe, installs it again and removes it. It runs only with TIDEWIRE_TEST_DEPLOY=package, and
// needs root and mmdebstrap.
func TestDebianPackage(t *testing.T) {
	m := boot(t)
	k := kafkatest.Start(t, kafkatest.Options{Version: "4"})
	k.CreateTopic("chat", 2, nil)
	deb, version := release(t)
	if err := exec.Command("cp", deb, m.dir+"/tidewire.deb").Run(); err != nil {
		t.Fatal(err)
	}

	// The user or the group may exist before. The rest of the test has a user from another group.
	for _, before := range []string{"true", "groupadd --system tidewire"} {
		m.run(before + `; dpkg -i /tidewire.deb; test "$(id -gn tidewire)" = tidewire; dpkg --purge tidewire; userdel tidewire`)
	}
	m.run("! getent group tidewire && useradd --system --gid nogroup tidewire")
	if out := m.run("dpkg -i /tidewire.deb"); !strings.Contains(out, "edit /etc/tidewire/tidewire.env, then: systemctl enable --now tidewire") {
		t.Errorf("the package does not say what to do: %s", out)
	}
	if out := m.run("tidewire -version"); out != version+"\n" {
		t.Errorf("tidewire -version says %s, and the release %s", out, version)
	}
	if out := m.run("systemd-analyze verify tidewire.service 2>&1"); out != "" {
		t.Errorf("the unit: %s", out)
	}

	// Without settings, the service ends, is not started again, and logs what is missing.
	m.run("systemctl start tidewire")
	m.until("systemctl is-failed tidewire")
	m.run("journalctl --sync; journalctl -u tidewire | grep TIDEWIRE_KAFKA_BROKERS")

	ports, err := freeport.Take(3)
	if err != nil {
		t.Fatal(err)
	}
	addr := func(i int) string { return fmt.Sprintf("127.0.0.1:%d", ports[i]) }
	m.run("echo 0123456789abcdef0123456789abcdef | install -m 640 -g tidewire /dev/stdin /etc/tidewire/cluster-secret")
	file := filepath.Join(m.dir, "etc/tidewire/tidewire.env")
	b, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	settings := string(b)
	for name, value := range map[string]string{
		"KAFKA_BROKERS": strings.Join(k.Brokers(), ","), "KAFKA_TOPICS": "chat", "KAFKA_PUBLISH_TOPICS": "chat", "LISTEN": addr(0),
		"CLUSTER_SECRET_FILE": "/etc/tidewire/cluster-secret",
	} {
		line := regexp.MustCompile(`(?m)^#?TIDEWIRE_` + name + `=.*$`)
		if len(line.FindAllString(settings, -1)) != 1 {
			t.Errorf("tidewire.env does not have TIDEWIRE_%s once", name)
		}
		settings = line.ReplaceAllString(settings, "TIDEWIRE_"+name+"="+value)
	}
	settings += fmt.Sprintf("TIDEWIRE_ADMIN_LISTEN=%s\nTIDEWIRE_CLUSTER_LISTEN=%s\nTIDEWIRE_CACHE_BYTES=16MiB\nTIDEWIRE_AUDIT=file:/var/log/tidewire/audit.jsonl\n", addr(1), addr(2))
	write := func(text string) {
		if err := os.WriteFile(file, []byte(text), 0o640); err != nil {
			t.Fatal(err)
		}
	}

	// The file's own command checks what the service will get. A shell would take the line with export.
	check := regexp.MustCompile(`(?m)^# +sudo (.* tidewire check)$`).FindStringSubmatch(settings)
	if check == nil {
		t.Fatal("tidewire.env does not say how to check it")
	}
	write(strings.Replace(settings, "\nTIDEWIRE_KAFKA_TOPICS=", "\nexport TIDEWIRE_KAFKA_TOPICS=", 1))
	if out, err := m.try(check[1]); err == nil || !strings.Contains(out, "TIDEWIRE_KAFKA_TOPICS") {
		t.Errorf("the check accepts a line that systemd ignores: %v\n%s", err, out)
	}
	write(settings)
	m.run(check[1])
	m.run("systemctl enable --now tidewire")
	m.until("TIDECTL_ADMIN=" + addr(1) + " tidectl status")

	got := m.run("export TIDECTL_NODES=" + addr(0) + `
		tidectl sub -n 2 '/chat/*' >/tmp/got & sub=$!
		while kill -0 $sub 2>/dev/null; do tidectl pub /chat/room '"served"' >/dev/null || true; sleep 0.2; done
		wait $sub; cat /tmp/got`)
	if strings.Count(got, "served") != 2 {
		t.Errorf("a client got %s", got)
	}
	m.until("test -s /var/log/tidewire/audit.jsonl")

	// The queue of new connections is as long as the kernel allows.
	m.run(fmt.Sprintf(`ss -ltnH 'sport = :%d' | grep " $(cat /proc/sys/net/core/somaxconn) "`, ports[0]))

	// SIGQUIT ends a Go program as a panic does. Then systemd starts the node again.
	pid := m.run("systemctl show -P MainPID tidewire")
	m.run("systemctl kill -s QUIT tidewire")
	m.until("now=$(systemctl show -P MainPID tidewire); test $now != 0 -a $now != " + pid)
	m.until("TIDECTL_ADMIN=" + addr(1) + " tidectl status")

	pid = m.run("systemctl show -P MainPID tidewire")
	if out := m.run("dpkg -i /tidewire.deb"); !strings.Contains(out, "systemctl restart tidewire, when the others are ready") {
		t.Errorf("an upgrade says: %s", out)
	}
	if now := m.run("systemctl show -P MainPID tidewire; cat /etc/tidewire/tidewire.env"); now != pid+settings {
		t.Errorf("after an upgrade another process runs, or the settings are gone:\n%s", now)
	}
	m.run("systemctl restart tidewire")
	m.until("TIDECTL_ADMIN=" + addr(1) + " tidectl status")
	m.run("dpkg --remove tidewire && ! systemctl is-active tidewire && test -e /etc/tidewire/tidewire.env -a -e /var/lib/tidewire")
}

// boot installs a minimal Debian into a folder, and starts it.
func boot(t *testing.T) *machine {
	t.Helper()
	if os.Getenv("TIDEWIRE_TEST_DEPLOY") != "package" {
		t.Skip("NOT RUN: TIDEWIRE_TEST_DEPLOY=package installs the package on a new Debian, which takes minutes")
	}
	if os.Geteuid() != 0 {
		t.Fatal("only root can start another system")
	}
	mmdebstrap := need(t, "mmdebstrap", "apt-get install mmdebstrap")
	m := &machine{t: t, dir: filepath.Join(t.TempDir(), "debian")}
	install := exec.CommandContext(t.Context(), mmdebstrap, "--quiet", "--variant=essential", "--include=systemd,dbus,passwd,iproute2", "--dpkgopt=force-unsafe-io",
		"--dpkgopt=path-exclude=/usr/share/locale/*", "bookworm", m.dir)
	if out, err := install.CombinedOutput(); err != nil {
		t.Fatalf("mmdebstrap: %v\n%s", err, out)
	}
	var said bytes.Buffer
	systemd := exec.Command("./boot.sh", m.dir)
	systemd.Stdout, systemd.Stderr = &said, &said
	if err := child.Begin(systemd); err != nil {
		t.Fatal(err)
	}
	ended := make(chan struct{})
	go func() { _ = systemd.Wait(); close(ended) }()
	t.Cleanup(func() {
		if t.Failed() {
			out, _ := m.try("journalctl --no-pager -n 100")
			t.Logf("its log:\n%s", out)
		}
		_ = systemd.Process.Signal(syscall.SIGTERM) // fails only if it has ended
		<-ended
	})
	wait.Until(t, waitTime, func() bool {
		select {
		case <-ended:
			t.Fatalf("systemd ended: %s", said.String())
		default:
		}
		m.pid = childOf(childOf(strconv.Itoa(systemd.Process.Pid))) // the first child is unshare, and its child is systemd
		out, _ := m.try("systemctl is-system-running")
		return out == "running\n" || out == "degraded\n"
	}, func() string { return "systemd starts. It said: " + said.String() })
	return m
}

func childOf(pid string) string {
	children, _ := os.ReadFile("/proc/" + pid + "/task/" + pid + "/children")
	return strings.TrimSpace(string(children))
}

// try runs commands on the machine, as root.
func (m *machine) try(script string) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), waitTime)
	defer cancel()
	cmd := exec.CommandContext(ctx, "nsenter", "-t", m.pid, "--all", "sh", "-ec", script)
	cmd.Env, cmd.WaitDelay = []string{"PATH=/usr/sbin:/usr/bin:/sbin:/bin", "TERM=dumb"}, time.Second
	out, err := cmd.CombinedOutput()
	return string(out), err
}

func (m *machine) run(script string) string {
	m.t.Helper()
	out, err := m.try(script)
	if err != nil {
		m.t.Fatalf("%s: %v\n%s", script, err, out)
	}
	return out
}

func (m *machine) until(script string) {
	m.t.Helper()
	last := ""
	wait.Until(m.t, waitTime, func() bool {
		out, err := m.try(script)
		last = out
		return err == nil
	}, func() string { return script + ": " + last })
}

// release builds a release for this machine, and returns the package and its version.
func release(t *testing.T) (deb, version string) {
	t.Helper()
	dir := t.TempDir()
	build := exec.CommandContext(t.Context(), "make", "-C", root, "release", "PLATFORMS=linux/"+runtime.GOARCH, "OUT="+dir)
	build.Env = append(os.Environ(), "MAKEFLAGS=") // not those of the `make` that runs this test
	out, err := build.CombinedOutput()
	if err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	if found := regexp.MustCompile(`(?m)^Tidewire (v\S+)$`).FindSubmatch(out); found != nil {
		version = string(found[1])
	}
	for _, pattern := range []string{"*.deb", "*.rpm", "*_linux_*.tar.gz", "tidewire-*.tgz", "tidewire-*.jar", "tidewire-*.pom", "*.cdx.json", "SHA256SUMS"} {
		if found, err := filepath.Glob(filepath.Join(dir, pattern)); err != nil || len(found) != 1 {
			t.Errorf("a release has %d %s", len(found), pattern)
		}
	}
	found, _ := filepath.Glob(filepath.Join(dir, "*.deb"))
	return found[0], version
}
