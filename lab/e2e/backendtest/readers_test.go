package backendtest

import (
	"context"
	"os"
	"os/exec"
	"testing"

	"github.com/twmb/franz-go/pkg/kfake"

	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/lab/e2e/nodetest"
)

// Python's libraries assume Latin-1 for a stream without a charset, and pass on an event without data.
func TestPythonReadsEventStreams(t *testing.T) {
	python := pythonBackend(t)[0]
	nodes := nodetest.Start(t, 1, kafkatest.Fake(t, kfake.SeedTopics(1, "weather")).Brokers(), "weather")
	ctx, cancel := context.WithTimeout(t.Context(), waitTime)
	defer cancel()
	script := exec.CommandContext(ctx, python, root+"testdata/backends/readers.py", "http://"+nodetest.Addresses(nodes)[0])
	script.Env = append(os.Environ(), "PYTHONIOENCODING=utf-8", "PYTHONWARNINGS=ignore", "no_proxy=*")
	out, err := script.CombinedOutput()
	const want = "requests Köln\nsseclient Köln\nresumed Łódź\nhttpx-sse Köln\nhistory Köln\n"
	if err != nil || string(out) != want {
		t.Errorf("%v: %s", err, out)
	}
}
