package past

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/internal/fetchqueue"
	"github.com/tidewire/tidewire/internal/mono"
	"github.com/tidewire/tidewire/internal/sched"
	"github.com/tidewire/tidewire/internal/waitctx"
	"github.com/tidewire/tidewire/wsedge/protocol"
	"github.com/tidewire/tidewire/wsedge/rights"
)

// This file finds the newest records of one key, for `last` and `before`. It takes them from the ends of the partitions
// by timestamp. last_tail.go reads one partition backwards.

const (
	// maxLookups limits the searches' questions to the index of keys, whose own limit is not fair between users. It is
	// high because a question may wait for a slow broker.
	maxLookups = 2048
	// A search reads up to searchPartitions at once. In a crowd it reads fewer, so that all have about maxSearchReaders.
	searchPartitions, maxSearchReaders = 64, 8192
	// A search may make spareFetches, and two for each record that it wants and for each partition.
	spareFetches = 100
	// A search ends with what it has searchTime after its first fetch, so that it answers before the op's timeout.
	searchTime = 5 * time.Second
)

// stoppedBecause has the end of the warning for each reason why a search stops.
var stoppedBecause = map[string]string{
	port.LastBackfilling:      "the node is still indexing them: try again shortly, or scroll back with before.",
	port.LastNoIndex:          "the node's key index does not cover them: use since, or have the operator check TIDEWIRE_KEY_INDEX_BYTES and the free disk of the voters.",
	port.LastFetches:          "the search has used up its fetches or its time: scroll back with before to go on.",
	port.SinceLimit:           "they are from before the cluster began to read the topic, and too old: have the operator raise TIDEWIRE_MAX_SINCE.",
	port.SinceStart:           "the cluster serves none from before it began to read the topic: have the operator go back with tidectl seek.",
	bridge.ReasonSeek:         "an operator has moved the cluster's offsets since this vector was made: start again with last.",
	bridge.ReasonFailover:     "the cluster has moved to a mirror since this vector was made: start again with last.",
	bridge.ReasonUnknownEpoch: "the cluster does not know this vector: start again with last.",
}

// openLast is open for a sub with Last. The subscription is a resume from the vector before the records.
func (svc *Service) openLast(ctx context.Context, op *protocol.Op, view bridge.TopicView) (*Opening, *protocol.Error) {
	s, oe := svc.search(ctx, op, view, false)
	if oe != nil {
		return nil, oe
	}
	o := &Opening{Reach: protocol.Reach{Last: op.Last, LastMore: s.mayHaveMore(), LastLimited: s.explain()}}
	if s.isFull && o.Reach.LastLimited == "" && (s.lacksRoom || slices.ContainsFunc(s.tails, (*keyTail).mayLackRecords)) {
		o.Reach.LastMore = true // The subscription is complete, so only the next page says why records are missing.
	}
	for _, t := range s.tails {
		st := Start{Partition: t.log.Partition(), Log: t.log, Pos: t.start, ResolvedIn: t.epoch, Request: s.request}
		st.seek(st.Pos, nil)
		o.Starts = append(o.Starts, st)
	}
	return o, nil
}

// LastPage returns the newest op.Last records of a key, with op.Resumed those up to op.Resume. It adds a warning to the
// op if any are missing.
func (svc *Service) LastPage(ctx context.Context, op *protocol.Op) (*protocol.LastPage, *protocol.Error) {
	view, oe := svc.resumeView(ctx, op)
	if oe != nil {
		return nil, oe
	}
	s, oe := svc.search(ctx, op, view, true)
	if oe != nil {
		return nil, oe
	}
	slices.Reverse(s.frames)
	page := &protocol.LastPage{Frames: s.frames, More: s.mayHaveMore(), Limited: s.explain()}
	for _, t := range s.tails {
		page.At = append(page.At, protocol.PartitionPosition{Partition: t.log.Partition(), Position: t.end})
		if t.mayHaveMore() || t.limited != "" {
			page.Before = append(page.Before, protocol.PartitionPosition{Partition: t.log.Partition(), Position: t.cursor()})
		}
	}
	protocol.SortVector(page.At)
	protocol.SortVector(page.Before)
	return page, nil
}

// A keySearch is the search of one request.
type keySearch struct {
	svc         *Service
	who         rights.User
	request     *fetchqueue.Request
	op          *protocol.Op
	keepsFrames bool // A subscription needs only positions, because it replays the records.
	tails       []*keyTail
	others      int  // So many tails have isOther.
	lacksRoom   bool // See protocol.Op.OwnPartitionOnly.

	taken, takenBytes int
	frames            [][]byte // The newest is first.
	isFull            bool     // The search has ended because no more records fit.

	asked            time.Time // The wait for the backfill counts from here, so that a crowd's waits do not add up.
	fetchesLeft      atomic.Int64
	endLarge         func() // This releases the permit for a large search, and is nil without one.
	needsLargePermit atomic.Bool
}

func (svc *Service) search(ctx context.Context, op *protocol.Op, view bridge.TopicView, keepsFrames bool) (*keySearch, *protocol.Error) {
	request := svc.Limits.Fetches.NewSearch(sched.User(rights.UserIn(ctx)), op.Last)
	for {
		s := &keySearch{svc: svc, who: rights.UserIn(ctx), request: request, op: op, keepsFrames: keepsFrames, asked: time.Now()}
		err := s.run(ctx, view)
		if err == nil {
			return s, nil
		}
		// Nothing has been sent yet, so the search can simply start again.
		_, isDeleted := errors.AsType[*bridge.OffsetOutOfRangeError](err)
		if !isDeleted && !errors.Is(err, errNewEpoch) && !errors.Is(err, ErrNotYet) || mono.Sleep(ctx, historyRetry) != nil {
			return nil, protocol.Unavailable("cannot search for the key's earlier records now, because Kafka does not answer or the node is busy; try again", err)
		}
	}
}

// otherPartitions returns where a key may have records besides its own partition: among those from before the cluster's
// start, because nobody knows how their producers have chosen partitions.
func (svc *Service) otherPartitions(op *protocol.Op, view bridge.TopicView) (others []int32) {
	own := PartitionsOf(op, view)
	if svc.Limits.Since == 0 || len(own) == int(view.Partitions) {
		return nil
	}
	since := max(0, time.Now().Add(-svc.Limits.Since).UnixMilli())
	for p := range view.Partitions {
		if !slices.Contains(own, p) && !svc.Backend.HasReadSince(bridge.TopicPartition{Topic: op.Subject.Topic, Partition: p}, since) {
			others = append(others, p)
		}
	}
	return others
}

// openTails puts a tail at the op's vector, or else where each partition that may have the key ended at its arrival.
func (s *keySearch) openTails(ctx context.Context, view bridge.TopicView) error {
	own := protocol.PartitionsOf(&s.op.Subject, view)
	if s.op.Resumed {
		for _, p := range s.op.Resume {
			s.addTail(p.Partition, len(own) == 1 && p.Partition != own[0]).moveTo(p.Position)
		}
		return waitctx.ForEach(ctx, len(s.tails), resolving, func(ctx context.Context, i int) error { return s.tails[i].checkEnd(ctx) })
	}
	for _, p := range own {
		s.addTail(p, false)
	}
	for _, p := range s.svc.otherPartitions(s.op, view) {
		s.lacksRoom = s.op.OwnPartitionOnly
		if !s.lacksRoom {
			s.addTail(p, true)
		}
	}
	return nil
}

func (s *keySearch) addTail(partition int32, isOther bool) *keyTail {
	t := &keyTail{search: s, log: s.svc.Cache.Log(s.op.Subject.Topic, partition), isOther: isOther}
	t.epoch = HeadEpoch(t.log)
	t.moveTo(endAtArrival(s.op, t.log))
	s.tails = append(s.tails, t)
	if isOther {
		s.others++
	}
	return t
}

func (s *keySearch) run(ctx context.Context, view bridge.TopicView) error {
	defer s.releasePermit()
	if err := s.openTails(ctx, view); err != nil {
		return err
	}
	if view.DerivesTombstones && view.State {
		if err := s.stopIfRowHasLeft(ctx, view); err != nil {
			return err
		}
	}
	s.fetchesLeft.Store(int64(spareFetches + 2*(s.op.Last+len(s.tails))))
	for !s.isFull {
		t, err := s.newest(ctx)
		if err != nil {
			return err
		}
		if t == nil {
			break
		}
		if err := s.take(ctx, t); err != nil {
			return err
		}
	}
	if slices.ContainsFunc(s.tails, func(t *keyTail) bool { return HeadEpoch(t.log) != t.epoch }) {
		return errNewEpoch
	}
	return nil
}

// newest returns the tail with the newest record, or nil if the search ends.
func (s *keySearch) newest(ctx context.Context) (*keyTail, error) {
	var newest *keyTail
	for _, isOther := range []bool{false, true} {
		// The other partitions have only records from before the cluster's start, which precede all that it has read.
		if isOther && newest != nil && newest.last().pos.Epoch > 0 {
			break
		}
		if err := s.load(ctx, isOther); err != nil {
			return nil, err
		}
		for _, t := range s.tails {
			// A reader that scrolls back can wait, and would otherwise get this partition's records out of order.
			if s.op.Resumed && len(t.records) == 0 && t.isPostponed() {
				return nil, nil
			}
			if len(t.records) > 0 && (newest == nil || t.isNewerThan(newest)) {
				newest = t
			}
		}
	}
	return newest, nil
}

// load gives each tail of a kind its next records, unless it has some or has stopped.
func (s *keySearch) load(ctx context.Context, isOther bool) error {
	var empty []*keyTail
	for _, t := range s.tails {
		if t.isOther == isOther && t.needsRecords() {
			empty = append(empty, t)
		}
	}
	if len(empty) == 0 {
		return nil
	}
	cpu := s.svc.cpu.Permit(sched.Subscription, sched.User(s.who))
	cpu.Await(ctx)
	empty = slices.DeleteFunc(empty, func(t *keyTail) bool {
		cpu.Yield()
		t.loadCached()
		return !t.needsRecords()
	})
	cpu.Release()
	if len(empty) == 0 {
		return nil
	}
	return s.loadStored(ctx, empty)
}

func (s *keySearch) acquireLargePermit(ctx context.Context) (err error) {
	s.endLarge, err = s.svc.largeHistories.Acquire(ctx, s.who, nil)
	return err
}

func (s *keySearch) releasePermit() {
	if s.endLarge != nil {
		s.endLarge()
		s.endLarge = nil
	}
}

// take moves a tail's newest record into the result, unless that has no room for it.
func (s *keySearch) take(ctx context.Context, t *keyTail) (err error) {
	r := t.last()
	s.takenBytes += len(r.frame)
	if s.taken > 0 && s.takenBytes > maxTimedHistoryBytes {
		s.isFull = true
		return nil
	}
	if s.endLarge == nil && (s.takenBytes > largeHistoryBytes || s.needsLargePermit.Load()) {
		err = s.acquireLargePermit(ctx)
	}
	if s.keepsFrames {
		s.frames = append(s.frames, slices.Clone(r.frame)) // A cached frame would keep its whole segment in memory.
	}
	s.taken++
	s.isFull = s.taken == s.op.Last
	t.start, t.records = before(r.pos), t.records[:len(t.records)-1]
	return err
}

// roomOfTail returns how many bytes of frames one tail may have. Its newest record may be larger.
func (s *keySearch) roomOfTail() int {
	if s.endLarge == nil {
		return largeHistoryBytes / len(s.tails)
	}
	return (maxTimedHistoryBytes - s.takenBytes) / len(s.tails)
}

func (s *keySearch) mayHaveMore() bool { return slices.ContainsFunc(s.tails, (*keyTail).mayHaveMore) }

// explain returns why the result may lack records, if it may, and adds that to the op's warnings.
func (s *keySearch) explain() (reason string) {
	because := ""
	isAtEnd := !s.isFull || s.keepsFrames && !s.mayHaveMore() // A reader that scrolls back would not ask again.
	if s.lacksRoom && isAtEnd {
		reason, because = port.SinceStart, needsRoom
	}
	for _, t := range s.tails {
		// A partition whose search is postponed may have newer records than those of the others.
		if len(t.records) == 0 && t.isPostponed() {
			reason, because = t.limited, stoppedBecause[t.limited]
			break
		}
		if isGap(reason) && t.limited != port.LastNoIndex { // Another partition's reason would hide the loss.
			continue
		}
		if len(t.records) == 0 && t.limited != "" && (isAtEnd || t.limited == port.LastNoIndex && len(s.tails) > 1) {
			reason, because = t.limited, cmp.Or(stoppedBecause[t.limited], limitedBecause[t.limited])
			if t.needsMaxSince && t.limited == port.SinceStart {
				because = needsMaxSince
			}
		}
	}
	if reason != "" {
		s.op.Warnings.Add("Earlier records may be missing, because " + because)
	}
	for _, t := range s.tails {
		gap := t.passedGap()
		if gap != "" && (s.keepsFrames || !s.isFull) { // A subscription gets the gaps among its records.
			s.op.Warnings.Add("Some records are missing (" + gap + "): subscribe with since to see where.")
			if !isGap(reason) {
				reason = gap
			}
			break
		}
	}
	return reason
}

// isGap reports whether a reason says that the result lacks records which the cluster serves or has served. Clients
// report a gap only for such a reason.
func isGap(reason string) bool {
	return reason != "" && reason != port.SinceStart && reason != port.SinceLimit
}

// before returns the position of a reader that lacks the record at a position, and has all earlier ones.
func before(record bridge.Position) bridge.Position {
	return bridge.Position{Epoch: record.Epoch, Seqno: record.Seqno - 1}
}
