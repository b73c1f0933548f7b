package tidewire

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"
)

// No watch gets old enough to give way here, so a request gets its turn only because it is urgent.
func TestAnUrgentRequestEndsOneWatchAtMost(t *testing.T) {
	for _, count := range []int{0, 200, 900} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			closed := &Client{ctx: ctx, end: ErrClosed} // It refuses the subscription to all replies.
			q := &watchQueue{}
			began := make(chan string, 10_000)
			request := func(reply string) {
				w := q.join(closed, reply, nil)
				defer q.leave(w)
				for q.awaitTurn(ctx, w, time.Now().Add(time.Hour)) == nil && ctx.Err() == nil {
					began <- reply
					turn, endTurn := context.WithCancel(ctx)
					q.becameLive(w, endTurn)
					<-turn.Done()
					q.release(w)
				}
			}
			turns := func() (replies []string) {
				synctest.Wait()
				for len(began) > 0 {
					replies = append(replies, <-began)
				}
				return replies
			}
			for i := range count {
				go request(fmt.Sprint(i))
			}
			if got := len(turns()); got != count {
				t.Errorf("%d requests have had %d turns", count, got)
			}
			go request("quick")
			if got := turns(); fmt.Sprint(got) != "[quick]" {
				t.Errorf("behind %d, a new request causes the turns %v", count, got)
			}
		})
	}
}
