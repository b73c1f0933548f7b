package phonetest

import (
	"context"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kfake"

	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/lab/e2e/nodetest"
	"github.com/tidewire/tidewire/lab/e2e/terminal"
)

// examples are the programs around the first example of each README.
var examples = map[language]string{
	"dart":   "testdata/phones/dart/example.dart",
	"kotlin": "clients/kotlin/src/test/kotlin/Example.kt",
	"swift":  "testdata/phones/swift/Example.swift",
}

// TestFirstExamplesAreCompiled compares the first example of each README with the program that TestFirstExamples runs.
// Only the node's address and the indentation may differ.
func TestFirstExamplesAreCompiled(t *testing.T) {
	t.Parallel()
	address := regexp.MustCompile(`['"]wss://live\.example\.com/ws['"]`)
	indentation := regexp.MustCompile(`(?m)^ +`)
	for l, file := range examples {
		source, err := os.ReadFile(testdata + "/../" + file)
		if err != nil {
			t.Fatal(err)
		}
		_, want, _ := strings.Cut(string(source), "// The README begins here.\n")
		want, _, _ = strings.Cut(want, "// The README ends here.")
		got := address.ReplaceAllString(terminal.Blocks(t, testdata+"/../"+readmes[l], "## Use")[0], "node")
		if indentation.ReplaceAllString(got, "") != indentation.ReplaceAllString(want, "") {
			t.Errorf("the first example of %s is not that of %s:\n%s", readmes[l], file, want)
		}
	}
}

// TestFirstExamples runs the first example of each README. It must show an order and its own message, and then end.
func TestFirstExamples(t *testing.T) {
	t.Parallel()
	forEachLanguage(t, func(t *testing.T, l language) {
		kafka := kafkatest.Fake(t, kfake.SeedTopics(2, "orders", "chat"))
		order := text(object{"item": "teapot", "state": "open"})
		kafkatest.NewProducer(t, kafka.Brokers()).Produce(&kafkatest.Record{Topic: "orders", Key: []byte("anna/1"), Value: []byte(order)})
		node := nodetest.Start(t, 1, kafka.Brokers(), "orders,chat", "TIDEWIRE_STATE=orders")[0]
		eventually(t, "the order", func() bool { return hasOrders(node, 1) })

		var out, errs strings.Builder
		ctx, cancel := context.WithTimeout(t.Context(), waitTime)
		defer cancel()
		cmd := exec.CommandContext(ctx, l.script(), "example", "ws://"+node.Client+"/ws", t.TempDir())
		cmd.Stdout, cmd.Stderr, cmd.WaitDelay = &out, &errs, waitTime
		want := "teapot hello\n"
		if l == "dart" { // Its example also publishes an order through the list.
			want = "teapot kettle hello\n"
		}
		if err := cmd.Run(); err != nil || out.String() != want {
			t.Errorf("%v; it printed:\n%s\n%s", err, &out, &errs)
		}
		nodetest.WantNoAdviceIn(t, errs.String())
	})
}
