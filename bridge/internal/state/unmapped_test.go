package state_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/bridge/port"
)

func (s *shop) writeValue(partition int32, key, value string) {
	s.k.Do(func() { s.k.Part(orders(partition)).Append(bridge.Record{Key: []byte(key), Value: []byte(value)}) })
	time.Sleep(10 * time.Millisecond)
}

// wantUnmapped checks the counts of unmapped records, each written as "reason records partition/offset warns".
func (n *shopNode) wantUnmapped(want string) {
	n.s.t.Helper()
	time.Sleep(10 * time.Second)
	var all []string
	for _, u := range n.Unlisted() {
		all = append(all, fmt.Sprintf("%s %d %d/%d %v", u.Reason, u.Records, u.Partition, u.Offset, u.Warns))
	}
	if got := strings.Join(all, ", "); got != want {
		n.s.t.Errorf("unlisted: %q, want %q", got, want)
	}
}

func TestUnmappedRecordsAreCountedOnce(t *testing.T) {
	inShop(t, func(t *testing.T, s *shop) {
		s.order(0, "1", "anna")
		s.writeValue(0, "2", `{"c":null}`)
		dir := t.TempDir()
		n := s.start(dir, "", nil)
		n.wantUnmapped("null_or_empty 1 0/1 true")
		s.writeValue(1, "3", `{"c":""}`)
		s.order(1, "4", "a/b")
		s.order(1, "5", "anna")
		(&app{topic: "mine"}).want(n, viaResync, "anna/1 anna/5")
		const all = "null_or_empty 2 1/0 true, slash 1 1/1 true"
		n.wantUnmapped(all)

		dir = n.crash(dir)
		n = s.start(dir, "", nil)
		n.wantUnmapped(all)
		n.Stop()
		n = s.start(dir, "", nil)
		edge := s.start("", "", n)
		time.Sleep(2 * time.Hour)
		n.wantUnmapped(all)
		edge.wantUnmapped(all)
		if got := edge.Unlisted()[1].Message; !strings.HasSuffix(got, "value.c has a slash") {
			t.Errorf("the message is %q", got)
		}

		s.order(0, "2", "ben")
		s.order(1, "3", "")
		if got := edge.StateTopics()[0]; got.Unlisted != 1 {
			t.Errorf("%+v, want one unlisted row", got)
		}
		s.order(1, "4", "ben")
		edge.wantUnmapped(strings.ReplaceAll(all, "true", "false"))
		n.Stop()
		s.start(dir, "mine+state=orders:all/${key}", nil).wantUnmapped("")
	})
}

// Without a state, or if some rows are meant to be unmapped, the node cannot tell whether a row was fixed. The warning
// then ends after a time.
func TestWarningOfUnmappedRecordsEnds(t *testing.T) {
	for _, name := range []string{"mine", "mine+state"} {
		inShop(t, func(t *testing.T, s *shop) {
			n := s.start("", name+"=orders:${c[*]}/${key}", nil)
			time.Sleep(10 * time.Second)
			s.writeValue(0, "1", `{"c":[]}`)
			s.writeValue(0, "2", `{"c":1}`)
			s.writeValue(0, "2", `{"c":[1,2]}`)
			n.wantUnmapped("empty_array 1 0/0 false, wrong_type 1 0/1 true")
			time.Sleep(time.Hour)
			n.wantUnmapped("empty_array 1 0/0 false, wrong_type 1 0/1 false")
		})
	}
}

func TestTiesAreCounted(t *testing.T) {
	inShop(t, func(t *testing.T, s *shop) {
		want := func(n *shopNode, tied int) {
			t.Helper()
			time.Sleep(10 * time.Second)
			warned := strings.Count(fmt.Sprint(n.WrongLists()), "same timestamp")
			if got := n.StateTopics()[0]; got.Tied != int64(tied) || warned != tied {
				t.Errorf("%+v and %d warnings, want %d", got, warned, tied)
			}
		}
		n := s.start(t.TempDir(), "", nil)
		s.k.Do(func() {
			for p := range int32(2) {
				s.k.Part(orders(p)).Append(bridge.Record{Key: []byte("1"), Value: fmt.Appendf(nil, `{"c":%d}`, p)})
			}
		})
		want(n, 1)
		want(s.start("", "", n), 1)
		s.order(0, "1", "anna")
		want(n, 0)
	})
}

func TestUnreadableRecordsAreCounted(t *testing.T) {
	unreadable := &port.RecordFormat{Name: "test", Key: port.Decoded, Value: port.Decoded}
	unreadable.Convert = func(_ port.TopicID, r port.Record, _ func(port.SchemaID, bool) port.ValueReader) (port.Record, error) {
		r.Value = []byte(port.Withheld)
		if string(r.Key) != "1" {
			r.Key = r.Value
		}
		return r, nil
	}
	inShop(t, func(t *testing.T, s *shop) {
		write := func() {
			s.k.Do(func() { s.k.Part(orders(1)).Append(bridge.Record{Value: []byte("TRUNCATE")}) })
			s.order(0, "1", "anna")
			s.order(0, "2", "anna")
		}
		write()
		n := s.start("", "", nil, func(c *bridge.Config) { c.Formats = func(string) *port.RecordFormat { return unreadable } })
		time.Sleep(10 * time.Second)
		write()
		const each = "unreadable_value 2 0/2 true, unreadable_key 2 0/3 true"
		n.wantUnmapped(each + ", " + each) // Both the mapping and the topic count them.
	})
}

// With +optional, a row without the field, such as an unassigned ticket, is counted but must not keep the alert firing.
func TestOptionalMappingCountsWithoutWarning(t *testing.T) {
	for _, name := range []string{"mine+optional", "mine+state+optional", "mine+optional+state"} {
		inShop(t, func(t *testing.T, s *shop) {
			n := s.start("", name+"=orders:${c}/${key}", nil)
			time.Sleep(10 * time.Second)
			s.writeValue(0, "1", `{}`)
			n.wantUnmapped("missing 1 0/0 true") // The warning is on at first, because the field's name may be misspelt.
			s.order(0, "2", "a/b")
			s.order(0, "2", "anna")
			s.writeValue(0, "3", `{"c":null}`)
			n.wantUnmapped("missing 1 0/0 false, slash 1 0/1 true, null_or_empty 1 0/3 false")
			time.Sleep(time.Hour)
			n.wantUnmapped("missing 1 0/0 false, slash 1 0/1 false, null_or_empty 1 0/3 false")
		})
	}
}
