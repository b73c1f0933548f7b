package tidewire_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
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

// Of 65 requests, 64 are watched. The other one gets a turn although none of them is ever answered.
func TestRepliesAreWatchedInTurns(t *testing.T) {
	lines := []string{`client {"replies":"/r/a"}`}
	add := func(format string, i int) {
		lines = append(lines, strings.ReplaceAll(format, "#", fmt.Sprint(i)))
	}
	const live = `n1 > {"op":"sub","id":"$s#","subject":"/r/a/#","state":true}
n1 < {"op":"subbed","id":"$s#","subject":"/r/a/#","at":[[0,0,0]],"state":true}
n1 < {"op":"live","subject":"/r/a/#"}`
	for i := range 65 {
		add(`app request r# /commands/7 {"data":1,"mid":"#"}`, i)
		if i == 0 {
			add("n1 accept\nn1 welcome\n"+strings.ReplaceAll(live, "$s", "$c")+"\n"+`n1 > {"op":"unsub","id":"$_","subject":"/r/a/0"}`, i)
		}
		add(`n1 > {"op":"pub","id":"$p#","subject":"/commands/7","data":1,"mid":"#"}`, i)
		add(`n1 < {"op":"acked","id":"$p#","partition":0,"offset":#}`, i)
		if i < 64 {
			add(live+"\nwait 10", i)
		}
	}
	add(`n1 > {"op":"unsub","id":"$_","subject":"/r/a/0"} after 1000`, 0)
	add(live, 64)
	add("app close", 0)
	for i := range 65 {
		add(`r# refused {"code":"uncertain"}`, i)
	}
	play(t, strings.Join(lines, "\n"))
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
