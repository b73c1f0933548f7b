package binread

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"math"
	"testing"
)

func TestSliceFailsAtEveryCut(t *testing.T) {
	whole := append(binary.AppendVarint(binary.AppendUvarint(nil, math.MaxUint64), -300), 7, 2, 'a', 'b')
	for n := range len(whole) + 1 {
		r := Of(whole[:n])
		u, v, b, text := r.Uvarint(), r.Varint(), r.Byte(), r.Next(uint64(r.Count(1)))
		isRight := u == math.MaxUint64 && v == -300 && b == 7 && string(text) == "ab"
		if isWhole := n == len(whole); isRight != isWhole || r.Failed() == isWhole || r.Len() != 0 {
			t.Errorf("%d of %d bytes: %d, %d, %d, %q, failed: %v", n, len(whole), u, v, b, text, r.Failed())
		}
	}
}

func TestSliceRefusesImpossibleNumbers(t *testing.T) {
	for name, read := range map[string]func(*Slice){
		"a count":     func(r *Slice) { r.Count(5) },
		"a length":    func(r *Slice) { r.Next(math.MaxUint64) },
		"an overflow": func(r *Slice) { r.Byte(); r.Uvarint() },
	} {
		r := Of(append(append([]byte{3}, bytes.Repeat([]byte{0xff}, 10)...), 1, 1))
		if read(&r); !r.Failed() || r.Byte() != 0 {
			t.Errorf("%s: the reader goes on", name)
		}
	}
}

func TestStreamKeepsItsFirstError(t *testing.T) {
	malformed := errors.New("malformed")
	r := Stream{Reader: bufio.NewReader(bytes.NewReader([]byte{5, 'a', 6, 1, 'b'})), Malformed: malformed}
	if n, b := r.Number(5), r.Fill(make([]byte, 1)); n != 5 || b[0] != 'a' || r.Err != nil {
		t.Errorf("within the limit: %d, %q, %v", n, b, r.Err)
	}
	if n, next, b := r.Number(5), r.Number(5), r.Fill(make([]byte, 1)); n+next != 0 || b[0] != 0 || !errors.Is(r.Err, malformed) {
		t.Errorf("above the limit: %d, %d, %q, %v", n, next, b, r.Err)
	}
}
