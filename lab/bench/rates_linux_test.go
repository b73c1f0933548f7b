package bench

import "testing"

func TestSearchOfTheHighestRate(t *testing.T) {
	for _, limit := range []float64{100, 130, 999, 1000, 5555, 30_000} {
		windows := 0
		got, err := searchRate(1000, func(rate float64) (bool, error) {
			windows++
			return rate <= limit && windows != 1, nil // the machine stalls in the first window
		})
		if limit < 125 && got != 0 || limit >= 125 && (got > limit || got < limit/finest) || err != nil {
			t.Errorf("a server that holds %.0f records a second is measured at %.0f: %v", limit, got, err)
		}
	}
}
