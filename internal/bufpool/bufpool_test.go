package bufpool

import (
	"bytes"
	"math/rand/v2"
	"testing"
)

func TestRoomIsEnoughAndNotMuchMore(t *testing.T) {
	sizes := []int{0, 1, 3 * largest}
	for class := range pools {
		sizes = append(sizes, sizeOf(class)-1, sizeOf(class), sizeOf(class)+1)
	}
	for _, n := range sizes {
		Put(make([]byte, n)) // not from Get
	}
	for _, n := range sizes {
		if b := Get(n); len(b) != 0 || cap(b) < n || cap(b) > max(smallest, n+n/4) {
			t.Errorf("Get(%d) has length %d and room for %d", n, len(b), cap(b))
		}
	}
}

// Slices that grow, end and begin in turn never share memory.
func TestSlicesKeepTheirBytes(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	var got, want [8][]byte
	for step := range 4000 {
		i := r.IntN(len(got))
		if r.IntN(6) == 0 {
			if !bytes.Equal(got[i], want[i]) {
				t.Fatalf("step %d: slice %d has changed", step, i)
			}
			Put(got[i])
			got[i], want[i] = nil, nil
		}
		more := bytes.Repeat([]byte{byte(step) | 1}, r.IntN(1<<r.IntN(17)))
		if got[i] = Grow(got[i], len(more)); cap(got[i])-len(got[i]) < len(more) {
			t.Fatalf("step %d: no room for %d more bytes", step, len(more))
		}
		got[i], want[i] = append(got[i], more...), append(want[i], more...)
	}
}

func TestPutClears(t *testing.T) {
	b := append(Get(10), "secret"...)
	if Put(b); !bytes.Equal(b, make([]byte, len(b))) {
		t.Errorf("the slice still has %q", b)
	}
}
