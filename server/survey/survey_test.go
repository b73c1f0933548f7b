package survey

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/replication/election"
)

var (
	start  = time.Unix(1e9, 0)
	orders = map[string]Topic{"orders": {Partitions: 3, Read: true}}
	none   = map[string]Topic{}
)

// selecting returns the survey of n1 in a cluster with one group. Its settings let clients read the topics.
func selecting(topics ...string) *Survey {
	return New(Config{
		Node: "n1", Groups: 1,
		Selects:    func(topic string) (bool, bool) { return slices.Contains(topics, topic), false },
		HasStarted: func(tp bridge.TopicPartition) bool { return tp.Topic == "orders" },
	})
}

func ledBy(leader bridge.NodeID, topics map[string]Topic) Own {
	return Own{Topics: topics, Leaders: []bridge.NodeID{leader}}
}

// A topic that the settings exclude is missed at once. One that they select may just be new, and to count
// it would move groups whenever a topic is created.
func TestWhatANodeMisses(t *testing.T) {
	for name, tc := range map[string]struct {
		survey         *Survey
		own, other     map[string]Topic
		atOnce, atLast int
	}{
		"the same":     {selecting("orders"), orders, orders, 0, 0},
		"excluded":     {selecting(), none, orders, 3, 3},
		"hidden":       {selecting("orders"), none, orders, 0, 3},
		"no publishes": {selecting("orders"), orders, map[string]Topic{"orders": {Partitions: 3, Read: true, Publish: true}}, 3, 3},
		"removed":      {selecting(), none, none, 0, 0},
	} {
		for after, want := range []int{tc.atOnce, tc.atLast} {
			now := start.Add(time.Duration(after) * GracePeriod)
			tc.survey.Hear(now, "n2", Setup{Topics: tc.other})
			if got := tc.survey.Conclude(now, ledBy("n1", tc.own)).Coverage("n1", 0); got != (election.Coverage{Known: true, Missed: want}) {
				t.Errorf("%s, after %v: %+v, want %d", name, now.Sub(start), got, want)
			}
		}
	}
}

func TestNodeThatIsGoneIsForgotten(t *testing.T) {
	s := selecting()
	s.Hear(start, "n2", Setup{Topics: orders, Missed: []int{0}})
	r := s.Conclude(start.Add(Memory+time.Second), ledBy("n1", none))
	if r.Coverage("n1", 0).Missed != 0 || r.Coverage("n2", 0).Known {
		t.Errorf("%+v", r)
	}
}

func TestUnreadPartitions(t *testing.T) {
	for why, tc := range map[string]struct {
		own  Own
		want int
	}{
		"":                           {ledBy("n3", orders), 0},
		"n2 does not have the topic": {ledBy("n2", orders), 3},
		"n1 knows no coordinator":    {ledBy("", orders), 3},
		"n1 cannot start it":         {Own{Topics: orders, Leaders: []bridge.NodeID{"n1"}, Starting: []bridge.TopicPartition{{Topic: "orders"}}}, 1},
	} {
		s := selecting("orders")
		at := func(now time.Time) *Result {
			s.Hear(now, "n2", Setup{Topics: none})
			s.Hear(now, "n3", Setup{Topics: orders})
			return s.Conclude(now, tc.own)
		}
		if r := at(start); r.Unread != 0 {
			t.Errorf("%q: reported at once: %v", why, r.NotServed)
		}
		r := at(start.Add(GracePeriod))
		if r.Unread != tc.want || tc.want > 0 && !strings.Contains(r.NotServed[0].Message, why) {
			t.Errorf("%q: %d partitions, %v", why, r.Unread, r.NotServed)
		}
	}
}

func TestSettingsThatOneReleaseLacksDoNotDiffer(t *testing.T) {
	got := differing(map[string]string{"A": "1", "B": "1", "C": "1"}, map[string]string{"A": "1", "B": "2", "D": "1"})
	if !slices.Equal(got, []string{"B"}) {
		t.Error(got)
	}
}
