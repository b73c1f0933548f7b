package past

import (
	"fmt"
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/testutil/race"
	"github.com/tidewire/tidewire/wsedge/protocol"
)

// Each reader of a batch finds what a full scan of the fetched records finds, and a rare subject gets little else.
func TestSharedBatchAgainstScan(t *testing.T) {
	const records = 2000
	for seed := range race.Less[uint64](5, 1) {
		fetch := func() bridge.Replayed {
			random := rand.New(rand.NewPCG(seed, 0))
			fetched := bridge.Replayed{At: bridge.Position{Epoch: 1, Seqno: records}}
			for i := range records {
				r := bridge.Record{Offset: bridge.Offset(i), Key: fmt.Appendf(nil, "%d/%d", random.IntN(20), random.IntN(20))}
				r.Value = [][]byte{nil, {}, fmt.Append(nil, i), make([]byte, copyChunk)}[random.IntN(4)]
				switch random.IntN(100) {
				case 0:
					r.Key = nil
				case 1:
					r.Key = []byte{}
				case 2:
					r.Headers = []bridge.Header{{Key: "h", Value: fmt.Append(nil, i)}}
				case 3:
					if i > 0 {
						r.Value = fetched.Records[i-1].Value
					}
				}
				fetched.Records = append(fetched.Records, bridge.ReplayedRecord{Record: r, Pos: bridge.Position{Epoch: 1, Seqno: bridge.Seqno(i + 1)}})
			}
			return fetched
		}
		reused, fetched := fetch(), fetch()
		batch := newSharedBatch(bridge.Position{Epoch: 1, Seqno: 10}, reused)
		for _, r := range reused.Records {
			clear(r.Key)
			clear(r.Value)
			clear(r.Headers)
		}
		random := rand.New(rand.NewPCG(seed, 1))
		for range 200 {
			texts := []string{"/t", "/t/*", fmt.Sprintf("/t/%d/*", random.IntN(22)), fmt.Sprintf("/t/%d/%d", random.IntN(22), random.IntN(22))}
			subject, err := protocol.ParseSubject(texts[random.IntN(len(texts))])
			if err != nil {
				t.Fatal(err)
			}
			after := 10 + random.IntN(records-10)
			ofSubject := func(all []bridge.ReplayedRecord) []bridge.ReplayedRecord {
				return slices.DeleteFunc(append([]bridge.ReplayedRecord{}, all...), func(r bridge.ReplayedRecord) bool { return !subject.Matches(r.Key) })
			}
			part := batch.partFor(&subject, bridge.Position{Epoch: 1, Seqno: bridge.Seqno(after)})
			got, want := ofSubject(part.Records), ofSubject(fetched.Records[after:])
			if !reflect.DeepEqual(got, want) || part.At != fetched.At {
				t.Fatalf("seed %d, %s after %d: %d records up to %v differ from the %d of a scan", seed, subject, after, len(got), part.At, len(want))
			}
			if len(part.Records) > len(want)+fewRecords {
				t.Fatalf("seed %d, %s after %d: it must go through %d records for %d", seed, subject, after, len(part.Records), len(want))
			}
		}
	}
}
