package sdktest

import (
	"bufio"
	"io"
	"os"
	"os/exec"
	"slices"
	"testing"
	"time"

	"github.com/tidewire/tidewire/internal/child"
	"github.com/tidewire/tidewire/internal/testutil/printed"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/lab/e2e/nodetest"
)

// The programs in the folder examples print records if they are started as their first lines say.
// The one for Android misses nothing that came while it was in the background.
func TestExamples(t *testing.T) {
	t.Parallel()
	usable := installed(t)
	kafka := fake(t)
	topic := kafkatest.Topic(t)
	kafka.CreateTopic(topic, 1, nil)
	nodes := nodetest.Start(t, 3, kafka.Brokers(), topic)
	producer := kafkatest.NewProducer(t, kafka.Brokers())
	subscriptions := func() (n int64) {
		for _, s := range nodes[0].Sessions() {
			n += int64(s.Subscriptions)
		}
		return n
	}
	for name, file := range map[string]string{"java": "LiveData.java", "python": "live_data.py"} {
		t.Run(name, func(t *testing.T) {
			if !slices.ContainsFunc(usable, func(s sdk) bool { return s.name == name }) {
				t.Skip("NOT RUN: this SDK is not installed")
			}
			eventually(t, "the last program's subscription to end", func() bool { return subscriptions() == 0 })
			cmd := exec.Command(runner, name, "ws://"+nodes[0].Client+"/connection/websocket", "/"+topic+"/"+name)
			cmd.Env = append(os.Environ(), "SDK_PROGRAM=../../../examples/"+file)
			errs := &printed.Text{}
			cmd.Stderr = errs
			stdin, err := cmd.StdinPipe()
			if err != nil {
				t.Fatal(err)
			}
			stdout, err := cmd.StdoutPipe()
			if err != nil {
				t.Fatal(err)
			}
			if err := child.Begin(cmd); err != nil {
				t.Fatal(err)
			}
			defer func() {
				_ = cmd.Process.Kill()
				_ = cmd.Wait()
				if t.Failed() {
					t.Logf("%s said:\n%s", file, errs.Tail(40))
				}
			}()
			write := func(value string) {
				producer.Produce(&kafkatest.Record{Topic: topic, Key: []byte(name), Value: []byte(value)})
			}
			printed := make(chan string, 16) // more than the test writes
			go func() {
				defer close(printed)
				for out := bufio.NewScanner(stdout); out.Scan(); {
					printed <- out.Text()
				}
			}()
			next := func() string {
				select {
				case line := <-printed:
					return line
				case <-time.After(waitTime):
					t.Fatal("nothing is printed")
					return ""
				}
			}
			eventually(t, "a subscription", func() bool { return subscriptions() == 1 })
			write("1")
			if got := next(); got != "1" {
				t.Errorf("printed %q, want 1", got)
			}
			if name == "python" {
				return
			}
			enter := func() {
				if _, err := io.WriteString(stdin, "\n"); err != nil {
					t.Fatal(err)
				}
			}
			enter()
			eventually(t, "the background", func() bool { return subscriptions() == 0 })
			write("2")
			enter()
			if got := next(); got != "2" {
				t.Errorf("printed %q after it was in the background, want 2", got)
			}
		})
	}
}
