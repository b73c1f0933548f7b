package wsedge

import (
	"slices"
	"testing"
)

// Sessions that come at the same moment are each visited twice in an interval, and their visits are spread
// over all of it.
func TestScheduleSpreadsVisits(t *testing.T) {
	const beat, count, start = 25_000, 20_000, 1000
	sc := schedule{half: beat / 2}
	for range count {
		sc.add(new(session), start)
	}
	visits, mains := map[*session]int{}, map[*session]int{}
	var mainsIn [beat / 1000]int
	for now := sc.next(2 * beat); now <= start+beat; now = sc.next(2 * beat) {
		due, main := sc.due(nil, now)
		if len(due) > batchSize {
			t.Fatalf("%d sessions at once", len(due))
		}
		for _, s := range due {
			visits[s]++
			if main {
				mains[s]++
				mainsIn[(now-start-1)/1000]++
			}
		}
	}
	for s, n := range visits {
		if n != 2 || mains[s] != 1 {
			t.Fatalf("%d visits in an interval, %d of them main ones", n, mains[s])
		}
	}
	if mean := count / len(mainsIn); len(visits) != count || slices.Max(mainsIn[:]) > mean*5/4 {
		t.Errorf("%d sessions were visited, in each second %v", len(visits), mainsIn)
	}
}

// Sessions that have left are not visited, and others take their places.
func TestScheduleReusesBatches(t *testing.T) {
	sc := schedule{half: 500}
	for now := int64(0); now < 30_000; now += 10_000 {
		all := make([]session, 2*batchSize)
		for i := range all {
			sc.add(&all[i], now)
		}
		for i := range all[1:] {
			sc.remove(&all[i])
		}
		if due, _ := sc.due(nil, now+1000); len(due) != 1 || due[0] != &all[len(all)-1] {
			t.Fatalf("%d sessions are due, want the last one", len(due))
		}
		sc.remove(&all[len(all)-1])
		if due, _ := sc.due(nil, now+2000); len(due) > 0 || len(sc.queue) > 0 || sc.made != 2 {
			t.Fatalf("%d sessions are due, %d of %d batches are queued", len(due), len(sc.queue), sc.made)
		}
	}
}
