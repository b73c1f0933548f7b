// Package explain says why a client has a record or lacks it: for tidectl explain and the console's
// search. It follows the record from Kafka (find.go) to its subjects (explain.go), and on to the
// sessions of all nodes (sessions.go). Package report has the types of the answer.
package explain

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/internal/fields"
	"github.com/tidewire/tidewire/server/config"
	"github.com/tidewire/tidewire/server/explain/report"
	"github.com/tidewire/tidewire/wsedge/protocol/native"
	"github.com/tidewire/tidewire/wsedge/subject"
	"github.com/tidewire/tidewire/wsedge/wsframe"
)

// A Node has the parts of a node that explanations need.
type Node struct {
	Config    *config.Config
	Bridge    *bridge.Bridge
	Inspector port.Inspector
	Offsets   port.Offsets
	Replayer  port.Replayer
	Encoder   *native.FrameEncoder
	Members   func() []bridge.NodeID
	// KafkaTopics returns Kafka's last list of topics, if there has been one.
	KafkaTopics func() (topics map[string]bridge.TopicMeta, isListed bool)
	// AbsentTopics returns the topics that Kafka no longer lists, and that the node still serves.
	AbsentTopics func() []port.TopicWarning
	// Ask gets the result of Answer from a node, which may be this one.
	Ask func(ctx context.Context, node bridge.NodeID, inquiry []byte) ([]byte, error)
}

// An explanation is a report in the making.
type explanation struct {
	*Node
	report.Report
	asked     subject.Subject
	user      string
	record    *bridge.Record
	partition int32
	topics    []*shown // the record's topic in Kafka, then its mappings
}

// shown is what the clients of a topic or mapping get of the record.
type shown struct {
	topic    string
	subjects []string
	frames   [][]byte // their payloads
	pos      bridge.Position
	// cause and why are set if the clients get nothing.
	cause report.Cause
	why   string
}

// maxFrames limits the bytes of frames with which other nodes test filters.
const maxFrames = 4 << 20

// Explain reports on the newest record of a subject, which is not a pattern. user is a user or a
// session's id, or empty for all that subscribe. Nodes in skip are not asked for their sessions.
func (n *Node) Explain(ctx context.Context, asked subject.Subject, user string, skip []string) *report.Report {
	e := &explanation{Node: n, asked: asked, user: user, Report: report.Report{Record: []report.Fact{}, Sessions: []report.Fact{}, Nodes: []string{}}}
	if e.find(ctx) {
		e.askSessions(ctx, skip)
	}
	return &e.Report
}

func (e *explanation) note(about, format string, args ...any) {
	e.Record = append(e.Record, report.Factf(about, format, args...))
}

// find finds the record and its subjects. It returns false if there is none.
func (e *explanation) find(ctx context.Context) bool {
	s := &search{Node: e.Node, topic: e.asked.Topic, key: e.asked.Key, byKey: true}
	s.matches = func(r *bridge.Record) bool { return (r.Key == nil) == (s.key == nil) && bytes.Equal(r.Key, s.key) }
	for _, m := range e.Config.Mappings {
		if m.Name != e.asked.Topic {
			continue
		}
		s.topic, s.mapping = m.Source, m
		s.key, s.byKey = m.SourceKey(e.asked.Key)
		if s.byKey && len(s.key) == 0 {
			e.Conclude(report.NotFound, "The subject %s names no record: %s.", e.asked, subjectsOf(m))
			return false
		}
		if !s.byKey {
			s.matches = func(r *bridge.Record) bool {
				keys, _ := m.Explain(*r)
				return slices.ContainsFunc(keys, e.asked.Matches)
			}
		}
	}
	if s.view, _ = e.Bridge.Topic(s.topic); !s.view.Exposed {
		_, isListed := e.KafkaTopics()
		switch {
		case !e.Config.Topics.Match(s.topic, false):
			e.Conclude(report.NoTopic, "Clients cannot read %s, because it is neither in TIDEWIRE_KAFKA_TOPICS nor a mapping of TIDEWIRE_SUBJECTS.", s.topic)
		case !isListed:
			e.concludeUnanswered(s.topic)
		default:
			e.Conclude(report.NoTopic, "Kafka has no topic %s, or hides it from Tidewire's user: check its name, create it, or see tidectl status.", s.topic)
		}
		return false
	}
	if e.concludeAbsent(s.topic) {
		return false
	}
	s.hasLists = s.view.State || slices.ContainsFunc(e.Config.Mappings, func(m *bridge.Mapping) bool { return m.Source == s.topic && m.HasState() })
	s.run(ctx)
	if s.record == nil {
		e.notFound(s)
		return false
	}
	e.record, e.partition = s.record, s.partition
	e.describe(s)
	e.compareWithList(ctx, s)
	room := maxFrames
	e.show(s.topic, [][]byte{e.record.Key}, "", &room)
	for _, m := range e.Config.Mappings {
		if m.Source == s.topic {
			keys, why := m.Explain(*e.record)
			if e.record.Value == nil {
				why = "a tombstone has no fields, so only a mapping with +state tells the previous subject"
			}
			e.show(m.Name, keys, why, &room)
			if order := m.ExplainOrder(*e.record); order != "" && len(keys) > 0 {
				e.note("", "its sort order: %s", order)
			}
		}
	}
	return true
}

func subjectsOf(m *bridge.Mapping) string {
	return fmt.Sprintf("subjects of %s have the form /%[1]s/%s. Write all of that, or name the record by its topic and key in Kafka: /%s/KEY",
		m.Name, m.Template(), m.Source)
}

// concludeAbsent reports whether Kafka does not list a topic that the node still serves.
func (e *explanation) concludeAbsent(topic string) bool {
	for _, w := range e.AbsentTopics() {
		if w.Topic == topic {
			e.Conclude(report.NoTopic, "%s.", w.Message)
			return true
		}
	}
	return false
}

// concludeUnanswered outranks all that sessions can say, because the node's own copy of the record may be outdated.
func (e *explanation) concludeUnanswered(topic string) {
	e.concludeAbsent(topic) // The node may have noticed that during the search.
	e.Conclude(report.NotRead, "Kafka does not answer %s about %s, so the newest record is unknown, and apps may not have it: see the console's overview or tidectl status.", e.Config.NodeID, topic)
}

func (e *explanation) notFound(s *search) {
	what := "with this subject"
	switch {
	case s.byKey && s.key == nil:
		what = "without a key"
	case s.byKey:
		what = fmt.Sprintf("with the key %.100q", s.key)
	}
	if e.note("Kafka", "read %d records of %s", s.read, s.topic); s.other != nil {
		e.note("other keys", "look like %s", subject.AppendKey(nil, s.other))
	}
	if s.undecoded > 0 {
		e.note("other keys", "%d are not decoded, and one of them may be this one", s.undecoded)
	}
	switch {
	case s.isUnanswered:
		e.note("Kafka", "does not answer: %v", s.stopped)
		e.concludeUnanswered(s.topic)
	case s.undecoded > 0 && s.undecoded == s.read:
		e.Conclude(report.Unreadable, "The keys of %s are not decoded, so no record is found %s: see TIDEWIRE_KAFKA_FORMATS, TIDEWIRE_SCHEMA_REGISTRY and the node's log.", s.topic, what)
	case s.stopped == nil && !s.byKey:
		e.Conclude(report.NotFound, "No record that Kafka has in %s gets this subject, but it may get another or none: %s.", s.topic, subjectsOf(s.mapping))
	case (s.stopped == nil || s.inState) && s.other != nil && s.key != nil && e.Config.DecodesKeys(s.topic):
		e.Conclude(report.NotFound, "%s.%s", s.lackOfDecodedKey(), s.likelyReason())
	case s.stopped == nil:
		e.Conclude(report.NotFound, "Kafka has no record %s in %s: it was never written or committed, or Kafka has removed it.", what, s.topic)
	case s.inState:
		e.Conclude(report.NotFound, "The state of %s has no record %s: it was never written, or it was deleted (%v).", s.topic, what, s.stopped)
	default:
		e.Conclude(report.NotFound, "None of the %d records that were read from the end of %s is one %s, and the others were not read: %v.", s.read, s.topic, what, s.stopped)
	}
}

// lackOfDecodedKey denies the key only where the search has looked, because Kafka may have it elsewhere.
func (s *search) lackOfDecodedKey() string {
	if s.stopped != nil {
		return fmt.Sprintf("The state of %s has no row with the decoded key %.100q", s.topic, s.key)
	}
	lack := fmt.Sprintf("No record of %s has the decoded key %.100q", s.topic, s.key)
	if s.undecoded > 0 {
		lack += fmt.Sprintf(", unless it is one of the %d whose keys are not decoded", s.undecoded)
	}
	return lack
}

// likelyReason follows lackOfDecodedKey. It advises another spelling only for a key that looks as in Kafka, which has
// JSON, a struct or a schema's id where decoded keys have none.
func (s *search) likelyReason() string {
	looksRaw := func(key []byte) bool { return bytes.ContainsAny(key, `{"`) || isEncoded(key) }
	switch {
	case looksRaw(s.key) && !looksRaw(s.other):
		other := subject.Subject{Kind: subject.OneKey, Topic: s.topic, Key: s.other}
		return fmt.Sprintf(" Write a key as subjects have it, such as %.200s, and not as Kafka has it.", other)
	case s.undecoded > 0:
		return ""
	}
	return " It was never written, or it was removed."
}

// describe notes where the record is and what it has, and concludes what holds for all clients.
func (e *explanation) describe(s *search) {
	r, tp := e.record, s.tp(e.partition)
	written := time.UnixMilli(r.Timestamp).UTC().Format(time.RFC3339)
	e.note("Kafka", "topic %s, partition %d, offset %d, written %s", tp.Topic, tp.Partition, r.Offset, written)
	for _, p := range slices.Sorted(maps.Keys(s.newest)) {
		if rival := s.newest[p]; s.byKey && p != e.partition && rival.Timestamp == r.Timestamp {
			e.note("Kafka", "partition %d has the key at offset %d with the same timestamp: it may be the newer record, but does not count", p, rival.Offset)
		}
	}
	if s.stopped != nil {
		e.note("Kafka", "may have a newer record: %v", s.stopped)
	}
	if s.isUnanswered {
		e.concludeUnanswered(s.topic)
	} else if s.stopped != nil {
		e.NoteUnchecked("Kafka may have a newer record")
	}
	switch {
	case r.Value == nil:
		e.note("value", "none: it is a tombstone")
	case string(r.Value) == port.Withheld:
		e.note("value", "withheld")
		e.Conclude(report.Unreadable, "The value goes to nobody, because it cannot be read in the format that TIDEWIRE_KAFKA_FORMATS gives %s: the node's log says why.", tp.Topic)
	case utf8.Valid(r.Value) && !bytes.HasPrefix(r.Value, []byte{0}):
		e.note("value", "%s", r.Value)
	default:
		e.note("value", "%d bytes that are not decoded, beginning with %.16x", len(r.Value), r.Value)
	}
	if len(r.Value) > 0 && fields.JSON(r.Value) == nil && e.Config.Format(tp.Topic) == native.FormatByContent {
		e.note("format", "none, and the value is not JSON. For Protobuf or Avro, add %s=protobuf:TYPE or %[1]s=avro:TYPE to TIDEWIRE_KAFKA_FORMATS, "+
			"and set TIDEWIRE_SCHEMA_FILES. With a schema registry, add %[1]s=schema. If Avro records never have a header, prefer avro-raw:TYPE", tp.Topic)
	}
	for _, h := range r.Headers[:min(len(r.Headers), 20)] {
		e.note("header", "%s: %.200s", h.Key, h.Value)
	}
	switch pos, next := e.Inspector.Locate(tp, r.Offset); {
	case r.Offset >= next:
		e.Conclude(report.NotRead, "Kafka has the record at offset %d, but %s has read %v only up to offset %d: see tidectl status for its lag and coordinator.", r.Offset, e.Config.NodeID, tp, next)
	case pos == bridge.Position{}:
		e.Conclude(report.Unreadable, "The cluster skipped the record, because it is too large or its batch is damaged: see the coordinator's log.")
	case r.Value == nil:
		e.Conclude(report.Deleted, "The record was deleted at %s: the newest one with its key, at offset %d of %v, is a tombstone.", written, r.Offset, tp)
	}
}

// compareWithList notices a record that Kafka has and the lists lack. A node remembers a deletion in another
// partition for longer than Kafka, and the search may not have reached it.
func (e *explanation) compareWithList(ctx context.Context, s *search) {
	if e.Cause != "" || !s.byKey || s.key == nil || !s.view.OfState().Scattered {
		return
	}
	list := &search{Node: e.Node, topic: s.topic, key: s.key, matches: func(r *bridge.Record) bool { return r.Value != nil }}
	for _, m := range e.Config.Mappings {
		if s.view.State || m.Source != s.topic || !m.HasState() {
			continue
		}
		if keys, _ := m.Explain(*e.record); len(keys) > 0 {
			list.topic, list.key = m.Name, keys[0]
		}
	}
	if list.askState(ctx, allPartitions(s.view)) == nil && list.record == nil {
		e.Conclude(report.Deleted, "Lists do not have this record, because a later one in another partition has deleted or replaced it.")
	}
}

// show notes what a topic's clients get under these keys. why is the reason if there are none.
func (e *explanation) show(topic string, keys [][]byte, why string, room *int) {
	t, tp := &shown{topic: topic}, bridge.TopicPartition{Topic: topic, Partition: e.partition}
	t.pos, _ = e.Inspector.Locate(tp, e.record.Offset)
	if e.topics = append(e.topics, t); len(keys) == 0 {
		t.cause, t.why = report.NoSubject, fmt.Sprintf("The mapping %s makes no subject from records like this one: %s.", topic, why)
		e.note("subject", "none in %s: %s", topic, why)
		return
	}
	for _, key := range keys {
		r, s := *e.record, subject.Subject{Kind: subject.OneKey, Topic: topic, Key: key}
		if r.Key = key; key == nil {
			s.Kind = subject.NullKey
		}
		var payload []byte
		if *room >= 0 {
			payload = wsframe.Payload(e.Encoder.AppendMsg(nil, tp, r, t.pos, bridge.Position{}, false))
		}
		if *room -= len(payload); *room < 0 {
			payload = nil
		}
		t.subjects, t.frames = append(t.subjects, s.String()), append(t.frames, payload)
	}
	text := strings.Join(t.subjects, " ")
	if t.pos != (bridge.Position{}) {
		text += ", position " + position(t.pos)
	}
	e.note("subject", "%s", text)
	if *room < 0 {
		e.note("", "the record is too long to test filters with it")
	}
	if list := e.Config.Fields.Of(topic); list != nil && list.CutsValues() && e.record.Value != nil {
		if cut, ok := list.Cut(nil, e.record.Value); ok {
			e.note("", "clients see %s", cut)
		} else {
			t.cause, t.why = report.Unreadable, fmt.Sprintf("The value goes to no client of %s, because it is not a JSON object and so cannot be projected to TIDEWIRE_FIELDS: if it has a schema, see TIDEWIRE_KAFKA_FORMATS.", topic)
			e.note("", "clients see nothing: it cannot be projected")
		}
	}
}

func position(p bridge.Position) string { return fmt.Sprintf("%d.%d", p.Epoch, p.Seqno) }
