package state

import (
	"testing"

	"github.com/tidewire/tidewire/bridge/port"
)

// An edge node merges its own resync point with its voter's, and either of them may be the newer one.
func TestMergedResyncPointCoversTheClientsOfBoth(t *testing.T) {
	at := func(seqno port.Seqno) port.Position { return port.Position{Epoch: 1, Seqno: seqno} }
	older, newer := resyncPoint{Heads: []port.Position{at(5)}}, resyncPoint{Heads: []port.Position{at(9), at(3)}}
	for _, both := range [][2]resyncPoint{{older, newer}, {newer, older}, {{}, newer}, {newer, {}}} {
		p := both[0]
		p.merge(both[1])
		if !p.covers(map[int32]port.Position{0: at(9), 1: at(3)}) || p.covers(map[int32]port.Position{0: at(10)}) || p.covers(map[int32]port.Position{1: at(4)}) {
			t.Errorf("%+v from %+v", p, both)
		}
	}
	if older.Heads[0] != at(5) {
		t.Error("heads were changed in place")
	}
}
