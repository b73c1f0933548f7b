package phonetest

import (
	"fmt"
	"path"
	"slices"
	"sync"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
)

// lateReplies is the name under which a phone listens for the replies to requests without a caller.
const lateReplies = "late"

// askHeader marks the notes that are requests. Its value is the mid.
const askHeader = "ask"

// answerRequests replies to these notes until the test ends. A reply's value names its request.
func (b *backend) answerRequests(t *testing.T) {
	client, err := kgo.NewClient(kgo.SeedBrokers(b.kafka.Brokers()...), kgo.ConsumeTopics("notes"))
	if err != nil {
		t.Fatal(err)
	}
	var running sync.WaitGroup
	t.Cleanup(func() {
		running.Wait()
		client.Close()
	})
	ctx := t.Context()
	answer := func(note *kgo.Record) {
		i := slices.IndexFunc(note.Headers, func(h kgo.RecordHeader) bool { return h.Key == askHeader })
		if i < 0 {
			return
		}
		mid := string(note.Headers[i].Value)
		reply := kgo.KeyStringRecord(path.Dir(string(note.Key))+"/"+mid, text(object{"to": mid}))
		reply.Topic = "replies"
		if err := client.ProduceSync(ctx, reply).FirstErr(); err != nil && ctx.Err() == nil {
			t.Error(err)
		}
	}
	running.Go(func() {
		for ctx.Err() == nil {
			client.PollFetches(ctx).EachRecord(answer)
		}
	})
}

// makeRequest turns a note and the options of its publish into those of a request.
func (m *model) makeRequest(n *note, options object) {
	n.asks = true
	n.mayRepeat = m.fault != "none" || m.exposed || len(m.tabs) > 1 && m.options["locks"] == false
	options["headers"].(object)[askHeader] = n.mid
	// A request that may have been written waits for its reply, which never comes if it was not.
	options["reply_ms"] = 90_000
	if n.expires || n.isGated() {
		options["reply_ms"] = 2000
	}
}

// replied takes note of a reply, to a caller or to a listener.
func (l *ledger) replied(e event) error {
	n := l.find(e.Fields["mid"])
	switch {
	case n == nil || !n.asks || text(e.Fields["data"]) != text(object{"to": n.mid}):
		return fmt.Errorf("nobody has asked for %v", e)
	case n.replied && !n.mayRepeat:
		return fmt.Errorf("the reply to %s was told twice", n.mid)
	}
	n.acked, n.replied = true, true
	return nil
}

// forgiveRepeats is for when a client may be kept from deleting a request whose reply it has told.
func (l *ledger) forgiveRepeats() {
	for _, n := range l.notes {
		n.mayRepeat = true
	}
}
