package cache

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"
)

const (
	benchOrders    = 200_000
	benchCustomers = benchOrders / 20
)

func benchCustomer(n int) []byte { return fmt.Appendf(nil, "%036x", uint64(n)*0x9e3779b97f4a7c15) }

// ordersLog returns a log with the frames of orders, which are due for packing. Its readers share nothing.
func ordersLog() *Log {
	clk := newClock()
	s, l := oneLog(Config{Budget: 1 << 30, Now: clk.Now})
	s.recent.limit = 0
	r := rand.New(rand.NewPCG(1, 1))
	for n := range benchOrders {
		key := benchCustomer(n % benchCustomers)
		frame := fmt.Appendf(nil, `{"op":"msg","subject":"/orders/%s","partition":3,"epoch":1,"seqno":%d,"ts":%d,"data":{"id":"%016x%016x",`+
			`"customer":"%s","status":"open","total":%d,"items":[`, key, n+1, 1_700_000_000_000+n, r.Uint64(), r.Uint64(), key, r.IntN(10_000))
		for range 3 {
			frame = fmt.Appendf(frame, `{"sku":"%012x","quantity":%d,"price":%d,"currency":"EUR","warehouse":"north-%d"},`,
				r.Uint64()>>16, r.IntN(5), r.IntN(50_000), r.IntN(4))
		}
		l.Append(Batch{
			Records: []Record{{Key: key, Pos: at(1, n+1)}},
			Encode:  func(dst []byte, _ int, _ Position, _ bool) []byte { return append(dst, frame...) },
		})
	}
	clk.advance(2 * time.Minute)
	return l
}

// BenchmarkPages shows what the size of a page decides: the memory of a record, and the times to pack and read one.
func BenchmarkPages(b *testing.B) {
	for _, pageBytes := range []int{2 << 10, 3 << 10, 4 << 10, 8 << 10} {
		l := ordersLog()
		l.store.pageBytes = pageBytes
		began := time.Now()
		l.Pack()
		packing := time.Since(began)
		b.Run(fmt.Sprint(pageBytes, "/key"), func(b *testing.B) {
			var items []Item
			for n := 0; b.Loop(); n++ {
				items = l.ReadKey(0, benchCustomer(n*7919%benchCustomers), 1<<20, items[:0]).Items
			}
			b.ReportMetric(float64(b.Elapsed())/float64(b.N*len(items)), "ns/record")
			b.ReportMetric(float64(l.store.LogBytes())/benchOrders, "B/record")
			b.ReportMetric(float64(packing)/benchOrders, "pack-ns/record")
		})
		b.Run(fmt.Sprint(pageBytes, "/all"), func(b *testing.B) {
			for b.Loop() {
				for at := Index(0); at < benchOrders; {
					at = l.ReadAll(at, 256<<10).Next
				}
			}
			b.ReportMetric(float64(b.Elapsed())/float64(b.N*benchOrders), "ns/record")
		})
	}
}
