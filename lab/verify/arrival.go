package verify

import "time"

// lastArrival returns when a subscriber last got a record of this run for the first time. Repeated records and those of
// other producers do not count, because they could keep a run waiting for ever.
func (h *History) lastArrival() (last time.Duration) {
	// Each record of the run has the number of the last subscriber that got it, counted from 1.
	receiver := make(map[string]int, len(h.Written)+len(h.Publishes))
	for i := range h.Written {
		receiver[h.Written[i].ID] = 0
	}
	for i := range h.Publishes {
		receiver[h.Publishes[i].ID] = 0
	}
	for i, s := range h.Subscribers {
		for j := range s.Events {
			e := &s.Events[j]
			if by, isOwn := receiver[e.ID]; e.Kind == Msg && isOwn && by != i+1 {
				receiver[e.ID], last = i+1, max(last, e.Time)
			}
		}
	}
	if h.State != nil {
		last = max(last, h.State.lastArrival())
	}
	return last
}
