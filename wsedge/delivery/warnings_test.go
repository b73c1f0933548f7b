package delivery

import (
	"strings"
	"testing"

	"github.com/tidewire/tidewire/wsedge/filter"
	"github.com/tidewire/tidewire/wsedge/protocol"
)

// The sample for a warning comes from a topic's newest records. Before, each subscription to a prefix without records
// searched the whole cache for one.
func TestWarningsSearchOnlyTheNewestRecords(t *testing.T) {
	r := newRoom(t)
	warnings := func() string {
		op := protocol.Op{}
		op.Subject, _ = protocol.ParseSubject("/t/rare/*")
		var err error
		op.Filter, err = filter.Parse("tpye=A")
		if err != nil {
			t.Fatal(err)
		}
		r.svc.AddWarnings(&op, true)
		return strings.Join(op.Warnings.List(), " ")
	}
	r.put("rare/1")
	for range searchedRecords - 1 {
		r.put("busy/1")
	}
	if got := warnings(); !strings.Contains(got, "tpye") {
		t.Errorf("with the oldest record that is searched, the warnings are %q", got)
	}
	r.put("busy/1")
	if got := warnings(); got != "" {
		t.Errorf("an older record was found: %s", got)
	}
}
