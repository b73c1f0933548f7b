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

// schemaScopes makes scoped ids, and remembers their subjects. Any goroutine may use it.
type schemaScopes struct {
	byTopic  sync.Map // side → port.SchemaID without a number
	subjects sync.Map // the reverse, with the subject as a string
}

type side struct {
	topic string
	key   bool
}

// scoped returns the id under which a topic's keys or values know a schema. A GUID means the same
// everywhere.
func (s *schemaScopes) scoped(topic string, key bool, id port.SchemaID) port.SchemaID {
	if _, numbered := id.Number(); !numbered {
		return id
	}
	scope, known := s.byTopic.Load(side{topic, key})
	if !known {
		subject := topic + "-value"
		if key {
			subject = topic + "-key"
		}
		var made port.SchemaID
		sum := sha256.Sum256([]byte(subject))
		copy(made[copy(made[:], scopeMark):12], sum[:])
		s.subjects.Store(made, subject)
		scope, _ = s.byTopic.LoadOrStore(side{topic, key}, made)
	}
	scoped := scope.(port.SchemaID)
	copy(scoped[12:], id[12:])
	return scoped
}

// split returns the id in the records and the subject that scoped has made an id of. It returns
// other ids as they are, without a subject.
func (s *schemaScopes) split(id port.SchemaID) (plain port.SchemaID, subject string) {
	scope := id
	clear(scope[12:])
	found, ok := s.subjects.Load(scope)
	if !ok {
		return id, ""
	}
	copy(plain[12:], id[12:])
	return plain, found.(string)
}
