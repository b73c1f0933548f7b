package bench

import "testing"

// Each client gets the records that fit its filter, and no others.
func TestBenchOfFilters(t *testing.T) {
	o := local(t)
	o.ClusterSize, o.Scenarios = 1, "filter"
	// The target is a ratio of CPU times. Linux counts them in ticks, and a short window may have none.
	r, err := runEnough(t, o, func(s Sample) bool {
		return s.Server != ServerOneFilter && s.Server != ServerManyFilters || s.Values["cpu_record_us"] > 0
	})
	check(t, r, err, []string{"filter tidewire", "filter tidewire+1filter", "filter tidewire+1000filters", "filter tidewire+1000rare"})
	if v := r.Outcomes[0].Verdicts; len(v) == 0 || v[0].Value <= 0 {
		t.Errorf("the target has no value: %+v", v)
	}
}
