package state_test

import (
	"testing"
	"time"

	. "github.com/tidewire/tidewire/bridge/internal/bridgetest"
)

// The ledgers continue if a topic without an id is created again and soon has as many records as before.
func TestTableOfATopicThatHasReappearedIsReadAgain(t *testing.T) {
	inShop(t, func(t *testing.T, s *shop) {
		s.order(0, "a", "anna")
		voter := s.start(t.TempDir(), "", nil)
		edge := s.start("", "", voter)
		time.Sleep(time.Minute)
		s.k.Do(func() { s.k.Part(Orders0).Records[0].Key = []byte("new") })
		topics := TopicMap("orders", 2, 1)
		orders := topics["orders"]
		orders.ReappearedAt = time.Now()
		topics["orders"] = orders
		for _, n := range []*shopNode{edge, voter} { // The edge node notices it before its voter.
			a := &app{topic: "orders"}
			a.sync(n)
			n.TopicsChanged(topics)
			time.Sleep(5 * time.Second)
			a.want(n, viaResync, "new")

			n.fetched.Store(0)
			n.TopicsChanged(topics)
			time.Sleep(5 * time.Second)
			n.wantFetched("for the same reappearance", 0)
		}
	})
}
