package rig

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"strings"
	"testing"
)

// frameOf is one frame with any opcode, as a server sends it.
func frameOf(op byte, payload string) []byte { return AppendServerFrame(nil, op, []byte(payload)) }

// feedAll feeds chunks and returns the frames that came out, and the error.
func feedAll(chunks ...[]byte) (frames []string, err error) {
	var s Frames
	for _, c := range chunks {
		err = s.Feed(c, func(op byte, payload []byte) error {
			frames = append(frames, fmt.Sprintf("%d %s", op, payload))
			return nil
		})
		if err != nil {
			return frames, err
		}
	}
	return frames, nil
}

func TestFramesCutAnywhere(t *testing.T) {
	var whole []byte
	var want []string
	for i, size := range []int{0, 1, 125, 126, 127, 300, 65535, 65536, 3} {
		op := []byte{OpText, OpPing, OpClose, OpPong}[i%4]
		payload := strings.Repeat(string(rune('a'+i)), size)
		whole = append(whole, frameOf(op, payload)...)
		want = append(want, fmt.Sprintf("%d %s", op, payload))
	}
	check := func(what string, chunks ...[]byte) {
		t.Helper()
		got, err := feedAll(chunks...)
		if err != nil || strings.Join(got, "|") != strings.Join(want, "|") {
			t.Fatalf("%s: %d frames, %v", what, len(got), err)
		}
	}
	check("whole", whole)
	var single [][]byte
	for i := range whole {
		single = append(single, whole[i:i+1])
	}
	check("byte by byte", single...)
	// Cut the data in two at every byte of the small frames and of the large frames' headers. Also
	// cut the small frames in three.
	for i := range len(whole) {
		if i > 1200 && i%997 > 20 {
			continue
		}
		check(fmt.Sprintf("cut at %d", i), whole[:i], whole[i:])
		if end := min(i+3, len(whole)); i < 1200 {
			check(fmt.Sprintf("cut at %d and %d", i, end), whole[:i], whole[i:end], whole[end:])
		}
	}
}

func TestFramesThatAreRefused(t *testing.T) {
	huge := binary.BigEndian.AppendUint64([]byte{0x81, 127}, MaxFrame+1)
	wrap := binary.BigEndian.AppendUint64([]byte{0x81, 127}, 1<<63+5)
	for name, b := range map[string][]byte{
		"not final": {0x01, 0}, "compressed": {0xc1, 0}, "masked": {0x81, 0x80, 0, 0, 0, 0}, "too large": huge, "larger than int": wrap,
	} {
		if _, err := feedAll(b); !errors.Is(err, ErrFrame) {
			t.Errorf("%s: %v", name, err)
		}
		var single [][]byte
		for i := range b {
			single = append(single, b[i:i+1])
		}
		if _, err := feedAll(single...); !errors.Is(err, ErrFrame) {
			t.Errorf("%s, byte by byte: %v", name, err)
		}
	}
	stop := errors.New("stop")
	var s Frames
	if err := s.Feed(frameOf(OpText, "x"), func(byte, []byte) error { return stop }); !errors.Is(err, stop) {
		t.Error(err)
	}
}

func TestClientFrame(t *testing.T) {
	for _, size := range []int{0, 5, 125, 126, 65535, 65536} {
		payload := bytes.Repeat([]byte("ab"), size)[:size]
		b := AppendClientFrame(nil, Fin|OpText, payload)
		if b[1]&0x80 == 0 {
			t.Fatal("not masked")
		}
		b[1] &^= 0x80
		need, header, whole, err := FrameNeed(append(b, 0, 0, 0, 0))
		if err != nil || !whole || need+4 != len(b) {
			t.Fatalf("%d: %d of %d, %v", size, need, len(b), err)
		}
		key := b[header : header+4]
		for i, c := range b[header+4:] {
			if c^key[i&3] != payload[i] {
				t.Fatalf("%d: byte %d", size, i)
			}
		}
	}
}

// However the input is cut, Frames returns the same frames and the same error, and keeps no more
// bytes than came in.
func FuzzFrames(f *testing.F) {
	f.Add(append(frameOf(OpText, `{"op":"msg"}`), frameOf(OpPing, "p")...), uint16(3), uint16(7))
	f.Add(frameOf(OpText, strings.Repeat("x", 70000)), uint16(1), uint16(9))
	f.Add([]byte{0x81, 0xff, 1, 2, 3}, uint16(1), uint16(1))
	f.Add([]byte{0x81, 127, 0, 0, 0, 0, 0, 0, 0, 1, 'x', 0x81}, uint16(4), uint16(5))
	f.Fuzz(func(t *testing.T, b []byte, first, second uint16) {
		want, wantErr := feedAll(b)
		i := min(int(first), len(b))
		j := min(i+int(second), len(b))
		got, err := feedAll(b[:i], b[i:j], b[j:])
		if strings.Join(got, "|") != strings.Join(want, "|") || errors.Is(err, ErrFrame) != errors.Is(wantErr, ErrFrame) {
			t.Fatalf("%q at %d, %d: %q, %v; whole: %q, %v", b, i, j, got, err, want, wantErr)
		}
		// A simple parser finds the same frames.
		rest, n := b, 0
		for len(rest) >= 2 && rest[0]&0xf0 == 0x80 && rest[1] <= 127 {
			header, size := 2, uint64(rest[1])
			if size == 126 && len(rest) >= 4 {
				header, size = 4, uint64(rest[2])<<8|uint64(rest[3])
			} else if size == 127 && len(rest) >= 10 {
				header, size = 10, binary.BigEndian.Uint64(rest[2:])
			} else if size >= 126 {
				break
			}
			if size > MaxFrame || uint64(len(rest)) < uint64(header)+size {
				break
			}
			if n >= len(want) || want[n] != fmt.Sprintf("%d %s", rest[0]&15, rest[header:header+int(size)]) {
				t.Fatalf("frame %d of %q: %q", n, b, want)
			}
			rest = rest[header+int(size):]
			n++
		}
		if n != len(want) {
			t.Fatalf("%q: %d frames, want %d", b, len(want), n)
		}
		var s Frames
		_ = s.Feed(b, func(byte, []byte) error { return nil })
		if len(s.cut) > len(b) {
			t.Fatalf("kept %d bytes of %d", len(s.cut), len(b))
		}
	})
}

func TestFramesAllocateNothing(t *testing.T) {
	b := bytes.Repeat(frameOf(OpText, strings.Repeat("x", 600)), 20)
	cut := len(b)/2 + 100
	var s Frames
	n := 0
	each := func(byte, []byte) error { n++; return nil }
	feed := func() { _, _ = s.Feed(b[:cut], each), s.Feed(b[cut:], each) }
	feed() // the first cut frame allocates the buffer
	if allocs := testing.AllocsPerRun(100, feed); allocs != 0 || n == 0 {
		t.Errorf("%v allocations for %d frames", allocs, n)
	}
}
