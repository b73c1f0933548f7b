package port

import (
	"errors"
	"fmt"
)

// A TopicPart is the keys or the values of a topic, each of which have a subject in a schema registry.
type TopicPart struct {
	Topic string
	IsKey bool
}

// Name returns "key" or "value", as a registry writes it.
func (p TopicPart) Name() string {
	if p.IsKey {
		return "key"
	}
	return "value"
}

// DefaultSubject returns the subject for a topic without an association, such as orders-value.
func (p TopicPart) DefaultSubject() string { return p.Topic + "-" + p.Name() }

// A RegistrySubject is the subject of a TopicPart.
type RegistrySubject struct {
	Name string
	// IsAssociated means that the registry has named the subject. Otherwise producers may use other subjects too.
	IsAssociated bool
}

var (
	// ErrUnknownID is the ErrNoSchema of a registry that has looked for an id, and has not found it.
	ErrUnknownID = fmt.Errorf("%w", ErrNoSchema)
	// ErrRegistryRefuses means that the registry answers, but does not tell this node which schema is meant.
	ErrRegistryRefuses = errors.New("the schema registry refuses")
)
