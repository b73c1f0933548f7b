//go:build unix

package jstest

import (
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/internal/freeport"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/lab/e2e/terminal"
	"github.com/tidewire/tidewire/server/version"
)

const listScript = `
import { Tidewire } from 'tidewire';

const k = new Tidewire({ nodes: [process.argv[2]] });
k.list('/orders/*').subscribe(({ records }) => {
  console.log('list:', [...records.values()].map((m) => m.subject + '=' + m.value.state).sort().join(' '));
});
`

// The server of a release's archive and the release's packed client show a list and its change, in
// a directory that knows nothing of the source. The release is built in a folder without .git.
// TestDebianPackage installs the deb, and TestNewcomer of phonetest the Kotlin library.
func TestReleaseShowsAList(t *testing.T) {
	needNode(t)
	if runtime.GOOS != "linux" {
		t.Skip("NOT RUN: make release needs GNU's tools")
	}
	out, dir := t.TempDir(), t.TempDir()
	env := terminal.Env("npm_config_prefer_offline=true", "OUT="+out)
	terminal.Start(t, terminal.Files(t, root), env, "make release KOTLIN= PACKAGERS= PLATFORMS=linux/"+runtime.GOARCH).Output(t)

	write(t, filepath.Join(dir, "package.json"), `{"private":true}`)
	write(t, filepath.Join(dir, "list.mjs"), listScript)
	versions := terminal.Start(t, dir, env, `
		tar -xzf "$OUT"/tidewire_*.tar.gz --strip-components 1
		npm install --silent --offline "$OUT"/tidewire-*.tgz
		./tidewire version
		node -p "'v' + require('tidewire/package.json').version"`).Output(t)
	server, client, _ := strings.Cut(strings.TrimSpace(versions), "\n")
	if server != client || server != "v"+version.Number {
		t.Errorf("the server is %s and the client %s; want both to be v%s", server, client, version.Number)
	}

	kafka := kafkatest.Fake(t)
	if err := kafkatest.Admin(kafka.Brokers()).CreateTopic(t.Context(), "orders", 1, 1, map[string]string{"cleanup.policy": "compact"}); err != nil {
		t.Fatal(err)
	}
	producer := kafkatest.NewProducer(t, kafka.Brokers())
	order := func(key, state string) {
		producer.Produce(&kafkatest.Record{Topic: "orders", Key: []byte(key), Value: fmt.Appendf(nil, `{"state":%q}`, state)})
	}
	order("1", "new")
	order("2", "paid")

	ports, err := freeport.Take(3)
	if err != nil {
		t.Fatal(err)
	}
	addr := func(i int) string { return fmt.Sprintf("127.0.0.1:%d", ports[i]) }
	node := terminal.Start(t, dir, terminal.Env(
		"TIDEWIRE_KAFKA_BROKERS="+strings.Join(kafka.Brokers(), ","), "TIDEWIRE_KAFKA_TOPICS=orders", "TIDEWIRE_DATA_DIR="+t.TempDir(),
		"TIDEWIRE_LISTEN="+addr(0), "TIDEWIRE_ADMIN_LISTEN="+addr(1), "TIDEWIRE_CLUSTER_LISTEN="+addr(2),
	), `./tidewire & until ./tidewire healthcheck --ready; do kill -0 $!; sleep 0.2; done; echo ready; wait`)
	node.Until(t, `^ready$`, 1)

	app := terminal.Start(t, dir, env, "exec node list.mjs "+addr(0))
	app.Until(t, `^list: /orders/1=new /orders/2=paid$`, 1)
	order("1", "sent")
	app.Until(t, `^list: /orders/1=sent /orders/2=paid$`, 1)
}

// A release whose tag is not the source's number would ship clients and a chart that call
// themselves by another version.
func TestReleaseRefusesAnotherVersionsTag(t *testing.T) {
	needNode(t)
	if runtime.GOOS != "linux" {
		t.Skip("NOT RUN: make release needs GNU's tools")
	}
	out := t.TempDir()
	said := terminal.Start(t, terminal.Copy(t, root), terminal.Env("OUT="+out), `
		git -c tag.gpgsign=false tag v99.0.0
		if make release KOTLIN= PACKAGERS= PLATFORMS=linux/`+runtime.GOARCH+` 2>&1; then exit 1; fi`).Output(t)
	if want := "the tag is v99.0.0, but the source is " + version.Number; !strings.Contains(said, want) {
		t.Errorf("make release does not say %q:\n%s", want, said)
	}
	if made, err := os.ReadDir(out); err != nil || len(made) > 0 {
		t.Errorf("it has made %v (%v)", made, err)
	}
}
