package tidewire_test

import (
	"errors"
	"testing"

	tidewire "github.com/tidewire/tidewire/clients/go"
	"github.com/tidewire/tidewire/clients/go/tidewiretest"
)

// A subscriber sees the key of each connection, and none after Close.
func TestHoldIsSeenBySubscribers(t *testing.T) {
	cluster := &tidewiretest.Cluster{}
	client := start(t, cluster, 2, nil)
	if _, err := client.Hold("/presence/anna", tidewire.Null()); err == nil {
		t.Error("a null can be held")
	}
	here, err := client.Hold("/presence/anna", tidewire.Text("here"))
	if err != nil {
		t.Fatal(err)
	}
	sub := subscribe(t, client, "/presence/*", tidewire.SubOptions{State: true})
	expect := func(want string) {
		t.Helper()
		for subject := ""; subject != want; subject, _ = here.Status() {
			select {
			case <-here.Changed():
			case <-deadline(t).Done():
				t.Fatalf("the hold has the subject %q, want %q", subject, want)
			}
		}
		eventually(t, "only "+want, func() bool {
			records := sub.Records()
			return len(records) == 1 && records[0].Subject == want && string(records[0].Value()) == "here"
		})
	}
	expect("/presence/anna/n1.1")
	cluster.Node(0).Stop()
	expect("/presence/anna/n2.1")
	here.Close()
	here.Close()
	eventually(t, "no key", func() bool { return len(sub.Records()) == 0 })
	if err := here.Set(tidewire.Text("back")); !errors.Is(err, tidewire.ErrClosed) {
		t.Errorf("Set after Close: %v", err)
	}
}
