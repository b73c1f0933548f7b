package node

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/internal/testutil/race"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
)

// A sleeper keeps the rows of a subject without state, and is connected only now and then.
type sleeper struct {
	subject, options string
	rows             map[string]string
	at               map[uint64][]uint64 // at has its position in each partition.
	rebuilds         int                 // So many rebuilds of a state had happened when it was last live.
}

func (c *sleeper) covers(subject string) bool {
	prefix, isPattern := strings.CutSuffix(c.subject, "*")
	return subject == c.subject || isPattern && strings.HasPrefix(subject, prefix)
}

func (c *sleeper) moveTo(vector ...[]uint64) {
	for _, at := range vector {
		c.at[at[0]] = at
	}
}

// wake resumes, and reads until live or until it has that many records. It counts the tombstones.
func (c *sleeper) wake(t *testing.T, addr string, records int, tombstones *int) (isLive, hadGap bool) {
	k := dial(t, addr)
	defer k.c.CloseNow()
	resume := ""
	if len(c.at) > 0 {
		resume = `,"resume":` + vectorText(slices.SortedFunc(maps.Values(c.at), slices.Compare))
	}
	subbed := k.sub(c.subject, resume+c.options)
	c.moveTo(subbed.At...)
	hadGap = subbed.Gap != ""
	for records > 0 {
		f := k.next()
		c.moveTo(f.At...)
		switch f.Op {
		case "live":
			return true, hadGap
		case "gap":
			hadGap = true
		case "msg":
			if slices.Compare(f.Pos, c.at[f.Pos[0]]) <= 0 {
				t.Fatalf("%s got %v after %v", c.subject, f.Pos, c.at[f.Pos[0]])
			}
			c.moveTo(f.Pos)
			records--
			c.rows[f.Subject] = f.value()
			if f.Null {
				delete(c.rows, f.Subject)
				*tombstones++
			}
		}
	}
	return false, hadGap
}

// Rows come, move and go while clients of keys and patterns sleep beyond the cache. Kafka compacts, and the voter loses
// its disk. Each client ends with the true rows, or has had a gap. It gets a gap only if a state was built from a
// compacted log during its sleep, and never for a key whose row exists.
func TestStormOfTombstones(t *testing.T) {
	t.Parallel()
	simnet.Seeds(t, 3, func(t *testing.T, seed uint64) {
		const orders = 12
		rng := rand.New(rand.NewPCG(seed, 0))
		s := newOrderShop(t, 1+rng.IntN(3), "${to}/${key}")
		customers := []string{"anna", "ben", "cleo"}
		subjects := []string{"/mine/*", "/mine/anna/*", "/mine/ben/*", "/mine/cleo/*"}
		for key := range orders {
			subjects = append(subjects, fmt.Sprintf("/mine/%s/%d", customers[key%3], key))
		}
		var tombstones, gaps, rebuilds int
		var clients []*sleeper
		for _, subject := range subjects {
			c := &sleeper{subject: subject, options: []string{"", "", `,"conflate":100`}[rng.IntN(3)], rows: map[string]string{}, at: map[uint64][]uint64{}}
			c.wake(t, s.addr(0), 1, &tombstones)
			clients = append(clients, c)
		}

		truth := map[string]string{}
		for round := range race.Less(14, 4) {
			var records []*kafkatest.Record
			for n := range 1 + rng.IntN(2*orders) {
				key := fmt.Sprint(rng.IntN(orders))
				maps.DeleteFunc(truth, func(subject, _ string) bool { return strings.HasSuffix(subject, "/"+key) })
				r := anOrder(key, "")
				if rng.IntN(4) > 0 {
					customer := customers[rng.IntN(len(customers))]
					r.Value = fmt.Appendf(nil, `{"to":%q,"n":"%d.%d"}`, customer, round, n)
					truth["/mine/"+customer+"/"+key] = string(r.Value)
				}
				records = append(records, r)
			}
			s.write(records...)
			if rng.IntN(3) == 0 {
				s.fake.Compact()
			}
			switch node := rng.IntN(len(s.nodes)); rng.IntN(8) {
			case 0:
				s.rebuildState()
				rebuilds++
			case 1:
				s.stop(node)
				s.start(node)
				s.waitReady()
			}
			if round%4 != 1 {
				s.waitEvicted("orders", "mine")
			}

			for _, c := range clients {
				if rng.IntN(2) == 0 {
					continue
				}
				isLive, hadGap := false, false
				for !isLive {
					var gap bool
					isLive, gap = c.wake(t, s.addr(rng.IntN(len(s.nodes))), 1+rng.IntN(12), &tombstones)
					hadGap = hadGap || gap
				}
				want := maps.Clone(truth)
				maps.DeleteFunc(want, func(subject, _ string) bool { return !c.covers(subject) })
				_, isExistingKey := truth[c.subject]
				switch {
				case !hadGap && !maps.Equal(c.rows, want):
					t.Fatalf("round %d: %s has %v without a gap, want %v", round, c.subject, c.rows, want)
				case hadGap && (c.rebuilds == rebuilds || isExistingKey):
					t.Fatalf("round %d: %s has had a gap, although the state can tell", round, c.subject)
				case hadGap:
					gaps++
				}
				c.rows, c.rebuilds = want, rebuilds
			}
		}
		t.Logf("%d tombstones, %d gaps, %d rebuilds", tombstones, gaps, rebuilds)
		if tombstones == 0 {
			t.Error("no client got a tombstone")
		}
	})
}
