package replica_test

import (
	"context"
	"crypto/sha256"
	"maps"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tidewire/tidewire/bridge"
	. "github.com/tidewire/tidewire/bridge/internal/bridgetest"
	"github.com/tidewire/tidewire/bridge/internal/ledger"
	"github.com/tidewire/tidewire/bridge/internal/replica"
	"github.com/tidewire/tidewire/bridge/port"
)

// subjectRegistry gives the topic orders the schema Order, and every request without its subject the schema Invoice.
type subjectRegistry struct {
	*SchemaRegistry
	isAssociated bool
	failure      atomic.Pointer[error] // It is the answer to requests with the subject of orders.
}

func newSubjectRegistry(failure error) *subjectRegistry {
	r := &subjectRegistry{SchemaRegistry: NewSchemaRegistry("Invoice")}
	r.failure.Store(&failure)
	return r
}

func (r *subjectRegistry) Subject(_ context.Context, part port.TopicPart) (port.RegistrySubject, error) {
	if r.isAssociated {
		return port.RegistrySubject{Name: ":.own:" + part.DefaultSubject(), IsAssociated: true}, nil
	}
	return port.RegistrySubject{Name: part.DefaultSubject()}, nil
}

func (r *subjectRegistry) SchemaIn(ctx context.Context, subject string, id bridge.SchemaID) (bridge.Schema, error) {
	if own, _ := r.Subject(ctx, port.TopicPart{Topic: "orders"}); subject != own.Name {
		time.Sleep(100 * time.Millisecond)
		return r.Schema(ctx, id)
	}
	return bridge.Schema{Text: "Order"}, *r.failure.Load()
}

func (r *subjectRegistry) option(c *bridge.Config) {
	c.Schemas, c.SchemaTopics = r, map[string]bool{"orders": true, "invoices": true}
}

// idIn0120 returns the id under which release 0.12.0 stores a marker or schema 1 of the values of orders.
func idIn0120(mark string) (id bridge.SchemaID) {
	sum := sha256.Sum256([]byte("orders-value"))
	copy(id[copy(id[:], mark):12], sum[:])
	id[15] = 1
	return id
}

func TestNoOtherContextAnswersForATopic(t *testing.T) {
	unknown := Written(1, "a")
	for name, c := range map[string]struct {
		isAssociated bool
		failure      error
		lasts        time.Duration
		want         string
	}{
		"an association":                  {true, nil, 0, "Order(a)"},
		"its context lacks the id":        {true, port.ErrUnknownID, time.Hour, unknown},
		"one refusal":                     {false, port.ErrRegistryRefuses, time.Millisecond, "Order(a)"},
		"a lasting refusal":               {false, port.ErrRegistryRefuses, time.Hour, unknown},
		"a schema that cannot be used":    {false, port.ErrNoSchema, time.Hour, unknown},
		"an instance lacks it at first":   {false, port.ErrUnknownID, 200 * time.Millisecond, "Order(a)"},
		"producers name subjects by type": {false, port.ErrUnknownID, time.Hour, "Invoice(a)"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				k, f := NewKafka(), newSubjectRegistry(c.failure)
				f.isAssociated = c.isAssociated
				n := NewRaft().AddNode(t, k, "n1", f.option)
				n.TopicsChanged(TopicMap("orders", 1, 1))
				n.TakeLead()
				n.WantNext(Orders0, 0)
				defer time.AfterFunc(c.lasts, func() { f.failure.Store(new(error)) }).Stop()
				k.Write(Orders0, "", Written(1, "a"))
				n.WantShown(Orders0, c.want+"@1,1")
			})
		})
	}
}

// A login may lack the permission for one subject. Other topics must still wait for their new schemas.
func TestRefusedSubjectLeavesOtherTopicsAlone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		k, topics := NewKafka(), TopicMap("orders", 1, 1)
		maps.Copy(topics, TopicMap("invoices", 1, 2))
		n := NewRaft().AddNode(t, k, "n1", newSubjectRegistry(port.ErrRegistryRefuses).option)
		n.TopicsChanged(topics)
		n.TakeLead()
		k.Write(Orders0, "", Written(1, "a"))
		n.WantNext(Orders0, 1)
		time.Sleep(5 * time.Second)
		invoices := bridge.TopicPartition{Topic: "invoices"}
		k.Write(invoices, "", Written(1, "b"))
		n.WantShown(invoices, "Invoice(b)@1,1")
	})
}

func TestSchemaThatRelease0120HasStored(t *testing.T) {
	for name, c := range map[string]struct {
		stored   string
		failure  error
		want     string
		revision port.Revision
	}{
		"it is right":           {"Order", nil, "Order(a)", 0},
		"it is another's":       {"Invoice", nil, "Order(a)", port.Revision3},
		"the registry is down":  {"Order", ErrAway, "Order(a)", 0},
		"the registry refuses":  {"Invoice", port.ErrRegistryRefuses, Written(1, "a"), 0},
		"the registry lacks it": {"Order", port.ErrNoSchema, "Order(a)", 0},
	} {
		for _, mark := range []string{"\xffyes", "\xffsub"} {
			synctest.Test(t, func(t *testing.T) {
				t.Logf("%s, %q", name, mark)
				k, r, f := NewKafka(), NewRaft(), newSubjectRegistry(c.failure)
				n, follower := r.AddNode(t, k, "n1", f.option), r.AddNode(t, k, "n2", WithSchemas(goneRegistry()))
				for _, n := range []*Node{n, follower} {
					n.TopicsChanged(TopicMap("orders", 1, 1))
					op := &ledger.SchemaOp{ID: idIn0120(mark)}
					if mark == "\xffsub" {
						op.Text = c.stored
						logSchema(n, 0, 1, "Sensor")
					} else {
						logSchema(n, 0, 1, c.stored)
					}
					n.Replica.Schemas().Apply(0, op)
				}
				n.TakeLead()
				k.Write(Orders0, "", Written(1, "a"))
				for _, n := range []*Node{n, follower} {
					n.WantShown(Orders0, c.want+"@1,1")
					if got := n.Replica.Decoder("orders").Revision(); got != c.revision {
						t.Errorf("the revision is %d", got)
					}
				}
				got := n.StartReplay(0, 1)
				if err := <-got.Ended; err != nil || !got.Is([]string{c.want + "@1,1"}) {
					t.Errorf("a replay gives %q, %v", got.Shown, err)
				}

				f.failure.Store(new(error))
				time.Sleep(replica.SchemaRest + replica.SchemaFailureTTL)
				k.Write(Orders0, "", Written(1, "b"))
				follower.WantShownLast(Orders0, "Order(b)@1,2")
			})
		}
	}
}

// Nodes of release 0.12.0 follow a new coordinator in a rolling upgrade, and read its log after a rollback.
func TestLogHasWhatRelease0120LooksFor(t *testing.T) {
	for first, mark := range map[string]string{"Order": "\xffyes", "Sensor": "\xffsub"} {
		synctest.Test(t, func(t *testing.T) {
			k := NewKafka()
			n := NewRaft().AddNode(t, k, "n1", newSubjectRegistry(nil).option)
			n.TopicsChanged(TopicMap("orders", 1, 1))
			logSchema(n, 0, 1, first)
			n.TakeLead()
			k.Write(Orders0, "", Written(1, "a"))
			n.WantShown(Orders0, "Order(a)@1,1")
			for _, op := range n.Replica.Schemas().List(0) {
				if op.ID == idIn0120(mark) {
					return
				}
			}
			t.Errorf("after the schema %s, the log lacks %q", first, mark)
		})
	}
}
