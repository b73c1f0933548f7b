package rowfile

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/tidewire/tidewire/bridge/port"
)

// eachKind runs a benchmark twice: with Debezium rows, which compress well, and with JSON rows of about 1,000 bytes,
// which do not.
func eachKind(b *testing.B, rows port.Offset, run func(b *testing.B, all Batch)) {
	b.Run("debezium", func(b *testing.B) { run(b, debeziumBatch("orders", 0, rows)) })
	b.Run("json", func(b *testing.B) {
		r, all := rand.New(rand.NewPCG(1, 1)), Batch{To: Checkpoint{Next: rows}}
		for at := range rows {
			var value []byte
			for len(value) < 950 {
				value = fmt.Appendf(value, `{"sku":"%012x","quantity":%d,"price":%d,"currency":"EUR","warehouse":"north-%d"},`, r.Uint64()>>16, r.IntN(5), r.IntN(50000), r.IntN(9))
			}
			all.Records = append(all.Records, port.Record{Offset: at, Key: fmt.Append(nil, at), Value: value})
		}
		run(b, all)
	})
}

func openForBenchmark(b *testing.B) *File {
	f, err := NewDir(b.TempDir(), 0).Open("orders")
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() { _ = f.Remove() })
	return f
}

// BenchmarkAppend appends 100 rows at a time, without syncs.
func BenchmarkAppend(b *testing.B) {
	eachKind(b, 100, func(b *testing.B, batch Batch) {
		f := openForBenchmark(b)
		for b.Loop() {
			if err := f.Append([]Batch{batch}, nil); err != nil {
				b.Fatal(err)
			}
			batch.From += 100
			batch.To.Next += 100
			for i := range batch.Records {
				batch.Records[i].Offset += 100
			}
		}
		b.ReportMetric(float64(f.RowBytes())/float64(batch.From), "bytes/row")
	})
}

// BenchmarkList reads 50 rows that are scattered over a file in the kernel's page cache.
func BenchmarkList(b *testing.B) {
	const rows = 10_000
	eachKind(b, rows, func(b *testing.B, batch Batch) {
		f := openForBenchmark(b)
		if err := f.Append([]Batch{batch}, nil); err != nil {
			b.Fatal(err)
		}
		r, offsets := rand.New(rand.NewPCG(1, 2)), make([]port.Offset, 50)
		for b.Loop() {
			for i := range offsets {
				offsets[i] = port.Offset(r.IntN(rows))
			}
			slices.Sort(offsets)
			if err := get(f, 0, offsets, func(*port.Record) bool { return true }); err != nil {
				b.Fatal(err)
			}
		}
	})
}
