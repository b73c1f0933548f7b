package state

import (
	"testing"

	"github.com/tidewire/tidewire/bridge/port"
)

// An edge node with an old doubt gets its voter's newer one, or the other way round.
func TestMergedDoubtCoversTheClientsOfBoth(t *testing.T) {
	at := func(seqno port.Seqno) port.Position { return port.Position{Epoch: 1, Seqno: seqno} }
	older, newer := doubt{Heads: []port.Position{at(5)}}, doubt{Heads: []port.Position{at(9), at(3)}}
	for _, both := range [][2]doubt{{older, newer}, {newer, older}, {{}, newer}, {newer, {}}} {
		d := both[0]
		d.merge(both[1])
		if !d.covers(map[int32]port.Position{0: at(9), 1: at(3)}) || d.covers(map[int32]port.Position{0: at(10)}) || d.covers(map[int32]port.Position{1: at(4)}) {
			t.Errorf("%+v from %+v", d, both)
		}
	}
	if older.Heads[0] != at(5) {
		t.Error("heads were changed in place")
	}
}
