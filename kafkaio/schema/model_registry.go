package schema

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/bridge/port"
)

// newestModel is the description of a topic's values.
type newestModel struct {
	// mu is held during a request to the registry, so that other callers wait for the same answer.
	mu      sync.Mutex
	id      int
	subject string // The id belongs to the context of this subject.
	model   *Model // nil: there is no schema, or it cannot be described
	known   bool   // the registry has answered at least once
	err     error  // why the registry has never answered
	until   time.Time
}

// modelRetry is the pause after a failed request to the registry.
const modelRetry = 5 * time.Second

// Model describes the values of a topic by the schema with which clients' publishes are encoded:
// the newest one, or the pinned one. It returns nil if there is none that can be described. An
// error means that the registry does not answer.
func (r *Registry) Model(ctx context.Context, topic string) (*Model, error) {
	known, _ := r.models.LoadOrStore(topic, new(newestModel))
	n := known.(*newestModel)
	n.mu.Lock()
	defer n.mu.Unlock()
	if time.Now().Before(n.until) {
		return n.model, n.err
	}
	ctx, cancel := context.WithTimeout(ctx, writerLookupTimeout)
	defer cancel()
	found, err := r.toWrite(ctx, port.TopicPart{Topic: topic})
	if err == nil && (found.ID != n.id || found.Subject != n.subject) {
		var s bridge.Schema
		if s, err = r.whole(ctx, found); err == nil {
			n.id, n.subject = found.ID, found.Subject
			n.model, _ = ModelOf(r.dialect(s), topic) // a schema that cannot be described counts as none
		}
	}
	if errors.Is(err, bridge.ErrNoSchema) {
		n.id, n.model, err = 0, nil, nil
	}
	if n.known = n.known || err == nil; !n.known {
		n.err, n.until = fmt.Errorf("the newest schema of %s-value: %w", topic, err), time.Now().Add(modelRetry)
		return nil, n.err
	}
	// If the registry does not answer, the last known schema is better than none.
	n.err, n.until = nil, time.Now().Add(newestFor)
	return n.model, nil
}
