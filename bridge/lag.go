package bridge

// A lag is how far a partition's ledger is behind Kafka. It has two parts: what the Feed has not fetched,
// and what it has fetched and Raft has not applied. The second is up to two fetches of each partition,
// which may be all of a backlog if there are many partitions or their records compress well.
//
// Metrics get it under coordinator.mu, so that an older value cannot overtake a newer one.
type lag struct {
	known     bool   // the Feed has reported, and Metrics have the partition
	unfetched int64  // at the Feed's last report
	fetched   Offset // where the last Fetched ended
	applied   Offset // where the last applied proposal ended, or else where the Feed began
}

// offsets returns the lag, or -1 if it is not known.
func (l lag) offsets() int64 {
	if !l.known {
		return -1
	}
	return l.unfetched + max(int64(l.fetched-l.applied), 0)
}

// reportLag gives a partition's lag to Metrics. The caller holds mu.
func (c *coordinator) reportLag(tp TopicPartition, r *partitionRole) {
	if r.lag.known {
		c.b.cfg.Metrics.Lag(tp, r.lag.offsets())
	}
}

// Lag implements FeedSink.
func (b *Bridge) Lag(_ uint64, tp TopicPartition, offsets int64) {
	c := b.coordinator(b.replica.GroupOf(tp))
	if c == nil {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.ctx.Err() != nil { // dropLags may have run
		return
	}
	r := c.role(tp)
	r.lag.known, r.lag.unfetched = true, offsets
	c.reportLag(tp, r)
}

// LagUnknown is called by the Feed when Kafka no longer says where a partition ends. The next call of Lag undoes it.
func (b *Bridge) LagUnknown(tp TopicPartition) {
	c := b.coordinator(b.replica.GroupOf(tp))
	if c == nil {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	r := c.role(tp)
	if r.lag.known {
		r.lag.known = false
		b.cfg.Metrics.LagGone(tp)
	}
}

// restartLag is called before the Feed begins a run at an offset, which after a truncation may be an
// earlier one than before.
func (c *coordinator) restartLag(tp TopicPartition, at Offset) {
	c.mu.Lock()
	defer c.mu.Unlock()
	r := c.role(tp)
	r.lag.fetched, r.lag.applied = at, at
}

// reduceLag takes records that were applied out of their partition's lag.
func (c *coordinator) reduceLag(part proposed) {
	c.mu.Lock()
	defer c.mu.Unlock()
	r := c.role(part.tp)
	r.lag.applied = part.to
	c.reportLag(part.tp, r)
}

// dropLag forgets the lag of a partition that is no longer read.
func (c *coordinator) dropLag(tp TopicPartition) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.role(tp).lag = lag{}
	c.b.cfg.Metrics.LagGone(tp)
}

// dropLags takes all partitions out of Metrics when the leadership has ended.
func (c *coordinator) dropLags() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for tp, r := range c.roles {
		if r.lag.known || r.state == reading {
			c.b.cfg.Metrics.LagGone(tp)
		}
		r.lag = lag{}
	}
}
