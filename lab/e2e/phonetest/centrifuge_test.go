package phonetest

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/internal/testutil/certtest"
	"github.com/tidewire/tidewire/internal/testutil/printed"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/lab/e2e/nodetest"
)

// An sdk is an app with the Centrifuge SDK for Java.
type sdk struct {
	*network
	stdin  *os.File
	stdout printed.Text
}

type sdkEvent struct {
	Event string
	Tags  map[string]string
}

func (w *world) startSDK(t *testing.T, channel, data string) *sdk {
	s := &sdk{network: newNetwork(t, nodetest.Addresses(w.nodes[:1]))}
	trust, tokenFile := filepath.Join(t.TempDir(), "trust"), filepath.Join(t.TempDir(), "token")
	certtest.WriteFile(t, tokenFile, []byte(token("anna", time.Hour, topics...)))
	if out, err := exec.Command("keytool", "-importcert", "-noprompt", "-file", w.ca, "-keystore", trust, "-storepass", "public").CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	cmd := exec.Command(testdata+"/centrifuge/run.sh", "java", "wss://"+s.addrs[0]+"/connection/websocket", channel)
	cmd.Env = append(os.Environ(), "SDK_TOKEN="+tokenFile, "SDK_DATA="+data,
		"JDK_JAVA_OPTIONS=-Djavax.net.ssl.trustStorePassword=public -Djavax.net.ssl.trustStore="+trust)
	from, to, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		from.Close()
		to.Close()
	})
	cmd.Stdin, cmd.Stdout, s.stdin = from, &s.stdout, to
	nodetest.Program(t, "the SDK", cmd)
	return s
}

func (s *sdk) said(kind string) (events []sdkEvent) {
	for line := range strings.Lines(s.stdout.String()) {
		var e sdkEvent
		if json.Unmarshal([]byte(line), &e) == nil && e.Event == kind {
			events = append(events, e)
		}
	}
	return events
}

// missed returns how many of the records the app has not got.
func (s *sdk) missed(records []*kafkatest.Record) (n int) {
	got := map[string]int{}
	for _, e := range s.said("publication") {
		got[e.Tags["tidewire-subject"]+" "+e.Tags["tidewire-ts"]]++
	}
	for _, r := range records {
		id := fmt.Sprintf("/%s/%s %d", r.Topic, r.Key, r.Timestamp.UnixMilli())
		if got[id]--; got[id] < 0 {
			n++
		}
	}
	return n
}

// centrifuge measures the SDK for Java as secondStart and breaks measure our clients, for the table
// in testdata/phones/README.md. An SDK has one address, so no node is killed.
func centrifuge(t *testing.T, w *world, s, busy *shop) {
	if os.Getenv("TIDEWIRE_TEST_COMPARE") == "" {
		t.Skip("TIDEWIRE_TEST_COMPARE=on measures the Centrifuge SDK too")
	}
	for _, start := range []string{"first", "second"} {
		t.Run(start+" start", func(t *testing.T) {
			app := w.startSDK(t, s.subject(), `{"state":true}`)
			eventually(t, "the SDK to have the list", func() bool { return len(app.said("publication")) >= len(s.orders) })
			t.Logf("FIGURE Centrifuge: %d bytes at the %s start", app.received.Load(), start)
		})
		s.change(10)
		w.served(t, s)
	}

	s = busy
	w.served(t, s)
	app := w.startSDK(t, "/busy/*", "{}")
	subscribed := func(more int) {
		eventually(t, "the SDK to subscribe", func() bool { return len(app.said("subscribed")) > more })
	}
	subscribed(0)
	from := len(s.written)
	for range 30 {
		s.change(50)
		before := len(app.said("subscribed"))
		app.cut()
		s.change(50)
		subscribed(before)
	}
	before := len(app.said("subscribed"))
	fmt.Fprintln(app.stdin, "disconnect")
	eventually(t, "the SDK to disconnect", func() bool { return len(app.said("disconnected")) > 0 })
	s.change(200)
	w.served(t, s)
	fmt.Fprintln(app.stdin, "connect")
	subscribed(before)
	s.change(50)
	eventually(t, "the SDK to get the last records", func() bool { return app.missed(s.written[len(s.written)-50:]) == 0 })
	t.Logf("FIGURE Centrifuge: missed %d of %d records of a pattern in 30 cuts and the background", app.missed(s.written[from:]), len(s.written)-from)
}
