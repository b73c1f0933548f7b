package past

import (
	"context"
	"encoding/hex"
	"errors"
	"hash/fnv"
	"slices"
	"strconv"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/waitctx"
	"github.com/tidewire/tidewire/wsedge/filter"
	"github.com/tidewire/tidewire/wsedge/protocol"
	"github.com/tidewire/tidewire/wsedge/rights"
)

// A page is a slice of a state, ordered by key or by time of change. The node's index supplies the keys, and
// their records are read until enough of them match the filter or a work limit is reached. So a page may be
// short, or even empty, and still have a next page.
//
// A page's vector is the position of each partition at the first index query. Every change that happens while
// the page is read comes after that vector.

// A Pager is the part of a Backend that divides a state into pages. See bridge.Bridge for its methods.
type Pager interface {
	StateKeys(ctx context.Context, q bridge.KeyQuery) (*bridge.KeyList, error)
	StateOfKeys(ctx context.Context, tp bridge.TopicPartition, keys [][]byte) (*bridge.State, error)
}

// These constants limit the size of one page and the work to build it.
const (
	maxPageBytes   = 4 << 20  // bytes of frames; one frame is always allowed
	maxPageKeys    = 5000     // keys whose records are read
	maxPageRead    = 32 << 20 // bytes of the records that are read
	maxPageQueries = 20       // queries of the index
	maxCountedKeys = 10_000   // keys that are counted for the total
)

// A page is the result of a pageBuilder.
type page struct {
	protocol.PageEnd
	partitions []int32
	parts      []bridge.ListedPart // parallel to partitions
	rows       []pageRow
	ranks      bridge.Ranks
	bytes      int
	cheap      bool // whether it was built from few records, none of them from Kafka
}

// A pageRow is a key with its record.
type pageRow struct {
	bridge.ListedKey
	pos   bridge.Position
	time  int64
	frame []byte // nil if the record does not match the filter or no longer exists
}

// pageAttempts limits how often a cheap page is built because its keys changed during the read. Without a
// limit, a page with a key that changes constantly would never be returned.
const pageAttempts = 3

// isAhead reports whether a row is newer than the page's vector. A subscription from that vector could then
// deliver an older record of the row's key.
func (p *page) isAhead() bool {
	return slices.ContainsFunc(p.rows, func(r pageRow) bool { return r.pos.After(p.parts[r.Part].Head) })
}

// Page returns one page of a subject's state without subscribing. It is the paginated form of Current.
func (svc *Service) Page(ctx context.Context, subject *protocol.Subject, match *filter.Filter, which protocol.Page) (*protocol.CurrentState, *protocol.Error) {
	if subject.Kind == protocol.NullSubject {
		return nil, ErrKeyless
	}
	view, oe := svc.Ready(ctx, subject.Topic)
	if oe != nil {
		return nil, oe
	}
	p, oe := svc.buildPage(ctx, subject, match, which, view.OfState())
	if oe != nil {
		return nil, oe
	}
	for attempt := 1; p.cheap && p.isAhead() && attempt < pageAttempts; attempt++ {
		if again, oe := svc.buildPage(ctx, subject, match, which, view.OfState()); oe == nil {
			p = again
		}
	}
	if later, _ := svc.Backend.Topic(subject.Topic); later.Strays && !view.Strays {
		// The index has meanwhile found keys outside their expected partitions, so more partitions must be
		// read.
		return svc.Page(ctx, subject, match, which)
	}
	// The memory limit for responses counts keys, so the page's bytes are converted at about what one listed
	// key costs.
	const listedKey = 64
	snapshot, tag := &protocol.CurrentState{PageEnd: p.PageEnd, Keys: p.bytes / listedKey}, fnv.New128a()
	for i, partition := range p.partitions {
		snapshot.At = append(snapshot.At, protocol.PartitionPosition{Partition: partition, Position: p.parts[i].Head})
	}
	// The pagination headers are part of the ETag, because after a 304 a browser reuses the headers that it has
	// cached.
	_, _ = tag.Write([]byte(p.Next + " " + strconv.FormatBool(p.Counted) + strconv.Itoa(p.Total)))
	for i := range p.rows {
		_, _ = tag.Write(p.rows[i].frame)
	}
	snapshot.Tag = hex.EncodeToString(tag.Sum(nil))
	snapshot.Read = func(_ context.Context, emit func([]byte) error) error {
		for i := range p.rows {
			if err := emit(p.rows[i].frame); err != nil {
				return err
			}
		}
		return nil
	}
	return snapshot, nil
}

// A pageBuilder builds one page.
type pageBuilder struct {
	page
	pageReader
	query bridge.KeyQuery
	limit int
}

func (svc *Service) buildPage(ctx context.Context, subject *protocol.Subject, match *filter.Filter, which protocol.Page, view bridge.TopicView) (*page, *protocol.Error) {
	waitctx.Announce(ctx) // A page has permits of its own.
	partitions := protocol.PartitionsOf(subject, view)
	// This empty query waits until the index is ready. It comes before the permit, so that the wait does not
	// block the pages of other topics. It names the last partition because that may be new and not indexed yet.
	if _, err := svc.Backend.StateOfKeys(ctx, bridge.TopicPartition{Topic: subject.Topic, Partition: slices.Max(partitions)}, nil); err != nil {
		return nil, stateError(err)
	}
	var b *pageBuilder
	permit := &pagePermit{svc: svc, who: rights.UserIn(ctx)}
	attempt := func() error {
		// The records of an earlier attempt are freed before the wait.
		b = nil
		if err := permit.acquire(ctx); err != nil {
			return err
		}
		// The closure reads the field late, because beforeFetch may swap the permit.
		defer func() { permit.release() }()
		b = &pageBuilder{
			page:       page{partitions: partitions},
			pageReader: newPageReader(ctx, svc, svc.Backend, subject.Topic, partitions, match),
			query:      bridge.KeyQuery{Topic: subject.Topic, Partitions: partitions, Key: subject.Key, Prefix: subject.IsPattern(), Order: which.Order, After: which.After},
			limit:      which.Limit,
		}
		b.lists.page = permit
		defer b.lists.Release()
		// With a filter the index cannot count the total, since only the records show which keys match.
		if match == nil {
			b.query.Count = maxCountedKeys
		}
		if which.Order == bridge.ByChange {
			return b.byChange(ctx, which.Before)
		}
		return b.byKey(ctx)
	}
	err := attempt()
	if errors.Is(err, errMustQueue) {
		err = attempt()
	}
	if err != nil {
		return nil, stateError(err)
	}
	if b.Next == "" && which.After == nil && which.Before == nil {
		b.Total, b.Counted = len(b.rows), true
	}
	b.cheap = b.lists.isShort() && !b.fetched
	// The copy lets the builder be garbage-collected.
	found := b.page
	return &found, nil
}

// list queries the index for the next keys. The first query also fixes the page's vector and total.
func (b *pageBuilder) list(ctx context.Context, most int) (*bridge.KeyList, error) {
	b.lists.Release() // The query may wait, or scan many keys.
	b.query.Most = most
	list, err := b.pager.StateKeys(ctx, b.query)
	if err == nil && b.parts == nil {
		b.parts, b.Total, b.Counted = list.Parts, max(0, list.Total), list.Total >= 0
		b.query.Count, b.ranks = 0, list.Ranks
	}
	return list, err
}

func (b *pageBuilder) add(r pageRow) {
	if r.frame != nil {
		b.rows = append(b.rows, r)
		b.bytes += len(r.frame)
	}
}

func (b *pageBuilder) isFull() bool { return len(b.rows) >= b.limit || b.bytes >= maxPageBytes }

func (b *pageBuilder) reachedReadLimit() bool {
	return b.readKeys >= maxPageKeys || b.readBytes >= maxPageRead
}

// byKey fills the page in key order.
func (b *pageBuilder) byKey(ctx context.Context) error {
	for queries := 0; queries < maxPageQueries && !b.isFull() && !b.reachedReadLimit(); queries++ {
		// The more records the filter has rejected so far, the more keys the next query asks for.
		list, err := b.list(ctx, min(max(b.limit-len(b.rows), b.readKeys-len(b.rows)), maxPageKeys-b.readKeys))
		if err != nil {
			return err
		}
		var ahead []pageRow
		for i := range list.Keys {
			if i > 0 && (b.isFull() || len(ahead) == 0 && b.reachedReadLimit()) {
				b.Next = protocol.AfterKey(list.Keys[i-1].Key)
				return nil
			}
			if len(ahead) == 0 {
				if ahead, err = b.read(ctx, list.Keys[i:], maxPageBytes); err != nil {
					return err
				}
			}
			b.add(ahead[0])
			ahead = ahead[1:]
		}
		if b.query.After = list.End; list.End == nil {
			return nil
		}
	}
	b.Next = protocol.AfterKey(b.query.After)
	return nil
}

// A changeQueue holds one partition's keys that have not been merged into the page yet, newest first.
type changeQueue struct {
	keys  []bridge.ListedKey
	ahead []pageRow // the rows that were read ahead for the first keys
}

// byChange fills the page with the most recently changed keys. It merges the partitions by record timestamp,
// and keeps the offset order within each. before has, for each partition, the offset at which the previous page
// ended.
func (b *pageBuilder) byChange(ctx context.Context, before []bridge.Offset) error {
	next := make([]bridge.Offset, b.partitions[len(b.partitions)-1]+1)
	// A partition that was added since the previous page keeps offset 0, because all its changes are newer.
	copy(next, before)
	for queries := 0; queries < maxPageQueries && !b.isFull() && !b.reachedReadLimit(); queries++ {
		more, err := b.mergeChanges(ctx, next, before == nil && queries == 0)
		if err != nil || !more {
			return err
		}
		if b.filter != nil {
			// A selective filter would read past the recent changes that the index caches, and each further
			// query would scan all keys.
			break
		}
	}
	b.Next = protocol.BeforeOffsets(next)
	return nil
}

// mergeChanges queries the keys before the offsets in next, or the newest keys if isFirst is set. It adds them
// to the page until the page is full or a partition needs another query, and moves next past them. It reports
// whether more keys may follow.
func (b *pageBuilder) mergeChanges(ctx context.Context, next []bridge.Offset, isFirst bool) (more bool, _ error) {
	b.query.Before = nil
	if !isFirst {
		for _, p := range b.partitions {
			b.query.Before = append(b.query.Before, next[p])
		}
	}
	most := b.limit
	if b.filter != nil {
		most = max(most, maxPageKeys/len(b.partitions))
	}
	b.lists.Release()
	endScan, err := b.lists.svc.keyScans.Acquire(ctx, b.lists.who, nil)
	if err != nil {
		return false, err
	}
	list, err := b.list(ctx, most)
	if endScan(); err != nil {
		return false, err
	}
	queues := make([]changeQueue, len(b.partitions))
	for _, k := range list.Keys {
		queues[k.Part].keys = append(queues[k.Part].keys, k)
	}
	for i, p := range b.partitions {
		if isFirst {
			// The newest key may have changed after the partition's end offset was read.
			if next[p] = list.Parts[i].Next; len(queues[i].keys) > 0 {
				next[p] = max(next[p], queues[i].keys[0].Offset+1)
			}
		}
	}
	if err := b.readFirstChanges(ctx, queues); err != nil {
		return false, err
	}
	for taken := 0; ; taken++ {
		var newest *changeQueue
		// The merge must stop when a partition has run out of listed keys but has more, since one of those may
		// be next.
		mustStop := false
		for i := range queues {
			mustStop = mustStop || len(queues[i].keys) == 0 && list.Parts[i].More
		}
		if !mustStop && !slices.ContainsFunc(queues, func(q changeQueue) bool { return len(q.keys) > 0 }) {
			return false, nil
		}
		for i := 0; i < len(queues) && !mustStop && !b.isFull(); i++ {
			q := &queues[i]
			if len(q.keys) == 0 {
				continue
			}
			if len(q.ahead) == 0 {
				if mustStop = taken > 0 && b.reachedReadLimit(); mustStop {
					break
				}
				n := min(len(q.keys), 1+max(b.limit, taken)/len(queues))
				if q.ahead, err = b.read(ctx, q.keys[:n], maxPageBytes/len(queues)); err != nil {
					return false, err
				}
			}
			if newest == nil || q.ahead[0].time >= newest.ahead[0].time {
				newest = q
			}
		}
		if mustStop || newest == nil {
			return true, nil
		}
		b.add(newest.ahead[0])
		next[b.partitions[newest.keys[0].Part]] = newest.keys[0].Offset
		newest.keys, newest.ahead = newest.keys[1:], newest.ahead[1:]
	}
}

// readFirstChanges reads ahead in all partitions at once, because the merge begins with the newest record of each.
func (b *pageBuilder) readFirstChanges(ctx context.Context, queues []changeQueue) error {
	var keys []bridge.ListedKey
	for _, q := range queues {
		keys = append(keys, q.keys[:min(len(q.keys), 1+b.limit/len(queues))]...)
	}
	if len(keys) == 0 {
		return nil
	}
	rows, err := b.read(ctx, keys, maxPageBytes)
	for _, row := range rows {
		queues[row.Part].ahead = append(queues[row.Part].ahead, row)
	}
	return err
}
