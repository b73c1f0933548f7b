package bench

import "fmt"

// In the scenario filter each record has a place on a circle, and each filter fits an arc of it. So
// it is known how many clients get a record.

// places is how many places the circle has. As many records in a row have each of them once.
const places = 1000

// placedBytes is the size of a value.
const placedBytes = 2 << 10

// placeOf returns the place of a record. Neighbours are far from each other, as each step is some
// 0.618 of the circle.
func placeOf(n uint64) int { return int(n % places * 619 % places) }

// arc is some consecutive places. It may go over the end of the circle.
type arc struct{ from, width int }

// filter returns the text of the filter that fits this arc. It is empty for the whole circle.
func (a arc) filter() string {
	if a.width == places {
		return ""
	}
	name, from := "place", a.from
	if from+a.width > places {
		name, from = "opposite", from-places/2
	}
	return fmt.Sprintf("%s>=%d,%s<%d", name, from, name, from+a.width)
}

// fitting returns how many messages clients with these arcs get of the records from first to before
// end.
func fitting(arcs []arc, first, end uint64) (sum int64) {
	var clients [places]int64
	for _, a := range arcs {
		for i := range a.width {
			clients[(a.from+i)%places]++
		}
	}
	for n := first; n < end; n++ {
		sum += clients[placeOf(n)]
	}
	return sum
}

// appendPlaced appends a value like appendValue's with the record's place, the place opposite to
// it, and many other fields.
func appendPlaced(dst []byte, t int64, n uint64, size int) []byte {
	const field = `,"detail%02d":"some words or so"` // with two digits it has fieldSize bytes
	const fieldSize = 30
	end := len(dst) + size - len("}")
	dst = appendValue(dst, t, n, MinSize)
	place := placeOf(n)
	dst = fmt.Appendf(dst[:len(dst)-len("}")], `,"place":%d,"opposite":%d`, place, (place+places/2)%places)
	for i := 0; end-len(dst) >= 2*fieldSize; i++ {
		dst = fmt.Appendf(dst, field, i%100)
	}
	return fmt.Appendf(dst, `,"last":"%*s"}`, end-len(dst)-len(`,"last":""`), "")
}
