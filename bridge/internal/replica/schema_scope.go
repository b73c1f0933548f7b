package replica

import (
	"crypto/sha256"
	"sync"

	"github.com/tidewire/tidewire/bridge/port"
)

// A registry with contexts counts ids in each of them, and chooses the context by the subject that
// a request names. So a number means one schema only together with its subject. A scoped id has
// both, in the form of a GUID, which logs and snapshots can already store.

// scopeMark starts a scoped id. A hash of the subject and the number follow. Logs have such ids, so
// the form must not change.
const scopeMark = "\xffsub"

// The id of a marker (see schema_context.go) is a scoped id with one of these in the place of scopeMark. A marker with
// zeros in the place of the subject's hash holds for all subjects.
const (
	confirmedMark   = "\xffyes" // The subject's schema is the one that the log has under the number alone.
	unconfirmedMark = "\xffunk" // The subject's schema was unknown. A confirmation or a scoped schema overrides this.
)

func hasMark(mark string, id port.SchemaID) bool { return string(id[:len(mark)]) == mark }

func withMark(mark string, id port.SchemaID) port.SchemaID {
	copy(id[:], mark)
	return id
}

func isMarker(id port.SchemaID) bool {
	return hasMark(confirmedMark, id) || hasMark(unconfirmedMark, id)
}

// withoutScope returns the numbered id in a scoped id, or in that of a marker.
func withoutScope(id port.SchemaID) (plain port.SchemaID) {
	copy(plain[12:], id[12:])
	return plain
}

// A schemaScope is the part of a scoped id that stands for the subject.
type schemaScope [12]byte

// with returns the scoped id for a numbered one.
func (s schemaScope) with(id port.SchemaID) port.SchemaID {
	copy(id[:], s[:])
	return id
}

// earlier returns the id under which releases before port.Revision3 store the schema of a scoped id: see
// schema_earlier.go. The two differ in each bit of the subject's hash. Other ids stay as they are.
func earlier(id port.SchemaID) port.SchemaID {
	if hasMark(scopeMark, id) {
		for i := len(scopeMark); i < len(schemaScope{}); i++ {
			id[i] = ^id[i]
		}
	}
	return id
}

// schemaScopes makes scopes, and remembers what they stand for. Any goroutine may use it.
type schemaScopes struct {
	parts sync.Map // schemaScope → port.TopicPart
}

// add returns the scope of a topic's keys or values. It does not depend on their association, so that a node can find
// their schemas in the log without the registry.
func (s *schemaScopes) add(part port.TopicPart) (scope schemaScope) {
	sum := sha256.Sum256([]byte(part.DefaultSubject()))
	for i := copy(scope[:], scopeMark); i < len(scope); i++ {
		scope[i] = ^sum[i-len(scopeMark)]
	}
	s.parts.Store(scope, part)
	return scope
}

// split returns the id in the records, and the keys or values that a scoped id stands for. It returns
// other ids as they are, without a topic.
func (s *schemaScopes) split(id port.SchemaID) (plain port.SchemaID, part port.TopicPart) {
	found, ok := s.parts.Load(schemaScope(id[:12]))
	if !ok {
		return id, part
	}
	return withoutScope(id), found.(port.TopicPart)
}
