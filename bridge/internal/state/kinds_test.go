package state_test

import (
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/bridge/internal/state"
)

const softDeleted = "mine+state=orders:${c}/${gone[asc]}/${key}"

// withNullRule gives a node the manual's rule for soft deletion.
func withNullRule(c *bridge.Config) {
	c.Deciding = []string{"mine"}
	c.Mappings[0].AddCondition("/mine/${sub}/null/*")
}

func (n *shopNode) wantAllowed(when, want string) {
	n.s.t.Helper()
	if got := n.keys("mine", "anna/null/"); got != want {
		n.s.t.Errorf("%s: the rule finds %q, want %q", when, got, want)
	}
}

// writeSeats writes one row with a real null, and three others that also get the segment null.
func (s *shop) writeSeats() {
	s.write(0, "a", `{"c":"anna","gone":null}`)
	s.write(0, "b", `{"c":"anna","gone":[2026,3,1]}`)
	s.write(1, "c", `{"c":"anna","gone":{"seconds":1}}`)
	s.write(1, "d", `{"c":"anna"}`)
}

const seatsWarning = "gone is missing in 1 row, an array in 1 row, an object in 1 row"

// Jackson writes times as arrays. Such a row keeps its key when it is soft-deleted, but must stop granting
// the permission.
func TestOnlyNullMatchesNullInARule(t *testing.T) {
	inShop(t, func(t *testing.T, s *shop) {
		n := s.start(t.TempDir(), softDeleted, nil, withNullRule)
		var mu sync.Mutex
		var removed []string
		n.OnKeyLost(func(_ string, key []byte) {
			mu.Lock()
			defer mu.Unlock()
			removed = append(removed, string(key))
		})
		wantRemoved := func(when, key string) {
			t.Helper()
			mu.Lock()
			defer mu.Unlock()
			if !slices.Contains(removed, key) {
				t.Errorf("%s: the removed keys are %q, want %s", when, removed, key)
			}
			removed = nil
		}
		time.Sleep(time.Second)
		for _, rest := range []string{
			`,"gone":[2026,3,1]`, `,"gone":[]`, `,"gone":[null]`, `,"gone":{}`, `,"gone":{"$date":null}`, ``, `,"Gone":null`,
			`,"gone":"__debezium_unavailable_value"`, `,"gone":"null"`, `,"gone":"NaN"`, `,"gone":""`, `,"gone":false`, `,"gone":0`,
		} {
			s.write(0, "a", `{"c":"anna","gone":null}`)
			n.wantAllowed("before "+rest, "anna/null/a")
			s.write(0, "a", `{"c":"anna"`+rest+`}`)
			n.wantAllowed(rest, "")
			wantRemoved(rest, "anna/null/a")
		}

		// A rule that ignores the sort field gets the key with an empty segment, and must learn of its removal in that
		// form.
		s.write(0, "a", `{"c":"anna","gone":[1]}`)
		n.wantKeys("an array", "mine", "anna//a")
		(&app{topic: "mine"}).want(n, viaResync, "anna/null/a")
		s.order(0, "a", "")
		wantRemoved("a deletion", "anna//a")

		s.write(0, "a", `{"c":"anna","gone":null}`)
		s.write(1, "a", `{"c":"anna","gone":[1]}`)
		n.wantAllowed("an array in another partition", "")
		wantRemoved("an array in another partition", "anna/null/a")

		s.write(1, "a", `{"c":"anna","gone":null}`)
		s.write(1, "a", `[{"c":"anna","gone":null}]`)
		n.wantAllowed("a value that is no object", "anna/null/a?")
	})
}

func TestKindsSurviveARestartAndReachEdges(t *testing.T) {
	inShop(t, func(t *testing.T, s *shop) {
		dir := t.TempDir()
		s.writeSeats()
		voter := s.start(dir, softDeleted, nil)
		edge := s.start("", softDeleted, voter, withNullRule)
		time.Sleep(time.Second)
		edge.wantAllowed("an edge of a voter without rules", "anna/null/a")
		if edge.fetched.Load() > 0 || !edge.warns(seatsWarning) {
			t.Errorf("the edge has read %d records from Kafka, and warns %v", edge.fetched.Load(), edge.WrongLists())
		}
		voter.Stop()
		voter = s.start(dir, softDeleted, nil, withNullRule)
		time.Sleep(time.Second)
		voter.wantAllowed("a rule that is added later", "anna/null/a")
		if !voter.warns(seatsWarning) {
			t.Errorf("after a restart the node warns %v", voter.WrongLists())
		}
		for _, key := range []string{"b", "c", "d"} {
			s.write(1, key, `{"c":"anna","gone":"2026-03-01"}`)
		}
		if warnings := voter.WrongLists(); len(warnings) > 0 {
			t.Errorf("the rows are corrected, and the node warns %v", warnings)
		}
	})
}

func TestIndexWithoutKindsIsBuiltAgainForRules(t *testing.T) {
	inShop(t, func(t *testing.T, s *shop) {
		dir := t.TempDir()
		s.writeSeats()
		released := s.start(t.TempDir(), softDeleted, nil)
		time.Sleep(time.Second)
		released.StateService().(*state.Service).ForgetKinds("orders", "mine")

		edge := s.start("", softDeleted, released, withNullRule)
		plainEdge := s.start("", softDeleted, released)
		withoutRules := s.start(dir, softDeleted, released) // It saves the index that it loads.
		time.Sleep(time.Second)
		edge.wantAllowed("an edge", "anna/null/a")
		if plainEdge.fetched.Load() > 0 {
			t.Error("a node without rules has not used the index")
		}
		(&app{topic: "mine"}).want(withoutRules, viaResync, "anna/null/a anna/null/b anna/null/c anna/null/d")
		withoutRules.Stop()

		upgraded := s.start(dir, softDeleted, nil, withNullRule)
		time.Sleep(time.Second)
		upgraded.wantAllowed("a voter", "anna/null/a")
		if !upgraded.warns(seatsWarning) {
			t.Errorf("the node warns %v", upgraded.WrongLists())
		}
	})
}

func TestMixedKindsAreReportedWhileTheyLast(t *testing.T) {
	inShop(t, func(t *testing.T, s *shop) {
		for i, rank := range []string{"1e5", "1f", "2"} {
			s.write(0, fmt.Sprint(i), `{"rank":"`+rank+`"}`)
		}
		n := s.start(t.TempDir(), "mine+state=orders:${rank[asc]}/${key}", nil)
		time.Sleep(time.Second)
		if !n.warns("a number in 2 rows, a text in 1 row. Write ${rank[asc:text]}") {
			t.Errorf("the node warns %v", n.WrongLists())
		}
		s.order(0, "1", "")
		if warnings := n.WrongLists(); len(warnings) > 0 {
			t.Errorf("only numbers are left, and the node warns %v", warnings)
		}
	})
}
