package bench

import "testing"

func TestParseTicks(t *testing.T) {
	const stat = "cpu  9 9 9 9 9 9 9 9 9 9\ncpu0 10 1 5 100 20 2 3 4 7 0\ncpu1 1 1 1 1 1 1 1 1 0 0\ncpu10 9 9 9 9 9 9 9 9 0 0\nintr 5 6 7 8 9 10 11 12 13\n"
	if got, err := parseTicks(stat, []int{0, 1}); err != nil || got != (ticks{busy: 25 + 6, all: 145 + 8}) {
		t.Error(got, err)
	}
	if got := (ticks{busy: 40, all: 200}).since(ticks{busy: 10, all: 100}); got != 30 {
		t.Error(got)
	}
	if _, err := parseTicks("cpu0 1 2 x 4 5 6 7 8\n", []int{0}); err == nil {
		t.Error("a line with an invalid number was accepted")
	}
}
