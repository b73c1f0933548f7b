package phonetest

import (
	"context"
	"encoding/json"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kfake"

	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/lab/e2e/nodetest"
	"github.com/tidewire/tidewire/lab/e2e/terminal"
)

var readmes = map[language]string{"dart": "clients/dart/README.md", "kotlin": "clients/kotlin/README.md", "swift": "clients/swift/README.md"}

// TestNewcomer installs each library into a new project beside a copy of the repository without
// .git. It takes the command or the dependency from the library's README, and changes nothing in it.
func TestNewcomer(t *testing.T) {
	t.Parallel()
	languages(t)
	kafka := kafkatest.Fake(t, kfake.SeedTopics(2, "orders"))
	for key, item := range map[string]string{"anna/1": "kettle", "anna/2": "teapot", "ben/1": "toaster"} {
		kafkatest.NewProducer(t, kafka.Brokers()).Produce(&kafkatest.Record{Topic: "orders", Key: []byte(key), Value: []byte(text(object{"item": item}))})
	}
	node := nodetest.Start(t, 1, kafka.Brokers(), "orders", "TIDEWIRE_STATE=orders")[0]
	eventually(t, "the orders", func() bool { return hasOrders(node, 2) })
	forEachLanguage(t, func(t *testing.T, l language) {
		var out, errs strings.Builder
		ctx, cancel := context.WithTimeout(t.Context(), 5*waitTime) // it compiles
		defer cancel()
		repository := terminal.Files(t, testdata+"/..")
		cmd := exec.CommandContext(ctx, l.script(), "newcomer", filepath.Dir(repository), "ws://"+node.Client+"/ws")
		cmd.Env = append(os.Environ(), "PRINTED="+terminal.Blocks(t, filepath.Join(repository, readmes[l]), "## Install")[0])
		cmd.Stdout, cmd.Stderr, cmd.WaitDelay = &out, &errs, waitTime
		if err := cmd.Run(); err != nil || out.String() != "/orders/anna/1 kettle\n/orders/anna/2 teapot\n" {
			t.Errorf("%v; it printed:\n%s\n%s", err, &out, &errs)
		}
		nodetest.WantNoAdviceIn(t, errs.String())
	})
}

// hasOrders reports whether the node has this many orders of Anna's.
func hasOrders(node *nodetest.Node, count int) bool {
	answer, err := http.Get("http://" + node.Client + "/state?subject=/orders/anna/*")
	if err != nil {
		return false
	}
	defer answer.Body.Close()
	var records []any
	return json.NewDecoder(answer.Body).Decode(&records) == nil && len(records) == count
}
