package delivery_test

import (
	"testing"

	"github.com/tidewire/tidewire/cache"
	"github.com/tidewire/tidewire/wsedge/delivery"
	"github.com/tidewire/tidewire/wsedge/internal/edgetest"
)

// Otherwise a client could get an answer with the id of another client's op.
func TestSessionsDoNotChangeASharedError(t *testing.T) {
	c := edgetest.New(t, cache.Config{}, nil).Dial()
	c.Send(`{"op":"sub","id":7,"subject":"/one","state":true}`)
	m := c.Next()
	if m.Message != delivery.ErrKeyless.Message || m.ID != 7 || delivery.ErrKeyless.ID != 0 {
		t.Errorf("got %s, and the shared error has the id %d", m.Raw, delivery.ErrKeyless.ID)
	}
}
