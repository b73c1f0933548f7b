package delivery

import (
	"cmp"
	"errors"
	"slices"
	"sort"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/bufpool"
	"github.com/tidewire/tidewire/wsedge/internal/past"
	"github.com/tidewire/tidewire/wsedge/protocol"
	"github.com/tidewire/tidewire/wsedge/wsframe"
)

// When partitions are added, a key moves to another partition. Cursors read independently, so its newer records would
// overtake the older ones. A keyMerge prevents that while the subscription catches up: it reads the key's history in pages,
// which are ordered by timestamp, and sends them while all cursors have a replay. Then it starts these replays, which
// join the cache.
type keyMerge struct {
	s          *Subscriber
	op         protocol.Op // It has only the subject, the filter and Left.
	replays    []*replay   // They end together, because their subscription does.
	isComplete bool        // All pages are sent, so most replays can join the cache without a goroutine.
}

// isCentrifugeResume reports whether a sub is the resume of a Centrifuge SDK. An Op does not name its protocol, but only
// that protocol sets NextOffset, and only its resumes have both Replace and IgnoreUnknown.
func isCentrifugeResume(op *protocol.Op) bool {
	return op.NextOffset != 0 || op.Replace && op.IgnoreUnknown
}

// needsMerge reports whether the records of a key could arrive out of order from these starts.
func needsMerge(op *protocol.Op, o *past.Opening) bool {
	keyMayHaveMoved := op.Subject.Kind == protocol.KeySubject && len(o.Starts) >= 2
	wantsOnlyNewest := op.State || op.NewestOnly
	// A Centrifuge SDK follows one partition at a time. Only its ops have a Timeout.
	followsOnePartition := isCentrifugeResume(op) || op.Timeout > 0 && op.History != 0
	if !keyMayHaveMoved || wantsOnlyNewest || followsOnePartition {
		return false
	}
	cached, uncached := 0, 0
	for i := range o.Starts {
		switch st := &o.Starts[i]; {
		case st.From == past.FromReplay:
			uncached++
		case st.From == past.FromHistory:
			if newest := st.Log.NewestKey(op.Subject.Key, 1); len(newest) > 0 && newest[0].Index >= st.Index {
				cached++
			}
		case st.From != past.FromIndex:
			return false
		case !st.AtEnd():
			cached++
		}
	}
	// Whether a key has moved is not known, because the topic may have grown before the cluster first read it.
	return uncached > 0 || cached >= 2
}

// startKeyMerge gives each cursor a replay, and starts their merge. The caller holds Subscriber.mu.
func (s *Subscriber) startKeyMerge(op *protocol.Op, cursors []*cursor, o *Opening) {
	m := &keyMerge{s: s, op: protocol.Op{Subject: op.Subject, Filter: op.Filter, Left: op.Left}}
	for i, c := range cursors {
		start := past.Start{TombstoneGapTo: o.found.Starts[i].TombstoneGapTo, Request: o.found.Starts[i].Request}
		if o.found.Starts[i].From == past.FromReplay {
			m.replays = append(m.replays, s.newCountedReplay(c, start))
		} else {
			m.replays = append(m.replays, s.newReplay(c, start))
		}
		m.replays[i].merge = m
	}
	slices.SortFunc(m.replays, func(a, b *replay) int { return cmp.Compare(a.tp.Partition, b.tp.Partition) })
	if !s.svc.Crew.TryGo(m.run) {
		m.startReplays()
	}
}

func (m *keyMerge) startReplays() {
	for _, r := range m.replays {
		if m.isComplete && r.join() {
			r.finish()
		} else {
			r.start(nil)
		}
	}
}

func (m *keyMerge) run() {
	defer m.startReplays()
	first := m.replays[0]
	pause := 5 * time.Millisecond
	for first.ctx.Err() == nil {
		hasMore, err := m.servePage()
		switch {
		case errors.Is(err, errNotReading):
			m.s.mu.Lock()
			m.s.closeSlow()
			m.s.mu.Unlock()
			m.s.Enqueue()
			return
		case err != nil:
			if pause >= maxReplayPause && first.ctx.Err() == nil {
				m.s.svc.throttledLog.Warn().Err(err).Str("topic", first.tp.Topic).Msg("a client waits for older records that cannot be read, trying again")
			}
			pause = first.sleep(pause, err)
		case hasMore:
			pause = 5 * time.Millisecond
		default:
			return
		}
	}
}

// servePage reads a page and sends it. It keeps one of the subscriber's permits until then, which limits the pages that
// wait in memory for a client that does not read.
func (m *keyMerge) servePage() (hasMore bool, err error) {
	end, err := m.replays[0].begin()
	if err != nil {
		return false, err
	}
	defer end()
	page, err := m.readPage()
	if err != nil {
		return false, err
	}
	err = m.send(page)
	m.isComplete = err == nil && !page.More
	return page.More, err
}

func (m *keyMerge) readPage() (*past.Merged, error) {
	first := m.replays[0]
	op := m.op
	op.Resumed = true
	if op.Left { // The client needs a notice for each record that does not match.
		op.Filter = nil
	}
	var partitions []int32
	var tombstoneGapsTo []bridge.Position
	for _, r := range m.replays {
		partitions = append(partitions, r.tp.Partition)
		tombstoneGapsTo = append(tombstoneGapsTo, r.tombstoneGapTo)
		op.Resume = append(op.Resume, protocol.PartitionPosition{Partition: r.tp.Partition, Position: r.at})
	}
	return m.s.svc.past.Merge(first.ctx, first.who, first.fetchRequest(), &op, partitions, tombstoneGapsTo)
}

// send returns when the client's socket has taken a page. One replay buffers the frames of all partitions, which keeps
// their order, and lets a flush write many at once.
func (m *keyMerge) send(page *past.Merged) error {
	records := page.Records
	if m.replays[0].c.conflate != nil && len(records) > 0 {
		records = records[len(records)-1:]
	}
	size := 0
	for i := range records {
		size += len(records[i].Frame)
	}
	frames := bufpool.Get(size)
	for i := range records {
		frames = m.appendGaps(frames, page, records[i].Part, records[i].Pos)
		frames = m.appendRecord(frames, &records[i])
	}
	for part, at := range page.At {
		frames = m.appendGaps(frames, page, part, at.Position)
	}
	sender := m.replays[0]
	if len(records) > 0 { // A conflated cursor starts its interval when it sends, so it must send its own record.
		sender = m.replays[records[0].Part]
	}
	page.Records = nil
	m.s.mu.Lock()
	for _, r := range m.replays {
		r.reached = bridge.Position{} // A report of the old position could follow the records after it.
	}
	sender.buffer(frames)
	m.s.mu.Unlock()
	m.s.Enqueue()
	bufpool.Put(frames)
	err := m.waitSent(sender)
	if err != nil {
		return err
	}
	for part, r := range m.replays {
		r.at = page.At[part].Position
		r.push(nil)
	}
	return nil
}

// cursorOf returns the cursor of one of the merge's partitions.
func (m *keyMerge) cursorOf(partition int32) *cursor {
	i := sort.Search(len(m.replays), func(i int) bool { return m.replays[i].tp.Partition >= partition })
	return m.replays[i].c
}

// appendRecord appends what the client gets for a record.
func (m *keyMerge) appendRecord(frames []byte, record *past.Record) []byte {
	encoder, from := m.s.svc.Encoder, len(frames)
	// Compaction may have removed the record that prev names, and the client would think that it has missed it.
	frames = encoder.AppendWithoutPrev(frames, record.Frame)
	if m.op.Left && m.op.Filter != nil && !m.op.Filter.Test(wsframe.Payload(frames[from:])) {
		return append(frames[:from], encoder.Left(frames[from:])...)
	}
	return frames
}

// appendGaps appends the frames of a partition's gaps up to a position, and removes these gaps from the page.
func (m *keyMerge) appendGaps(frames []byte, page *past.Merged, part int, upTo bridge.Position) []byte {
	r := m.replays[part]
	var last queuedGap
	page.Gaps = slices.DeleteFunc(page.Gaps, func(gap past.Gap) bool {
		isDue := gap.Part == part && !gap.At.After(upTo)
		if isDue && !last.covers(gap.Gap) {
			last = newQueuedGap(gap.Gap, upTo)
			frames = m.s.svc.Encoder.AppendGap(frames, r.c.sub.Text, r.tp.Partition, gap.At, gap.Reason)
		}
		return isDue
	})
	return frames
}

// waitSent waits until a replay has no frames left. It returns errNotReading if the client stalls.
func (m *keyMerge) waitSent(r *replay) error {
	for {
		m.s.mu.Lock()
		isSent := len(r.buffered) == 0
		m.s.mu.Unlock()
		if isSent {
			return r.ctx.Err()
		}
		select {
		case <-r.room:
		case <-time.After(m.s.svc.StallTimeout):
			return errNotReading
		case <-r.ctx.Done():
			return r.ctx.Err()
		}
	}
}
