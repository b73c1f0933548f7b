package node

import (
	"encoding/json"
	"fmt"
	"slices"
	"testing"
	"time"

	cf "github.com/centrifugal/protocol"

	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/server/config"
)

func TestAnSDKPagesBackwardsWithinTheCache(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		r := newRooms(t, 3, 2)
		c := startCluster(t, r.aKafka, 3, "t", func(cfg *config.Config) { withInbox(t, cfg); cfg.CacheTTL = 50 * time.Second })
		r.write(3)
		c.waitIngested("t")
		c.waitEvicted("t")
		r.write(5)
		c.kill(0) // The positions of a partition may then be in two epochs.
		c.start(0)
		c.waitReady()
		r.write(5)
		c.waitIngested("t")

		l := &sdkList{t: t, request: cf.SubscribeRequest{Channel: room}}
		l.connect(c.addr(1))
		l.settle()
		ask := func(channel string, limit int32, since *cf.StreamPosition) *cf.Reply {
			l.send(&cf.Command{Id: 9, History: &cf.HistoryRequest{Channel: channel, Limit: limit, Reverse: true, Since: since}})
			return <-l.replies
		}
		// An app may keep the epoch of its subscription, which is after the records, or take that of each page.
		for _, keepsEpoch := range []bool{false, true} {
			for _, limit := range []int32{1, 3, 20} {
				var since *cf.StreamPosition
				var msgs []*frame
				for pages := 0; pages < 20; pages++ {
					page := ask(room, limit, since)
					if page.History == nil {
						t.Fatalf("a page before %v: %v", since, page)
					}
					for _, pub := range page.History.Publications {
						msgs, since = append(msgs, &frame{Data: json.RawMessage(pub.Data)}), &cf.StreamPosition{Epoch: page.History.Epoch, Offset: pub.Offset}
					}
					if len(page.History.Publications) < int(limit) {
						break
					}
					if keepsEpoch {
						since.Epoch = l.request.Epoch
					}
				}
				slices.Reverse(msgs)
				wantMessages(t, fmt.Sprint("pages of ", limit, ", ", keepsEpoch), msgs, 4, 13)
			}
		}

		newest := ask(room, 1, nil).History
		since := &cf.StreamPosition{Epoch: newest.Epoch, Offset: newest.Publications[0].Offset}
		if all := ask(room, -1, since).History; len(all.GetPublications()) != 9 || all.Offset != newest.Offset {
			t.Errorf("all before the newest: %v", all)
		}
		unknown := &cf.StreamPosition{Epoch: newest.Epoch[:1] + ".7.7", Offset: since.Offset}
		for what, reply := range map[string]*cf.Reply{"an unknown epoch": ask(room, 3, unknown), "several partitions": ask(inbox, 3, since)} {
			if reply.Error.GetCode() != 112 {
				t.Errorf("%s: %v", what, reply)
			}
		}
		_ = l.ws.CloseNow()
		c.waitEvicted("t")
		l.connect(c.addr(2))
		l.settle()
		if reply := ask(room, 3, since); reply.History == nil || len(reply.History.Publications) > 0 {
			t.Errorf("before a record that has left the cache: %v", reply)
		}
	})
}
