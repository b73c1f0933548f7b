package delivery_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/cache"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/wsedge/internal/edgetest"
)

// The client of a quiet subject gets a checkpoint once its position has left the cache, and only then. So its next
// resume needs nothing from Kafka, whose retention may have deleted the records of the other keys.
func TestQuietSubjectGetsACheckpoint(t *testing.T) {
	for _, subject := range []string{"/one/quiet", "/one/quiet/*"} {
		simnet.Bubble(t, func(t *testing.T) {
			e := edgetest.New(t, cache.Config{}, pingOften)
			c := e.Dial()
			for c.Send(`{"op":"sub","subject":%q}`, subject); c.Next().Op != "live"; {
			}
			// checkpoints returns those that come with the pings of two minutes.
			checkpoints := func() (all []string) {
				for end := time.Now().Add(2 * time.Minute); time.Now().Before(end); {
					if m := c.Next(); m.Op == "at" {
						all = append(all, m.Raw)
					}
				}
				return all
			}
			putOthers(e, "one", 0, 5)
			if got := checkpoints(); len(got) > 0 {
				t.Errorf("%s: got %s, although the cache has the client's position", subject, got)
			}
			e.Node.Evict("one", 0)
			want := fmt.Sprintf(`{"op":"at","subject":%q,"at":[[0,1,5]]}`, subject)
			if got := strings.Join(checkpoints(), " "); got != want {
				t.Errorf("got %s, want %s", got, want)
			}
		})
	}
}

// A conflated record waits for its interval. If it leaves the cache meanwhile, no checkpoint may come before it.
func TestCheckpointDoesNotOvertakeAConflatedRecord(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		e := edgetest.New(t, cache.Config{}, pingOften)
		c := e.Dial()
		for c.Send(`{"op":"sub","subject":"/one/quiet","conflate_ms":60000}`); c.Next().Op != "live"; {
		}
		e.Node.Put("one", 0, []byte("quiet"), edgetest.Value(1))
		for c.Next().Op != "msg" {
		}
		e.Node.Put("one", 0, []byte("quiet"), edgetest.Value(2))
		putOthers(e, "one", 0, 5)
		time.Sleep(time.Second)
		e.Node.Evict("one", 0)
		for end := time.Now().Add(2 * time.Minute); time.Now().Before(end); {
			switch m := c.Next(); m.Op {
			case "msg":
				return
			case "at", "gap":
				t.Fatalf("got %s before the record", m.Raw)
			}
		}
		t.Error("the record has not come")
	})
}
