package delivery

import (
	"context"
	"slices"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/cache"
	"github.com/tidewire/tidewire/wsedge/internal/hints"
	"github.com/tidewire/tidewire/wsedge/protocol"
	"github.com/tidewire/tidewire/wsedge/wsframe"
)

// This file compares a request with a small sample of its topic, to warn of a subject or filter that finds nothing by
// mistake. It reads only memory, except for the rows of a state (warnings_rows.go).

// These constants limit the work for one request.
const (
	sampledKeys       = 8
	sampledRecords    = 16
	sampledBytes      = 64 << 10
	sampledPartitions = 256
	// Before a filter gets a warning, it is compared with this many records of all partitions, and at least one of each.
	recheckedRecords = 128
	recheckedBytes   = 256 << 10
	// searchedRecords is how many of a topic's newest records are searched for a prefix, in all partitions together.
	// A key needs no such limit, because the cache has an index of keys.
	searchedRecords = 16 << 10
)

// AddWarnings adds warnings about its subject and its filter to a read that is allowed, and whose topic is ready.
// Records of other subjects affect them only if readsTopic says that the client may read the whole topic.
func (svc *Service) AddWarnings(op *protocol.Op, readsTopic bool) {
	view, ok := svc.Backend.Topic(op.Subject.Topic)
	if !ok || op.Resumed { // The client was warned when it began, and many clients resume at once when a node fails.
		return
	}
	s := sampler{svc: svc, view: view, logs: svc.Cache.Logs(op.Subject.Topic)}
	warning := hints.Spelling(&op.Subject)
	switch {
	case warning != "", op.Subject.Kind == protocol.TopicPattern:
	case op.Subject.Kind == protocol.NullSubject && view.State:
		warning = hints.Keyless(&op.Subject)
	case op.Subject.Kind == protocol.NullSubject && view.Publish:
		// The app itself may write records without a key, as a chat does, whatever keys other producers use.
	case readsTopic:
		warning = hints.Unlike(&op.Subject, s.keys(op.Subject.Topic), s.hasRecords)
	}
	if warning != "" && !s.hasRecords(&op.Subject) {
		op.Warnings.Add(warning)
	}
	if op.State && svc.Backend.HasUnreadableKeys(op.Subject.Topic) && len(s.stateKeys(&op.Subject)) == 0 {
		op.Warnings.Add("This list may be empty only because the node cannot read the keys of some records of its topic: " +
			"the node's log says why, and what to set.")
	}
	if op.Filter != nil {
		for _, warning := range s.filterWarnings(op) {
			op.Warnings.Add(warning)
		}
	}
}

// filterWarnings looks at a small sample first, which is enough to show that most filters are right.
func (s *sampler) filterWarnings(op *protocol.Op) []string {
	payloads := s.payloads(&op.Subject, sampledRecords, sampledRecords, sampledBytes)
	if len(payloads) == 0 && op.State && s.svc.rowSamples.AllowBurst(rowSamplesPerSecond, time.Second) {
		return op.Filter.Warnings(s.rows(op))
	}
	warnings := op.Filter.Warnings(payloads)
	if len(warnings) == 0 || len(payloads) == 0 {
		return warnings
	}
	return op.Filter.Warnings(s.payloads(&op.Subject, recheckedRecords, max(recheckedRecords, sampledPartitions), recheckedBytes))
}

// A sampler finds a few keys and records of one topic.
type sampler struct {
	svc  *Service
	view bridge.TopicView
	logs []*cache.Log
}

// keys returns some of the topic's newest keys or, if none is cached, some of its state.
func (s *sampler) keys(topic string) [][]byte {
	keys := make([][]byte, 0, sampledKeys)
	for turn := range cache.Index(sampledKeys) { // The partitions take turns, because one may have keys of one form.
		for _, log := range s.logs[:min(len(s.logs), sampledPartitions)] {
			bounds := log.Bounds()
			if turn >= bounds.End-bounds.Start {
				continue
			}
			keys = append(keys, log.Key(bounds.End-1-turn))
			if len(keys) == sampledKeys {
				return keys
			}
		}
	}
	if len(keys) > 0 {
		return keys
	}
	return s.stateKeys(&protocol.Subject{Kind: protocol.TopicPattern, Topic: topic})
}

func (s *sampler) stateKeys(subject *protocol.Subject) (keys [][]byte) {
	listed, _ := s.listKeys(subject, sampledKeys)
	for _, k := range listed {
		keys = append(keys, k.Key)
	}
	return keys
}

// listKeys returns the first n keys of a subject's state, and the partitions to which they refer.
func (s *sampler) listKeys(subject *protocol.Subject, n int) ([]bridge.ListedKey, []int32) {
	if !s.view.State {
		return nil, nil
	}
	partitions := protocol.PartitionsOf(subject, s.view.OfState())
	partitions = partitions[:min(len(partitions), sampledPartitions)]
	ctx, cancel := context.WithCancel(context.Background())
	cancel() // An index that is ready answers nevertheless, and a warning is no reason to wait for any other.
	list, err := s.svc.Backend.StateKeys(ctx, bridge.KeyQuery{Topic: subject.Topic, Partitions: partitions, Key: subject.Key, Prefix: subject.IsPattern(), Most: n})
	if err != nil {
		return nil, nil
	}
	return list.Keys, partitions
}

func (s *sampler) hasRecords(subject *protocol.Subject) bool {
	return len(s.stateKeys(subject)) > 0 || slices.ContainsFunc(s.logs, func(log *cache.Log) bool { return len(s.newestOf(log, subject, 1)) > 0 })
}

// payloads returns some of a subject's newest records that have a value, as clients get them. The partitions share a
// number of records equally, and take turns until the limit of records or of bytes is reached.
func (s *sampler) payloads(subject *protocol.Subject, shared, records, room int) (payloads [][]byte) {
	logs := s.logs[:min(len(s.logs), sampledPartitions)]
	each := shared // The records of one key are usually in one partition.
	if subject.IsPattern() {
		each = max(1, shared/max(1, len(logs)))
	}
	newest := make([][]cache.Item, len(logs))
	for turn := range each {
		for i, log := range logs {
			if turn == 0 {
				newest[i] = s.newestOf(log, subject, each)
			}
			if turn >= len(newest[i]) {
				continue
			}
			chunk := log.ReadAll(newest[i][len(newest[i])-1-turn].Index, 1)
			records, room = records-1, room-len(chunk.Bytes)
			if room >= 0 && chunk.Count() > 0 && !s.svc.Encoder.IsNull(chunk.Item(0).Frame) {
				payloads = append(payloads, wsframe.Payload(chunk.Item(0).Frame))
			}
			if records == 0 || room < 0 {
				return payloads
			}
		}
	}
	return payloads
}

func (s *sampler) newestOf(log *cache.Log, subject *protocol.Subject, n int) []cache.Item {
	switch subject.Kind {
	case protocol.TopicPattern:
		return log.NewestAll(n)
	case protocol.PrefixPattern:
		end := log.Bounds().End
		searched := cache.Index(max(1, searchedRecords/len(s.logs)))
		return log.PrefixBetween(end-min(end, searched), end, subject.Key, n)
	}
	return log.NewestKey(subject.Key, n)
}
