package verify

// Judge finds the broken promises in a history. It depends only on the history.
//
// It first finds out which records there were, and in which order (learn). What a read_committed
// consumer finds in Kafka is true. For records that Kafka no longer has, the results of their
// writers are used. The positions come from everything that nodes reported about them. Then Judge
// compares the events of each subscriber with that (judgeStream).
func Judge(h History) Report {
	r := Report{Subscribers: len(h.Subscribers)}
	t := learn(&h, &r)
	t.judgeOrder(&r)
	for i := range h.Subscribers {
		judgeStream(&h, t, &h.Subscribers[i], &r)
	}
	judgePublishes(&h, t, &r)
	judgeTimes(&h, t, &r)
	judgeStates(h.State, &r)
	if !h.Settled {
		r.note("the recording was interrupted, so records that are missing at the end do not count")
	}
	return r
}
