package rowfile

import (
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/internal/testutil/race"
)

// Three users and a backend write between compactions and restarts, and one user writes far too much. Header.UserBytes
// must always match the stored rows, and Scan must either return all records or fail.
func TestUserBytesMatchTheRows(t *testing.T) {
	const limit = 4 << 20
	for seed := range race.Less[uint64](5, 2) {
		r, d := rand.New(rand.NewPCG(seed, 9)), NewDir(t.TempDir(), limit)
		d.segmentBytes = 128 << 10
		f := open(t, d, "orders")
		var written []port.Record // written has all records that no compaction was allowed to remove.
		refused := 0
		for step := range 80 {
			user, n := []string{"eve", "eve", "anna", "ben", ""}[r.IntN(5)], 3
			if user == "eve" {
				n = 100
			}
			batch := newBatch(r, 0, f.Header().Partitions[0].Next, n, 4000)
			for i := range batch.Records {
				if rec := &batch.Records[i]; user != "" {
					rec.Headers = append(rec.Headers, port.Header{Key: port.HeaderUser, Value: []byte(user)})
				}
			}
			must(t, f.Append([]Batch{batch}, nil))
			if written = append(written, batch.Records...); f.SkippedOverQuota() {
				if refused++; user != "eve" {
					t.Fatalf("seed %d, step %d: a record of %q was skipped", seed, step, user)
				}
			}
			switch r.IntN(20) {
			case 0:
				from := r.IntN(len(written))
				written = slices.Delete(written, from, from+r.IntN(len(written)-from))
				compaction := Compaction{File: f, To: []port.Offset{batch.To.Next}, Keep: [][]port.Offset{offsetsOf(written)}}
				for more := true; more; {
					var err error
					more, err = compaction.Step()
					must(t, err)
				}
			case 1:
				must(t, f.Close())
				f = open(t, d, "orders")
			}

			want, whole, i := UserBytes{}, port.Offset(0), 0
			must(t, get(f, 0, offsetsOf(written), func(row *port.Record) bool {
				if i++; row == nil {
					whole = written[i-1].Offset + 1
				} else if bucket, ok := userBucket(row); ok {
					want[bucket] += int64(RecordBytes(row))
				}
				return true
			}))
			if got := f.Header().UserBytes; !maps.Equal(got, want) || f.Size() > limit*5/8 {
				t.Fatalf("seed %d, step %d: in %d bytes the users have %v, want %v", seed, step, f.Size(), got, want)
			}
			if _, err := scan(f, 0, whole-1); whole > 0 && !errors.Is(err, ErrRowsMissing) {
				t.Fatalf("seed %d, step %d: a scan from a record that was skipped: %v", seed, step, err)
			}
			_, err := scan(f, 0, batch.To.Next)
			must(t, err)
		}
		if refused == 0 {
			t.Errorf("seed %d: no record was skipped", seed)
		}
	}
}

func TestQuotaSpansAllTopics(t *testing.T) {
	const limit = 1 << 20
	d := NewDir(t.TempDir(), 8*limit)
	var held int64
	for i := range 10 {
		f, batch := open(t, d, fmt.Sprint("topic", i)), Batch{To: Checkpoint{Next: 500}}
		for at := range batch.To.Next {
			batch.Records = append(batch.Records, port.Record{
				Offset: at, Key: []byte("k"), Value: make([]byte, 10_000), Headers: []port.Header{{Key: port.HeaderUser, Value: []byte("eve")}},
			})
		}
		must(t, f.Append([]Batch{batch}, nil))
		held += f.Header().Partitions[0].Bytes
	}
	if held < 3*limit || held > 4*limit {
		t.Errorf("one user has %d bytes, want nearly half of %d", held, 8*limit)
	}
}

func writeAs(f *File, user string, n port.Offset) error {
	batch := Batch{From: f.Header().Partitions[0].Next}
	for batch.To.Next = batch.From; batch.To.Next < batch.From+n; batch.To.Next++ {
		r := port.Record{Offset: batch.To.Next, Key: []byte("k"), Value: make([]byte, 10_000)}
		if user != "" {
			r.Headers = []port.Header{{Key: port.HeaderUser, Value: []byte(user)}}
		}
		batch.Records = append(batch.Records, r)
	}
	return f.Append([]Batch{batch}, nil)
}

// When a user has filled the disk, the file with that user's records is removed instead of the largest file, and only
// once.
func TestDirectoryFilledByOneUser(t *testing.T) {
	d := NewDir(t.TempDir(), 8<<20)
	notes, orders := open(t, d, "notes"), open(t, d, "orders")
	must(t, writeAs(notes, "eve", 300))
	must(t, writeAs(orders, "eve", 1))
	must(t, writeAs(orders, "", 600))
	must(t, orders.Check())
	if err := notes.Check(); !errors.Is(err, ErrUsersFillDisk) {
		t.Fatalf("the file of the user: %v", err)
	}
	must(t, notes.Remove())
	notes = open(t, d, "notes")
	must(t, writeAs(notes, "eve", 300))
	if held := notes.Header().Partitions[0].Bytes; held == 0 || held > 8<<20/minQuotaDivisor {
		t.Errorf("the user has %d bytes again", held)
	}
	if err := writeAs(orders, "", 300); !errors.As(err, new(*FullError)) {
		t.Errorf("when nothing else helps: %v", err)
	}
	must(t, orders.Remove())
	if must(t, writeAs(notes, "eve", 100)); notes.Header().Partitions[0].Bytes < 1_000_000 {
		t.Error("the quota stays strict though there is room again")
	}
}

// A topic that can never fit must cause neither the removal of another topic's file, nor a stricter quota for a user
// with a few records.
func TestOversizedTopicAffectsNoOther(t *testing.T) {
	d := NewDir(t.TempDir(), 8<<20)
	notes, orders := open(t, d, "notes"), open(t, d, "orders")
	must(t, writeAs(notes, "backend", 60))
	if err := writeAs(orders, "", 900); !errors.As(err, new(*FullError)) {
		t.Fatalf("the large topic: %v", err)
	}
	must(t, notes.Check())
}
