package presence

const (
	// deadAfterHeartbeats is how many of its own heartbeats a node must read back, with none from another
	// incarnation in between, before it considers that incarnation dead.
	deadAfterHeartbeats = 6
	// standbyHeartbeats is how many more heartbeats a node waits, for each live incarnation with a lower id,
	// before it deletes orphaned keys. So normally only the node with the lowest id deletes them, and the next
	// one takes over if that one fails, without an election.
	standbyHeartbeats = 3
	// maxPeers limits the incarnations that the failure detector tracks. Further ones are ignored until there
	// is room.
	maxPeers = 1 << 16
)

// A failureDetector decides which other incarnations are dead. Its clock is this node's own heartbeats, as they
// are read back from Kafka.
type failureDetector struct {
	self     incarnation
	sent     uint64 // the sequence number of this node's last heartbeat
	readBack uint64 // the highest sequence number that it has read back
	// counted is the value of sent when the peers' missed counts were last raised. Only a heartbeat that was
	// sent after that raises them again. So delayed heartbeats that arrive together count once, since the peers
	// had no time to write between them.
	counted uint64
	peers   map[incarnation]*peer
}

// A peer is what the failure detector knows about another incarnation.
type peer struct {
	missed int // how many of this node's heartbeats have counted since the peer's last one

	keys, keysBefore int  // its keys in the current and in the previous reconciliation
	shrinking        bool // whether the last reconciliation saw fewer than the one before
	deleting         bool // whether this node has begun to delete its keys
}

func newFailureDetector(self incarnation) *failureDetector {
	return &failureDetector{self: self, peers: make(map[incarnation]*peer)}
}

// nextHeartbeat returns the next heartbeat for this node to write.
func (d *failureDetector) nextHeartbeat() heartbeat {
	d.sent++
	return heartbeat{d.self, d.sent}
}

// receive processes a heartbeat that was read from the topic. Heartbeats must be passed in log order.
func (d *failureDetector) receive(h heartbeat) {
	if h.sender != d.self {
		if p := d.track(h.sender); p != nil {
			p.missed, p.deleting = 0, false
		}
		return
	}
	d.readBack = max(d.readBack, h.number)
	if h.number <= d.counted {
		return
	}
	d.counted = d.sent
	for _, p := range d.peers {
		p.missed++
	}
}

// track returns the state of another incarnation, and starts to track it if it is new. It returns nil if
// maxPeers are tracked already.
func (d *failureDetector) track(other incarnation) *peer {
	p := d.peers[other]
	if p == nil && len(d.peers) < maxPeers {
		p = new(peer)
		d.peers[other] = p
	}
	return p
}

// heartbeatsArrive reports whether this node reads its own heartbeats back from Kafka. The latest one may still
// be in flight.
func (d *failureDetector) heartbeatsArrive() bool { return d.readBack > 0 && d.readBack+1 >= d.sent }

// deleteThreshold returns how many heartbeats an incarnation must miss before this node deletes its keys. See
// standbyHeartbeats.
func (d *failureDetector) deleteThreshold() int {
	threshold := deadAfterHeartbeats
	for other, p := range d.peers {
		if other < d.self && p.missed < deadAfterHeartbeats {
			threshold += standbyHeartbeats
		}
	}
	return threshold
}

// beginReconciliation resets the key counts, which a reconciliation that failed midway may have left
// incomplete.
func (d *failureDetector) beginReconciliation() {
	for _, p := range d.peers {
		p.keys = 0
	}
}

// observeKey counts a key of another incarnation, and reports whether this node must delete it. A standby node
// does not start deleting while the number of keys is falling: another node is already at work, and a second
// one would double the load on a cluster that is evidently slow.
func (d *failureDetector) observeKey(other incarnation, threshold int) bool {
	p := d.track(other)
	if p == nil {
		return false
	}
	p.keys++
	if p.missed >= threshold && (threshold == deadAfterHeartbeats || !p.shrinking) {
		p.deleting = true
	}
	return p.deleting
}

// isDead reports whether an incarnation is still considered dead. A new heartbeat from it reverses that.
func (d *failureDetector) isDead(other incarnation) bool {
	p := d.peers[other]
	return p != nil && p.missed >= deadAfterHeartbeats
}

// endReconciliation stops tracking the dead incarnations that have no keys left. If the topic has no keys at
// all, no node writes heartbeats, so it stops tracking every incarnation.
func (d *failureDetector) endReconciliation(anyKeys bool) {
	for other, p := range d.peers {
		if p.keys == 0 && (p.missed >= deadAfterHeartbeats || !anyKeys) {
			delete(d.peers, other)
		}
		p.shrinking = p.keys < p.keysBefore
		p.keysBefore = p.keys
	}
}
