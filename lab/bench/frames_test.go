package bench

import (
	"bytes"
	"testing"

	"github.com/tidewire/tidewire/lab/rig"
)

// frameOf is one frame with any opcode, as a server sends it.
func frameOf(op byte, payload string) []byte { return rig.AppendServerFrame(nil, op, []byte(payload)) }

func BenchmarkFrames(b *testing.B) {
	frame, _ := floorFrameForTest(512)
	data := bytes.Repeat(frame, 100)
	var s rig.Frames
	var sum uint64
	b.SetBytes(int64(len(frame)))
	b.ReportAllocs()
	for b.Loop() {
		_ = s.Feed(data, func(_ byte, p []byte) error {
			_, n, _, _, _ := nextStamp(p)
			sum += n
			return nil
		})
	}
	b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N)/100, "ns/frame")
	_ = sum
}

// floorFrameForTest is a msg frame with a value of size bytes.
func floorFrameForTest(size int) ([]byte, int) {
	p := append([]byte(`{"op":"msg","subject":"/bench/k00000","pos":[0,1,17],"prev":[1,16],"ts":1700000000000,"data":`), appendValue(nil, 1700000000000000000, 17, size)...)
	f := rig.AppendServerFrame(nil, rig.OpText, append(p, '}'))
	return f, bytes.Index(f, stampBytes)
}
