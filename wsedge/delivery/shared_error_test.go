package delivery_test

import (
	"testing"

	"github.com/tidewire/tidewire/cache"
	"github.com/tidewire/tidewire/wsedge/internal/edgetest"
	"github.com/tidewire/tidewire/wsedge/internal/past"
)

// Otherwise a client could get an answer with the id of another client's op.
func TestSessionsDoNotChangeASharedError(t *testing.T) {
	c := edgetest.New(t, cache.Config{}, nil).Dial()
	c.Send(`{"op":"sub","id":7,"subject":"/one","state":true}`)
	m := c.Next()
	if m.Message != past.ErrKeyless.Message || m.ID != 7 || past.ErrKeyless.ID != 0 {
		t.Errorf("got %s, and the shared error has the id %d", m.Raw, past.ErrKeyless.ID)
	}
}
