package tidewire_test

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	tidewire "github.com/tidewire/tidewire/clients/go"
	"github.com/tidewire/tidewire/clients/go/tidewiretest"
	"github.com/tidewire/tidewire/wsedge/subject"
)

const annasReplies = "/replies/anna"

func asAnna(cfg *tidewire.Config) { cfg.Replies = annasReplies }

// A client ends while its request waits. The next one has only the message id, and gets the reply without
// publishing again.
func TestRequestIsAskedAgainAfterARestart(t *testing.T) {
	cluster := &tidewiretest.Cluster{}
	first := start(t, cluster, 1, asAnna)
	m := tidewire.Message{Value: tidewire.Text("book"), Mid: "100%"}
	ended := make(chan error, 1)
	go func() {
		_, err := first.Request(context.Background(), "/commands/7", m)
		ended <- err
	}()
	eventually(t, "the request", func() bool { return len(cluster.Records()) == 1 })
	first.Close()
	if err := <-ended; !errors.Is(err, tidewire.ErrUncertain) || !errors.Is(err, tidewire.ErrClosed) {
		t.Fatalf("the first request has ended with %v", err)
	}
	cluster.Reply(annasReplies, m.Mid, "booked")

	second, err := tidewire.New(tidewire.Config{Nodes: cluster.Addrs(), Replies: annasReplies})
	if err != nil {
		t.Fatal(err)
	}
	defer second.Close()
	reply, err := second.Request(deadline(t), "/commands/7", m)
	if err != nil || string(reply.Value()) != `"booked"` {
		t.Fatalf("got %+v, %v", reply, err)
	}
	if pubs := slices.DeleteFunc(cluster.Ops(), func(op tidewiretest.Op) bool { return op.Op != "pub" }); len(pubs) != 1 {
		t.Errorf("the request was sent %d times", len(pubs))
	}
}

func TestRequestsThatCannotBeMade(t *testing.T) {
	for _, replies := range []string{"replies/anna", "/replies/anna/*", "/replies/"} {
		if _, err := tidewire.New(tidewire.Config{Nodes: []string{"127.0.0.1:1"}, Replies: replies}); err == nil {
			t.Errorf("Replies may be %q", replies)
		}
	}
	client := start(t, &tidewiretest.Cluster{}, 1, nil)
	for mid, want := range map[string]string{"a": "Config.Replies", "\xff": "UTF-8"} {
		_, err := client.Request(deadline(t), "/commands/7", tidewire.Message{Value: tidewire.Text("x"), Mid: mid})
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("with the id %q: %v", mid, err)
		}
	}
}

// The client escapes keys as nodes do.
func FuzzSubject(f *testing.F) {
	for _, key := range []string{"", "anna", "*", "a/*/b*", "100%", "zoë\u0085\x7f\n", "\xff\xc3/\ufffd"} {
		f.Add(key)
	}
	f.Fuzz(func(t *testing.T, key string) {
		if got, want := tidewire.Subject("t", key), string(subject.AppendKey([]byte("/t/"), []byte(key))); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	})
}

// The subscription to all new replies tells the client which of many requests is answered, so it need not go through
// the others.
func TestAnOldRequestGetsItsReplyOutOfTurn(t *testing.T) {
	const count = 300
	cluster := &tidewiretest.Cluster{}
	client := start(t, cluster, 1, asAnna)
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	defer running.Wait()
	defer cancel()
	replied := make(chan string, count)
	for i := range count {
		running.Go(func() {
			m := tidewire.Message{Value: tidewire.Text("x"), Mid: strconv.Itoa(i)}
			if _, err := client.Request(ctx, "/commands/7", m); err == nil {
				replied <- m.Mid
			}
		})
	}
	eventually(t, "the pattern", func() bool {
		return slices.ContainsFunc(cluster.Ops(), func(op tidewiretest.Op) bool { return op.Subject == annasReplies+"/*" })
	})
	for i := range 3 {
		var mid string
		eventually(t, "the queue to be calm", func() bool {
			mid = strings.TrimPrefix(client.LastInTurn(count-i), annasReplies+"/")
			return mid != ""
		})
		before := len(cluster.Ops())
		cluster.Reply(annasReplies, mid, "done")
		if got := <-replied; got != mid {
			t.Fatalf("%s got the reply to %s", got, mid)
		}
		// Waiting for its turn would take an unsub and a sub for each of the others. The first reply may meet the
		// check of all requests that follows the start of the pattern.
		if ops := len(cluster.Ops()) - before; i > 0 && ops > count {
			t.Errorf("the reply took %d ops", ops)
		}
	}
}
