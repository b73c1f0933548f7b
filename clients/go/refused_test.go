package tidewire_test

import (
	"errors"
	"testing"

	tidewire "github.com/tidewire/tidewire/clients/go"
	"github.com/tidewire/tidewire/clients/go/tidewiretest"
)

// An application that keeps a map must lose its rows with the permission, and learn why.
func TestRefusedComesAfterTheRowsAreGone(t *testing.T) {
	cluster := &tidewiretest.Cluster{}
	client := start(t, cluster, 1, nil)
	cluster.Append("/queue/1", 0, "a")
	sub := subscribe(t, client, "/queue/*", tidewire.SubOptions{State: true, KeepAsking: true})
	next[*tidewire.Record](t, sub)
	next[*tidewire.Live](t, sub)
	cluster.Node(0).Send(`{"op":"unsubbed","subject":"/queue/*","reason":"forbidden"}`)
	if r := next[*tidewire.Record](t, sub); !r.Null || r.Subject != "/queue/1" {
		t.Errorf("got %+v, want a null", r)
	}
	if _, ok := errors.AsType[*tidewire.UnsubscribedError](next[*tidewire.Refused](t, sub).Err); !ok {
		t.Error("Refused does not say that the node has ended the subscription")
	}
}
