package disk

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/tidewire/tidewire/internal/testutil/race"
)

// After random writes and deletions, with reads at the same time, a log has the same entries as a
// plain list. This also holds after large writes and in full files, where logFiles replaces
// raft-wal's writers, and after the log was opened again.
func TestLogHoldsWhatWasWritten(t *testing.T) {
	for seed := range race.Less[uint64](4, 1) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			r := rand.New(rand.NewPCG(seed, 1))
			dir := t.TempDir()
			var s Stores
			open := func() {
				var err error
				if s, err = Open(dir, time.Hour, hclog.NewNullLogger()); err != nil {
					t.Fatal(err)
				}
			}
			open()
			defer func() { _ = s.Close() }()
			var want []*raft.Log
			next := uint64(1)
			read := func(from []*raft.Log) {
				for _, e := range from {
					var got raft.Log
					if err := s.Log.GetLog(e.Index, &got); err != nil || !bytes.Equal(got.Data, e.Data) {
						t.Errorf("entry %d: %d bytes, %v; want %d", e.Index, len(got.Data), err, len(e.Data))
						return
					}
				}
			}
			cut := func(from, to uint64) {
				if err := s.Log.DeleteRange(from, to); err != nil {
					t.Fatal(err)
				}
			}
			for range 40 {
				var reader sync.WaitGroup
				switch n := len(want); {
				case n > 3 && r.IntN(12) == 0: // a snapshot replaces the first entries
					at := 1 + r.IntN(n-2)
					cut(want[0].Index, want[at-1].Index)
					want = want[at:]
				case n > 3 && r.IntN(12) == 0: // another leader replaces the last entries
					at := 1 + r.IntN(n-2)
					cut(want[at].Index, want[n-1].Index)
					want, next = want[:at:at], want[at].Index
				case n > 0 && want[0].Index == 1 && r.IntN(12) == 0:
					if err := s.Close(); err != nil {
						t.Fatal(err)
					}
					open()
				default:
					reader.Go(func() { read(want) })
					var batch []*raft.Log
					for range 1 + r.IntN(20) {
						size := r.IntN(3000)
						if r.IntN(30) == 0 {
							size = r.IntN(6 << 20)
						}
						data := bytes.Repeat([]byte{byte(r.Uint32())}, size)
						batch = append(batch, &raft.Log{Index: next, Term: 1, Data: data})
						next++
					}
					if err := s.Log.StoreLogs(batch); err != nil {
						t.Fatal(err)
					}
					reader.Wait()
					want = append(want, batch...)
				}
				first, _ := s.Log.FirstIndex()
				last, _ := s.Log.LastIndex()
				if from, to := want[0].Index, want[len(want)-1].Index; first != from || last != to {
					t.Fatalf("entries %d to %d, want %d to %d", first, last, from, to)
				}
			}
			read(want)
		})
	}
}
