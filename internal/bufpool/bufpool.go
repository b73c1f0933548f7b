// Package bufpool keeps byte slices for their next use. Sending a list to a client takes two
// buffers. Without a pool they are most of the garbage when many clients load lists at once, and
// each garbage collection delays live records.
package bufpool

import (
	"math/bits"
	"sync"
)

// Between two powers of two there are four sizes, so a slice has at most a quarter more room than was
// asked for.
const (
	minShift, maxShift = 8, 18
	smallest, largest  = 4 << minShift, 4 << maxShift // 1 KiB and 1 MiB
)

var pools [4*(maxShift-minShift) + 1]sync.Pool

func sizeOf(class int) int { return (4 + class%4) << (minShift + class/4) }

// classOf returns the largest class whose size is at most n, which is at least smallest.
func classOf(n int) int {
	shift := bits.Len(uint(n)) - 3
	return 4*(shift-minShift) + n>>shift - 4
}

// Get returns an empty slice with room for n bytes.
func Get(n int) []byte {
	class := 0
	if n > largest {
		return make([]byte, 0, n+n/4) // so that Grow copies rarely
	} else if n > smallest {
		class = classOf(n-1) + 1
	}
	if b, ok := pools[class].Get().(*[]byte); ok {
		return *b
	}
	return make([]byte, 0, sizeOf(class))
}

// Put takes a slice that nobody uses any more. It need not be from Get. It is cleared, so that a
// reader who has kept it by mistake fails at once.
func Put(b []byte) {
	if cap(b) < smallest || cap(b) > largest {
		return
	}
	clear(b)
	class := classOf(cap(b))
	empty := b[:0:sizeOf(class)]
	pools[class].Put(&empty)
}

// Grow returns b, or a copy of it, with room for n more bytes. Nobody else may use b.
func Grow(b []byte, n int) []byte {
	if n <= cap(b)-len(b) {
		return b
	}
	defer Put(b)
	return append(Get(len(b)+n), b...)
}
