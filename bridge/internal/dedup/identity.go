package dedup

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"

	"github.com/tidewire/tidewire/bridge/internal/ledger"
	"github.com/tidewire/tidewire/bridge/internal/replica"
	"github.com/tidewire/tidewire/bridge/port"
)

// HeaderReusedMid has the client's message id in a record that was written under a derived one.
const HeaderReusedMid = port.HeaderReserved + "reused-mid"

var (
	errKeyGone   = uncertain("its message id is known, but Kafka no longer has the record that would show for which subject")
	errKeySchema = uncertain("its message id is known, but for a key with another schema")
)

// An Identity recognizes the record of one message, which is a user's message id for one subject.
//
// A ledger drops a record whose user and id it has seen in the partition, whatever the key. Every release must compute
// the same ledger, and backends need the client's id in the record to reply. So the first subject in a partition is
// written under the client's id, and every other one under an id that is derived from that id and the key.
//
// Look for the derived id first. The client's id leaves the deduplication window earlier, and then looks unused.
type Identity struct {
	// Given is the client's id. A record with it is this message only if IsSubject says so.
	Given ledger.MidKey
	// Derived is DerivedMid. A record with it is always this message.
	Derived    ledger.MidKey
	DerivedMid string
	Key        ledger.KeyHash

	keysHaveSchema bool
}

// Identify returns the identity of a publish that has a message id, and whose key is encoded as Kafka will get it.
func (f *Finder) Identify(req port.PublishRequest) Identity {
	id := Identity{
		Given:          ledger.KeyOfMid(req.User, req.Mid),
		Key:            ledger.HashKey(req.Key),
		keysHaveSchema: f.replica.Decoder(req.Topic).KeysWithSchema,
	}
	key := req.Key
	// A retry may be encoded with a newer version of the schema.
	if _, rest, ok := port.SplitSchema(key); ok && id.keysHaveSchema {
		key = rest
	}
	id.DerivedMid = deriveMid(req.Mid, key)
	id.Derived = ledger.KeyOfMid(req.User, id.DerivedMid)
	return id
}

// deriveMid must never change, because retries look for its results in Kafka.
func deriveMid(mid string, key []byte) string {
	path := ""
	if key != nil {
		path = "/" + string(key)
	}
	hash := ledger.KeyOfMid(path, mid)
	return hex.EncodeToString(hash[:])
}

// FindIn returns a ledger's entry for the derived id, or else that for the client's, which may have another subject.
func (id Identity) FindIn(l *ledger.Ledger) (ledger.MidEntry, bool) {
	if e, ok := l.FindMid(id.Derived); ok {
		return e, true
	}
	return l.FindMid(id.Given)
}

// IsSubject reports whether a record's key is that of the message. It returns port.ErrUncertain if the hash cannot tell.
func (id Identity) IsSubject(key ledger.KeyHash) (bool, error) {
	null := ledger.HashKey(nil)
	switch {
	case !key.IsKnown():
		return false, errKeyGone
	case !id.keysHaveSchema || key == null || id.Key == null:
		return key == id.Key, nil
	case key.Rest != id.Key.Rest && key.Schema != id.Key.Schema: // Two schemas may encode one subject differently.
		return false, errKeySchema
	}
	return key.Rest == id.Key.Rest, nil
}

// ReadKey returns the key of the record at an offset, which has the message id of req. It reads Kafka, for a ledger that
// has the id from a Raft snapshot or from an earlier cluster. It shares the cache and the quotas of searches, so an id
// with thousands of subjects costs one fetch. Its errors are port.ErrUncertain and *port.UnavailableError.
func (f *Finder) ReadKey(ctx context.Context, tp port.TopicPartition, req port.PublishRequest, at port.Offset) (ledger.KeyHash, error) {
	s := &search{Finder: f, searchKey: searchKey{tp, f.Identify(req), port.Attempts{By: req.User}}}
	s.requestState = requestState{request: ctx, current: tp, partition: f.replica.StartedPartition(tp)}
	if s.partition == nil {
		return ledger.KeyHash{}, replica.Unavailable(fmt.Errorf("%v is not being read", tp))
	}
	key, err := s.readKey(ctx, at)
	if err != nil && !errors.Is(err, port.ErrUncertain) {
		err = replica.Unavailable(fmt.Errorf("read the record with this message id from %v: %w", tp, err))
	}
	return key, err
}

// readKey returns the key of the record at an offset of s.partition, which has the client's id.
func (s *search) readKey(ctx context.Context, at port.Offset) (ledger.KeyHash, error) {
	var log logID
	s.partition.View(func(l *ledger.Ledger) { log = logID{l.Topic(), l.LastReset()} })
	s.cached = s.cache.get(s.current, log)
	record := span{at, at + 1}
	p, err := s.read(ctx, readRequest{span: record})
	if err != nil {
		return ledger.KeyHash{}, err
	}
	if found := p.withMid(s.id.Given, record); len(found) > 0 {
		return found[0].RecordKey, nil
	}
	return ledger.KeyHash{}, errKeyGone
}

// findInLedger calls view with the ledger of s.partition, and returns the offset that the ledger's window has for the
// message at that moment, or none.
func (s *search) findInLedger(ctx context.Context, view func(*ledger.Ledger)) (port.Offset, error) {
	var found ledger.MidEntry
	var ok bool
	s.partition.View(func(l *ledger.Ledger) {
		view(l)
		found, ok = s.id.FindIn(l)
	})
	if !ok {
		return none, nil
	}
	if found.Key == s.id.Derived {
		return found.Offset, nil
	}
	if !found.RecordKey.IsKnown() {
		var err error
		if found.RecordKey, err = s.readKey(ctx, found.Offset); err != nil {
			return none, err
		}
	}
	if same, err := s.id.IsSubject(found.RecordKey); !same {
		return none, err
	}
	return found.Offset, nil
}
