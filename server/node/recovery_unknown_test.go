package node

import (
	"context"
	"fmt"
	"net/url"
	"slices"
	"testing"
	"time"

	cf "github.com/centrifugal/protocol"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/server/config"
	"github.com/tidewire/tidewire/wsedge/protocol/sse"
)

// A node that was restored with its memory continues its epoch, while clients have positions in a later one.
func TestRestoreWithMemorySkipsNothing(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		c, topic := protocolNode(t, 1, func(cfg *config.Config) { cfg.State = cfg.Topics })
		subject := "/" + topic + "/*"
		forgotten := fill(t, c, topic, "k", 3)[0].Pos[1] + 1

		for more, want := range map[string]string{"": "v0 v1 v2", `,"state":true`: "v2"} {
			k := dial(t, c.addr(0))
			f := k.sub(subject, fmt.Sprintf(`,"resume":[[0,%d,1]]%s`, forgotten, more))
			got := values(k.backlog(subject))
			if f.Recovered == nil || *f.Recovered || got != want {
				t.Errorf("a WebSocket with %q gets %+v and %q, want a gap and %q", more, f, got, want)
			}
		}

		id := sse.AppendSubject([]byte{sse.Version}, sse.Hash(subject))
		id = sse.AppendPosition(id, 0, bridge.Position{Epoch: bridge.Epoch(forgotten), Seqno: 1})
		s := openStream(t, c.addr(0), string(sse.End(id, 0)), url.Values{"subject": {subject}})
		_, f := s.next()
		got := values(s.backlog(1))
		if f.Gap != "unknown_epoch" || got != "v0 v1 v2" {
			t.Errorf("an event stream gets %+v and %q", f, got)
		}

		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		sdk := &watcher{t: t, subject: subject}
		sdk.publications(ctx, c.addr(0), &cf.SubscribeRequest{Epoch: fmt.Sprintf("0.%d.0", forgotten), Offset: 2})
		if sdk.count() != 3 || !slices.Equal(sdk.problemList(), []string{"not recovered"}) {
			t.Errorf("Centrifugo's SDK gets %d records and %v", sdk.count(), sdk.problemList())
		}
	})
}
