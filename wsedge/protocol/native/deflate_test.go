package native

import (
	"bytes"
	"compress/flate"
	"fmt"
	"io"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/internal/testutil/race"
	"github.com/tidewire/tidewire/wsedge/wsframe"
)

// A compressed frame may refer to an earlier text. Every client that has this text in its window
// can read it.
func TestDeflated(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	said := func(most int) []byte {
		b := fmt.Appendf(nil, `{"subject":"/prices/k%d","data":"`, r.IntN(10))
		for range r.IntN(most) {
			b = append(b, "sell buy  12345"[r.IntN(15)])
			if from := r.IntN(len(b)); r.IntN(4) == 0 {
				b = append(b, b[from:min(from+20, len(b))]...)
			}
		}
		return b
	}
	d := new(Deflated)
	rounds := race.Less[int64](300, 30)
	for range rounds {
		most := 1 << (2 + r.IntN(16))
		base, text := said(most), said(most)
		kind := []byte{wsframe.Text, wsframe.Binary}[r.IntN(2)]
		plain := append(wsframe.AppendHead(nil, kind, len(text)), text...)
		made := d.Make(plain, base)
		if made[0] != kind|rsv1 || wsframe.Len(made) != len(made) {
			t.Fatalf("the frame begins with %x and has %d bytes", made[:10], len(made))
		}
		if got := inflate(t, made, base); !bytes.Equal(got, text) {
			t.Fatalf("%q after %q became %q", text, base, got)
		}
		if got := inflate(t, d.Make(plain, nil), nil); !bytes.Equal(got, text) {
			t.Fatalf("%q became %q", text, got)
		}
	}
	if n := d.Frames.Load(); n != 2*rounds || d.After.Load() >= d.Before.Load() {
		t.Errorf("%d frames counted, %d bytes became %d", n, d.Before.Load(), d.After.Load())
	}
}

func inflate(t *testing.T, frame, base []byte) []byte {
	r := flate.NewReaderDict(io.MultiReader(bytes.NewReader(wsframe.Payload(frame)), strings.NewReader("\x00\x00\xff\xff\x01\x00\x00\xff\xff")), base)
	b, err := io.ReadAll(r)
	if err != nil {
		t.Error(err)
	}
	return b
}

func BenchmarkDeflate(b *testing.B) {
	quote := func(n int) []byte {
		text := fmt.Appendf(nil, `{"op":"msg","subject":"/prices/EURUSD","pos":[3,7,%d],"prev":[7,%d],"ts":1700000000000,"data":{"symbol":"EURUSD","bid":1.08%d,"ask":1.08%d,"volume":1250000,"venue":"LDN","time":"2026-11-25T20:31:08.%dZ","levels":[[1.08450,500000],[1.08449,750000],[1.08448,1000000],[1.08447,1250000]],"asks":[[1.08474,500000],[1.08475,750000],[1.08476,1000000]],"flags":["firm","streaming"],"sequence":%d}}`, n, n-6, n%997, n%997+2, n%1000, n)
		return append(wsframe.AppendHead(nil, wsframe.Text, len(text)), text...)
	}
	frame, before := quote(123456), wsframe.Payload(quote(123450))
	for name, base := range map[string][]byte{"alone": nil, "chained": before} {
		b.Run(name, func(b *testing.B) {
			b.SetBytes(int64(len(frame)))
			b.ReportAllocs()
			var out []byte
			for b.Loop() {
				out = new(Deflated).Make(frame, base)
			}
			b.ReportMetric(float64(len(out))/float64(len(frame)), "ratio")
		})
	}
}
