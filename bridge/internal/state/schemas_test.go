package state_test

import (
	"testing"
	"time"

	. "github.com/tidewire/tidewire/bridge/internal/bridgetest"
)

// A schema becomes available after its records were indexed. The voter reads them again, and its edge node must take
// the voter's new index instead of reading the topic itself.
func TestLateSchemaOnAnEdge(t *testing.T) {
	inShop(t, func(t *testing.T, s *shop) {
		near, far := NewSchemaRegistry(), NewSchemaRegistry()
		near.Plain, far.Plain = true, true
		s.k.Write(Orders0, "1", Written(1, ""))
		voter := s.start(t.TempDir(), "", nil, WithSchemas(far))
		edge := s.start("", "", voter, WithSchemas(near))
		time.Sleep(time.Minute)
		new(app).mine("anna").want(edge, viaResync, "")
		for _, f := range []*SchemaRegistry{near, far} { // The edge node gets the schema first.
			f.Do(func() { f.By[1] = `{"c":"anna"}` })
			time.Sleep(10 * time.Second)
		}
		time.Sleep(5 * time.Minute)
		new(app).mine("anna").want(edge, viaResync, "anna/1")
		edge.wantFetched("in all", 0)
	})
}
