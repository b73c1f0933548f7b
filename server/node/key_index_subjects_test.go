package node

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/server/config"
)

// Clients that catch up at the same time get the same with and without an index of keys, whatever their keys look like.
// Some have records from before the first start, a filter, or so many bytes that they must pause.
func TestOddSubjectsSkipNothingOfTheirs(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		const voter, scanner, edge = 0, 2, 3
		r, ch := rand.New(rand.NewPCG(1, 0)), newChart(t, 1)
		keys := [][]byte{nil, {}, {0xff, '/', 0}}
		for _, key := range strings.Fields("/ // /a a a/ a// a/b a/b/ a/b/c a/b/c/d a//c ab/c a/* a%2Fb big") {
			keys = append(keys, []byte(key))
		}
		write := func() {
			for range 40 {
				var records []*kafkatest.Record
				for range 20 {
					key, size := fmt.Append(nil, "other/", r.IntN(100)), 10
					if r.IntN(6) == 0 {
						key = keys[r.IntN(len(keys))]
					}
					if string(key) == "big" {
						size = 200 << 10
					}
					value := fmt.Appendf(nil, `{"to":["u%d","u%d"],"n":%d,"text":%q}`, r.IntN(50), r.IntN(50), r.IntN(2), strings.Repeat("x", size))
					records = append(records, &kafkatest.Record{Topic: "t", Key: key, Value: value})
				}
				ch.producer.Produce(records...)
			}
		}
		write()
		mapping, err := bridge.ParseMapping("inbox=t:${to[*]}/${key}")
		if err != nil {
			t.Fatal(err)
		}
		c := startCluster(t, ch.aKafka, 3, "t", func(cfg *config.Config) {
			shortCache(cfg)
			withEdges(cfg)
			cfg.Mappings, cfg.Limits.Since, cfg.NoKeyIndex = []*bridge.Mapping{mapping}, time.Hour, cfg.NodeID == "n3"
		})
		c.addEdge("e1")
		write()
		c.waitIngested("t")
		c.waitEvicted("t", "inbox")

		subjects := strings.Fields("/t /t/ /t// /t//* /t///* /t/a /t/a/ /t/a/* /t/a//* /t/a/b /t/a/b/* /t/a/b/c/* /t/a/%2A /t/a%252Fb /t/%FF/* /t/big " +
			"/inbox/u1/* /inbox/u2/other/* /inbox/u3/*")
		read := func(node int, options string) (all []string) {
			var waits []func()
			for _, subject := range subjects {
				k := dial(t, c.addr(node))
				k.sub(subject, `,"since":"30m"`+options)
				waits = append(waits, func() {
					got := subject
					for f := k.next(); f.Op != "live"; f = k.next() {
						got += fmt.Sprint(" ", f.Op, f.Subject, f.Pos)
					}
					all = append(all, got)
				})
			}
			time.Sleep(time.Second) // The clients read nothing meanwhile.
			for _, wait := range waits {
				wait()
			}
			time.Sleep(time.Minute) // The backfill ends, and the node forgets its last fetches.
			return all
		}
		for _, options := range []string{"", `,"filter":"n>0"`} {
			want := read(scanner, options)
			for _, node := range []int{voter, voter, edge} {
				for i, got := range read(node, options) {
					if got != want[i] || options == "" && !strings.Contains(got, "msg") {
						t.Errorf("node %d%s: got %.300s, want %.300s", node, options, got, want[i])
					}
				}
			}
		}
		if c.nodes[edge].metric("tidewire_replay_indexed_bytes_total") == 0 {
			t.Error("the edge has not used the index")
		}
	})
}
