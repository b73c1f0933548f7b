package delivery

import (
	"bytes"
	"testing"

	"github.com/tidewire/tidewire/bridge"
)

// One partition catches up while another one, whose records were evicted, still has records from
// Kafka to send. The vector in `live` must omit that one: a client that resumed from its position
// would never get those records.
func TestLiveOmitsPartitionsThatWait(t *testing.T) {
	r := newRoom(t)
	s := r.client()
	s.Hold()
	sub := &Subscription{s: s, Text: "/t/*", waiting: 1}
	replayed := &cursor{sub: sub, partition: 0, live: true, pos: bridge.Position{Epoch: 1, Seqno: 9}, replay: &replay{buffered: []byte("x"), joined: true}}
	passes := &cursor{sub: sub, partition: 1, pos: bridge.Position{Epoch: 1, Seqno: 5}}
	sub.cursors.Store(&[]*cursor{replayed, passes})
	s.Lock()
	defer s.Unlock()
	if passes.checkLive(); !bytes.Contains(s.writer.control, []byte(`"at":[[1,1,5]]`)) {
		t.Errorf("%q", s.writer.control)
	}
}
