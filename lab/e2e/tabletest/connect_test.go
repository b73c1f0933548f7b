package tabletest

import (
	"bytes"
	"encoding/json"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/lab/e2e/nodetest"
)

// connect is the address of a Kafka Connect that ends with the test.
type connect string

func startConnect(t *testing.T, brokers []string) connect {
	t.Helper()
	dir, url := t.TempDir(), "http://127.0.0.1:"+freePort(t)
	settings := strings.Join([]string{
		"bootstrap.servers=" + strings.Join(brokers, ","), "listeners=" + url, "plugin.discovery=service_load",
		"offset.storage.file.filename=" + filepath.Join(dir, "offsets"), "task.shutdown.graceful.timeout.ms=60000",
		"key.converter=org.apache.kafka.connect.json.JsonConverter", "value.converter=org.apache.kafka.connect.json.JsonConverter",
	}, "\n")
	file := filepath.Join(dir, "worker.properties")
	if err := os.WriteFile(file, []byte(settings), 0o600); err != nil {
		t.Fatal(err)
	}
	nodetest.Program(t, "Kafka Connect", exec.Command(runner, "connect", file))
	return connect(url)
}

// resume resumes a stopped connector, and waits until it has its task.
//
// A standalone Connect can deadlock if the next connector is resumed before that. The request locks the
// store of configurations and then the herder, while the thread that makes tasks locks them the other
// way round.
func (c connect) resume(t *testing.T, name string) {
	t.Helper()
	c.must(t, "PUT", "/connectors/"+name+"/resume", nil)
	eventually(t, "the task of "+name, func() bool {
		// This request takes the herder's lock, so a task shows only when that thread is done.
		var tasks []json.RawMessage
		err := json.Unmarshal([]byte(c.must(t, "GET", "/connectors/"+name+"/tasks", nil)), &tasks)
		return err == nil && len(tasks) > 0
	})
}

// connectClient gives up on a Connect that hangs, so that the test fails and shows its log.
var connectClient = &http.Client{Timeout: 2 * time.Minute}

// must repeats a request until it succeeds, and returns the answer. Connect refuses requests while it
// starts or stops a task.
func (c connect) must(t *testing.T, method, path string, body any) string {
	t.Helper()
	text, err := json.Marshal(body)
	if err != nil {
		t.Fatal(err)
	}
	if method == "GET" {
		text = nil
	}
	last := ""
	defer func() {
		if t.Failed() {
			t.Log("Connect's last answer: ", last)
		}
	}()
	eventually(t, method+" "+path, func() bool {
		q, err := http.NewRequestWithContext(t.Context(), method, string(c)+path, bytes.NewReader(text))
		if err != nil {
			t.Fatal(err)
		}
		q.Header.Set("Content-Type", "application/json")
		q.Close = true
		resp, err := connectClient.Do(q)
		if err != nil {
			last = err.Error()
			return false
		}
		defer resp.Body.Close()
		answer, _ := io.ReadAll(resp.Body)
		last = string(answer)
		return resp.StatusCode < 300
	})
	return last
}
