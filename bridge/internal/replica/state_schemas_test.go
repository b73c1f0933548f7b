package replica_test

import (
	"testing"
	"time"

	. "github.com/tidewire/tidewire/bridge/internal/bridgetest"
)

// A schema comes after its records were indexed. The voter reads them again, and its edge node takes the new index. That
// used to read the topic too.
func TestLateSchemaOnAnEdge(t *testing.T) {
	inShop(t, func(t *testing.T, s *shop) {
		near, far := newSchemaRegistry(), newSchemaRegistry()
		near.plain, far.plain = true, true
		s.k.Write(Orders0, "1", written(1, ""))
		voter := s.start(t.TempDir(), "", nil, withSchemas(far))
		edge := s.start("", "", voter, withSchemas(near))
		time.Sleep(time.Minute)
		new(app).mine("anna").want(edge, whole, "")
		for _, f := range []*fakeSchemas{near, far} { // the edge node learns of it first
			f.do(func() { f.by[1] = `{"c":"anna"}` })
			time.Sleep(10 * time.Second)
		}
		time.Sleep(5 * time.Minute)
		new(app).mine("anna").want(edge, whole, "anna/1")
		edge.wantFetched("in all", 0)
	})
}
