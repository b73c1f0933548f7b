package bench

import "testing"

// The records do not get old enough to be packed here. night-limit needs root, and night-live is one of the peers.
func TestBenchOfANight(t *testing.T) {
	o := local(t)
	t.Parallel()
	o.Scenarios, o.ClusterSize, o.Old = "night-(unread|followed|random|schema|edges)", 1, o.Tidewire
	r, err := Run(t.Context(), o)
	var want []string
	for _, s := range o.selected() {
		want = append(want, s.Name+" "+ServerTidewire, s.Name+" "+ServerOld)
	}
	check(t, r, err, want)
	for _, s := range o.selected() {
		for _, target := range s.Targets {
			if f := r.figure(s.Name, target.Metric); len(f.Servers) != 2 {
				t.Errorf("%s lacks %s: %+v", s.Name, target.Metric, f)
			}
		}
	}
}
