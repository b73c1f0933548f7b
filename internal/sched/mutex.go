package sched

import (
	"context"
	"sync"

	"github.com/tidewire/tidewire/internal/mono"
)

// A ConnectionMutex is a lock for which new connections wait in the same order as for a permit of the class Session. The
// zero value is unlocked.
type ConnectionMutex struct {
	mu       sync.Mutex
	isLocked bool
	queue    queue
}

// Lock waits for the lock. Its only error is that of ctx.
func (m *ConnectionMutex) Lock(ctx context.Context, user User) error {
	done := ctx.Done()
	m.mu.Lock()
	if !m.isLocked {
		m.isLocked = true
		m.mu.Unlock()
		return nil
	}
	w := &waiter{user: user}
	m.queue.isForConnections = true
	m.queue.push(w, mono.Now())
	if w.park(&m.queue, &m.mu, done) {
		return nil
	}
	return ctx.Err()
}

// Unlock passes the lock to the next connection.
func (m *ConnectionMutex) Unlock() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.isLocked = m.queue.len() > 0
	if m.isLocked {
		m.queue.pop(mono.Now()).granted <- struct{}{}
	}
}
