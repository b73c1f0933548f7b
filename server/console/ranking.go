package console

import "time"

// rankEvery is how long the order of topics stays. Topics with similar rates would otherwise swap with each refresh.
const rankEvery = 15 * time.Second

// A ranking says which topics are the busiest. The zero value is ready.
type ranking struct {
	at     time.Time
	scores map[string]float64 // They are the sums of the rates in the period that ended at that time.
	sums   map[string]float64 // These are the sums since then. Quiet topics have no entry.
}

// observe adds the current rates. While all topics have been quiet, the first record ends the period.
func (r *ranking) observe(topics []Topic, now time.Time) {
	if r.sums == nil {
		r.sums = map[string]float64{}
	}
	for _, t := range topics {
		if t.Rate != nil && *t.Rate > 0 {
			r.sums[t.Topic] += *t.Rate
		}
	}
	if len(r.scores) == 0 || now.Sub(r.at) >= rankEvery {
		r.at, r.scores, r.sums = now, r.sums, nil
	}
}
