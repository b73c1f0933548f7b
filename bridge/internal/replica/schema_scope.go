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

// schemaScopes makes scopes, and remembers their subjects. Any goroutine may use it.
type schemaScopes struct {
	subjects sync.Map // schemaScope → string
}

// add returns the scope of a subject.
func (s *schemaScopes) add(subject string) (scope schemaScope) {
	sum := sha256.Sum256([]byte(subject))
	n := copy(scope[:], scopeMark)
	copy(scope[n:], sum[:])
	s.subjects.Store(scope, subject)
	return scope
}

// split returns the id in the records and the subject that a scoped id stands for. It returns
// other ids as they are, without a subject.
func (s *schemaScopes) split(id port.SchemaID) (plain port.SchemaID, subject string) {
	found, ok := s.subjects.Load(schemaScope(id[:12]))
	if !ok {
		return id, ""
	}
	return withoutScope(id), found.(string)
}
