package replica

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"

	"github.com/tidewire/tidewire/bridge/internal/ledger"
	"github.com/tidewire/tidewire/bridge/internal/state/keyindex"
	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/internal/fairsem"
)

const (
	// maxPageMarks is how many deleted keys a page by key passes. Then it ends early.
	maxPageMarks = 20_000
	// maxChangedKeys is how many keys a page by change looks at, in about a tenth of a second.
	maxChangedKeys = 1 << 20
)

// StateKeys implements Bridge.StateKeys.
func (b *Replica) StateKeys(ctx context.Context, q port.KeyQuery) (*port.KeyList, error) {
	last := port.TopicPartition{Topic: q.Topic, Partition: slices.Max(q.Partitions)}
	p := b.StartedPartition(last)
	if p == nil {
		return nil, Unavailable(fmt.Errorf("the cluster has not started to read %v", last))
	}
	r, x, err := b.states.await(ctx, p, false)
	if err != nil {
		return nil, err
	}
	l := &keyLister{q: q, x: x, list: port.KeyList{Parts: make([]port.ListedPart, len(q.Partitions)), Ranks: x}, parts: make(map[int32]int)}
	for i, partition := range q.Partitions {
		l.parts[partition] = i
		x.of(r.parts[partition]).View(func(now *ledger.Ledger) {
			if now.Started() {
				l.list.Parts[i] = port.ListedPart{Head: now.Head(), Next: now.Next()}
			}
		})
	}
	if q.Order == port.ByChange {
		turn := fairsem.Slot{Of: b.states.scans}
		defer turn.End()
		if err := turn.Next(ctx); err != nil {
			return nil, Unavailable(fmt.Errorf("too many clients ask for the state of many keys: %w", err))
		}
		err = l.byChange()
	} else {
		l.byKey()
	}
	if l.count(); err == nil && r.ctx.Err() != nil {
		err = errIndexedAgain(last)
	}
	return &l.list, err
}

// StateOfKeys implements Bridge.StateOfKeys.
func (b *Replica) StateOfKeys(ctx context.Context, tp port.TopicPartition, keys [][]byte) (*port.State, error) {
	keys = slices.CompactFunc(slices.SortedFunc(slices.Values(keys), bytes.Compare), bytes.Equal)
	q := port.StateQuery{TP: tp, Most: math.MaxInt, Again: len(keys) == 0} // only to wait for the index is no request
	return b.state(ctx, q, func(x *keyindex.Index) *keyindex.Moment { return x.LookUp(keys...) })
}

// A keyLister makes a KeyList.
type keyLister struct {
	q     port.KeyQuery
	x     *index
	parts map[int32]int // the index in q.Partitions of each
	list  port.KeyList
}

// each calls f with the query's keys after one, until it returns false. A key is valid only during the
// call. Others get the lock of the index in between.
func (l *keyLister) each(after []byte, reverse bool, f func(k port.ListedKey, exists bool) bool) {
	// The selected keys are those from low on and before high.
	low, high := l.q.Key, append(slices.Clone(l.q.Key), 0)
	if l.q.Prefix {
		high = afterPrefix(low)
	}
	for more := true; more; {
		switch {
		case after == nil:
		case !reverse && bytes.Compare(after, low) >= 0:
			low = append(slices.Clone(after), 0)
		case reverse && (high == nil || bytes.Compare(after, high) < 0):
			high = after
		}
		from, n := low, 0
		if more = false; reverse {
			from = high
		}
		l.x.mu.Lock()
		l.x.keys.Walk(from, reverse, func(key []byte, r *keyindex.Row) bool {
			k, exists := port.ListedKey{Key: key}, false
			if r != nil {
				k.Part, exists = l.parts[r.Partition]
				k.Offset = r.Offset
			}
			if bytes.Compare(key, low) < 0 || high != nil && bytes.Compare(key, high) >= 0 || !f(k, exists) {
				return false
			}
			if n++; n == 8*indexRun {
				after, more = append([]byte{}, key...), true
			}
			return !more
		})
		l.x.mu.Unlock()
	}
}

// afterPrefix returns the first key after all with a prefix, or nil if there is none.
func afterPrefix(prefix []byte) []byte {
	for i, b := range slices.Backward(prefix) {
		if b < 0xff {
			return append(slices.Clone(prefix[:i]), b+1)
		}
	}
	return nil
}

func (l *keyLister) byKey() {
	list, marks := &l.list, 0
	l.each(l.q.After, l.q.Order == port.ByKeyReverse, func(k port.ListedKey, exists bool) bool {
		switch {
		case exists && len(list.Keys) >= max(l.q.Most, 1):
			list.End = list.Keys[len(list.Keys)-1].Key
		case exists:
			k.Key = append([]byte{}, k.Key...)
			list.Keys = append(list.Keys, k)
		default:
			if marks++; marks == maxPageMarks {
				list.End = append([]byte{}, k.Key...)
			}
		}
		return list.End == nil
	})
}

// byChange lists the keys of each partition with the highest offsets.
func (l *keyLister) byChange() error {
	keys, least, visited := make([][]port.ListedKey, len(l.parts)), make([]port.Offset, len(l.parts)), 0
	trim := func(part int) {
		slices.SortFunc(keys[part], func(a, b port.ListedKey) int { return cmp.Compare(b.Offset, a.Offset) })
		if most := l.q.Most; len(keys[part]) > most {
			keys[part], least[part], l.list.Parts[part].More = keys[part][:most], keys[part][most-1].Offset, true
		}
	}
	// Backward, because higher keys are often newer: then few are copied.
	l.each(nil, true, func(k port.ListedKey, exists bool) bool {
		// The first page also has keys that have changed after its heads: no other would.
		if exists && k.Offset >= least[k.Part] && (l.q.Before == nil || k.Offset < l.q.Before[k.Part]) {
			k.Key = append([]byte{}, k.Key...)
			if keys[k.Part] = append(keys[k.Part], k); len(keys[k.Part]) > 2*l.q.Most {
				trim(k.Part)
			}
		}
		visited++
		return visited <= maxChangedKeys
	})
	if visited > maxChangedKeys {
		return port.ErrTooManyKeys
	}
	for part := range keys {
		trim(part)
		l.list.Keys = append(l.list.Keys, keys[part]...)
	}
	return nil
}

// count sets the list's Total.
func (l *keyLister) count() {
	left := l.q.Count
	if left > 0 {
		l.each(nil, false, func(_ port.ListedKey, exists bool) bool {
			if exists {
				l.list.Total++
			}
			left--
			return left >= 0
		})
	}
	if l.q.Count == 0 || left < 0 {
		l.list.Total = -1
	}
}
