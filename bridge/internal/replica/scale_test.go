package replica_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/rs/zerolog"

	"github.com/tidewire/tidewire/bridge"
	. "github.com/tidewire/tidewire/bridge/internal/bridgetest"
	"github.com/tidewire/tidewire/bridge/internal/ledger"
)

// A record with too many keys is counted, and the log says where it is.
func TestMappingReportsTooManyKeys(t *testing.T) {
	k, r, m, log := NewKafka(), NewRaft(), new(CountMetrics), new(lines)
	k.Write(Orders0, "o", `{"m":[1]}`, `{"m":[`+numbers(ledger.MaxKeys)+`]}`, `{"m":[`+numbers(ledger.MaxKeys+1)+`]}`)
	n := r.AddNode(t, k, "n1", WithMapping(t, "by-customer=orders:${value.m[*]}"), func(c *bridge.Config) { c.Metrics, c.Log = m, zerolog.New(log) })
	n.TopicsChanged(TopicMap("orders", 1, 1))
	n.TakeLead()
	const want = `"topic":"orders","partition":0,"offset":2,"subjects":"by-customer"`
	Eventually(t, func() bool { return strings.Contains(log.String(), want) }, func() string { return log.String() + "\nwant " + want })
	if m.Undecodable.Load() == 0 {
		t.Error("the record is not counted")
	}
}

func numbers(n int) string {
	var list []string
	for i := range n {
		list = append(list, fmt.Sprint(i))
	}
	return strings.Join(list, ",")
}

// A record is shown under each of its keys, and a client that is disconnected between two of them
// continues with the second: from memory, from Kafka, on a node that joins later, and after new
// epochs.
func TestMappedArrays(t *testing.T) {
	k, r := NewKafka(), NewRaft()
	with := WithMapping(t, "by-customer=orders:${value.m[*]}")
	many := `{"m":[0`
	for i := range ledger.MaxKeys {
		many += fmt.Sprintf(",%d", i+1)
	}
	many += "]}"
	k.Write(Orders0, "o", `{"m":[1,2,3]}`, `{"m":[]}`, `{"m":[2]}`, many, `{"m":[4,1]}`)
	n1, n2 := r.AddNode(t, k, "n1", with), r.AddNode(t, k, "n2", with)
	for _, n := range []*Node{n1, n2} {
		n.TopicsChanged(TopicMap("orders", 1, 1))
	}
	n1.TakeLead()
	want := []string{"by-customer/1@1,62", "by-customer/2@1,63", "by-customer/3@1,64", "by-customer/2@1,192", "GAP:unreadable@1,256", "by-customer/4@1,319", "by-customer/1@1,320"}
	n1.WantShown(byCustomer, want...)
	n2.TakeLead()
	k.Write(Orders0, "o", `{"m":[5,6]}`)
	want = append(want, "by-customer/5@2,63", "by-customer/6@2,64")
	n1.WantShown(byCustomer, want...)
	n2.WantShown(byCustomer, want...)

	fresh := r.HeldNode(t, k, "n3", with)
	fresh.Join(n1.TakeSnapshot())
	fresh.WantShownLast(byCustomer, "by-customer/5@2,63", "by-customer/6@2,64")
	for _, n := range []*Node{n1, fresh} {
		for _, pos := range []bridge.Position{At(1, 62), At(1, 63), At(1, 64), At(1, 319), At(2, 63)} {
			got, err := n.Resolve(Context(t), byCustomer, pos)
			if err != nil || got.Verdict == bridge.Lost {
				t.Fatalf("%s: %v: %+v %v", n.ID, pos, got, err)
			}
			p := n.Replica.StartedPartition(byCustomer)
			from, _ := p.Ledger().Epochs().Resolve(pos)
			var shown []string
			err = n.Replay(Context(t), byCustomer, from.Next, bridge.FetchOptions{}, func(run bridge.Replayed) error {
				if run.Gap != "" {
					shown = append(shown, fmt.Sprintf("GAP:%s@%d,%d", run.Gap, run.At.Epoch, run.At.Seqno))
				}
				for _, r := range run.Records {
					shown = append(shown, fmt.Sprintf("by-customer/%s@%d,%d", r.Key, r.Pos.Epoch, r.Pos.Seqno))
				}
				if run.At == At(2, 64) {
					return bridge.ErrStop
				}
				return nil
			})
			i := slices.IndexFunc(want, func(s string) bool { return strings.HasSuffix(s, fmt.Sprintf("@%d,%d", pos.Epoch, pos.Seqno)) })
			if err != nil || !slices.Equal(shown, want[i+1:]) {
				t.Errorf("%s: after %v Kafka gives %q %v, want %q", n.ID, pos, shown, err, want[i+1:])
			}
		}
	}

	// If Kafka deletes records, only clients that lack them get a gap.
	k.Evict(Orders0, 1)
	for pos, lost := range map[bridge.Position]bool{At(1, 63): true, At(1, 64): false} {
		got := fresh.Replica.StartedPartition(byCustomer).ResolveFrom(pos, ledger.Scale(ledger.MaxKeys).Edge(1))
		if (got.Verdict == bridge.Lost) != lost {
			t.Errorf("%v: %+v", pos, got)
		}
	}
	for _, s := range n1.PartitionStatuses() {
		if s.Next != 6 {
			t.Errorf("%+v: its next offset is not Kafka's", s)
		}
	}
	k.Truncate(Orders0, 5)
	n1.WantShownLast(byCustomer, "GAP:truncated@3,0")
	k.Write(Orders0, "o", `{"m":[7]}`)
	n1.WantShownLast(byCustomer, "GAP:truncated@3,0", "by-customer/7@3,64")
	n2.WantShownLast(byCustomer, "GAP:truncated@3,0", "by-customer/7@3,64")
}
