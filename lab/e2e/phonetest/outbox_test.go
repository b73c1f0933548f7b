package phonetest

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/tidewire/tidewire/internal/wait"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
)

// chat returns the values that Kafka has for a subject of the topic chat.
func (w *world) chat(t *testing.T, subject string) (values []string) {
	for _, r := range kafkatest.ReadCommitted(t, w.kafka.Brokers(), "chat") {
		if "/chat/"+string(r.Key) == subject {
			values = append(values, string(r.Value))
		}
	}
	return values
}

// lostOnTheWay loses the answer to a publish, or the publish itself, and kills the apps. Others
// publish more ids than a partition remembers before the apps start again.
func lostOnTheWay(t *testing.T, w *world) {
	answers, publishes := w.newPhones(t), w.newPhones(t)
	all := slices.Concat(answers, publishes)
	subject := func(p *phone) string { return fmt.Sprint("/chat/lost/", slices.Index(all, p)) }
	all.tell("sub", "connected", "/chat/nothing", nil)
	all.await("connected", "live")
	for _, p := range answers {
		p.deaf.Store(true)
		p.do("pub", "pay", subject(p), object{"text": "pay"})
		// A node that stalls may answer `unavailable` and write nothing. A deaf phone cannot try again before its next start.
		begun := time.Now()
		p.until("to publish", func() bool {
			return len(w.chat(t, subject(p))) > 0 || p.lost.Load() > 0 && time.Since(begun) > 15*time.Second
		})
	}
	for _, p := range publishes {
		p.mute.Store(true)
		p.do("pub", "pay", subject(p), object{"text": "pay"})
		p.until("to send", func() bool { return p.lost.Load() > 0 })
	}
	all.kill()

	var others sync.WaitGroup
	for sender := range 30 {
		others.Go(func() {
			for i := range 40 {
				ctx, cancel := context.WithTimeout(t.Context(), waitTime)
				err := wait.Poll(ctx, func() error {
					if w.request(w.nodes[sender%3], http.MethodPost, "/publish?subject=/chat/others", fmt.Sprint(sender, "-", i)) == nil {
						return errNotYet
					}
					return nil
				})
				cancel()
				if err != nil {
					t.Errorf("another user cannot publish: %v", err)
					return
				}
			}
		})
	}
	others.Wait()

	for _, p := range all {
		p.deaf.Store(false)
		p.mute.Store(false)
	}
	all.start()
	for _, p := range all {
		p.tell("pub", "end", subject(p), object{"text": "end"})
	}
	all.await("end", "acked")
	for _, p := range all {
		if got := w.chat(t, subject(p)); !slices.Equal(got, []string{"pay", "end"}) {
			t.Errorf("%s has written %v\n%s", p.language, got, p.tail())
		}
		for _, e := range p.said("client", "error") {
			if e.Fields["mid"] != nil {
				t.Errorf("%s reports %v", p.language, e)
			}
		}
	}
}

// outbox publishes in flight mode, then kills the apps again and again while they send.
func outbox(t *testing.T, w *world) {
	all := w.newPhones(t)
	subject := func(p *phone) string { return "/chat/outbox/" + string(p.language) }
	var want []string
	write := func(count int) {
		for range count {
			want = append(want, fmt.Sprint(len(want)))
			for _, p := range all {
				p.tell("pub", want[len(want)-1], subject(p), object{"data": len(want) - 1})
			}
		}
		all.do("pending", "outbox", "", nil) // so all are stored
	}
	all.flightMode(true)
	write(20)
	all.kill()
	all.start()
	all.do("pending", "left", "", nil)
	for _, p := range all {
		if got := p.await("left", "pending").Fields["subjects"].([]any); len(got) != 20 || got[0] != subject(p) {
			t.Errorf("%s has the outbox %v", p.language, got)
		}
	}
	for range 3 {
		all.flightMode(true)
		write(15)
		for _, p := range all {
			before := len(p.said("seen", "msg"))
			p.tell("sub", "seen", subject(p), nil)
			p.flightMode(false)
			p.until("to send", func() bool { return len(p.said("seen", "msg")) > before || len(p.said(want[len(want)-1])) > 0 })
			p.kill()
		}
		all.start()
	}
	write(1)
	all.await(want[len(want)-1], "acked")
	for _, p := range all {
		if got := w.chat(t, subject(p)); !slices.Equal(got, want) {
			t.Errorf("%s has written %v", p.language, got)
		}
	}
}
