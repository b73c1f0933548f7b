package verify

// A driver cannot notice every fault. So a scenario that causes one calls these methods.

// NodeDown records that a node was killed, stopped or cut off.
func (d *Driver) NodeDown(node string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.outages = append(d.outages, Outage{Node: node, From: d.Now()})
}

// NodeUp records that a node is up again.
func (d *Driver) NodeUp(node string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for i := range d.outages {
		if a := &d.outages[i]; a.Node == node && a.To == 0 {
			a.To = d.Now()
		}
	}
}

// Compacted records that the topic with state has just been compacted up to these offsets. Clients
// may miss the changes that it removed.
func (d *Driver) Compacted(ends map[int32]int64) {
	d.states.mu.Lock()
	defer d.states.mu.Unlock()
	d.states.compactions = append(d.states.compactions, Compaction{d.Now(), ends})
}

// Forgetting records that disks of the cluster are about to be lost or replaced by an older state,
// so that the cluster does not know all its positions.
func (d *Driver) Forgetting() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.forgot = append(d.forgot, d.Now())
}

// Removing records that records are about to be removed from Kafka. The caller must call over when
// that is done. Without Removing, the driver also notices a topic that was created again, deleted
// records, and missing acknowledged records, but not when it happened.
func (d *Driver) Removing(r Removal) (over func()) {
	d.mu.Lock()
	defer d.mu.Unlock()
	r.Began = d.Now()
	i := len(d.removed)
	d.removed = append(d.removed, r)
	return func() {
		d.mu.Lock()
		defer d.mu.Unlock()
		d.removed[i].Ended = d.Now()
	}
}
