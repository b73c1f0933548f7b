package bridge_test

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tidewire/tidewire/bridge"
	. "github.com/tidewire/tidewire/bridge/internal/bridgetest"
	"github.com/tidewire/tidewire/bridge/internal/ledger"
	"github.com/tidewire/tidewire/bridge/port"
)

// The ledger remembers only its last duplicates, so a replay shows the first ones of a batch with more.
func TestKeyIndexHasForgottenDuplicates(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const each = 1100
		k, r := NewKafka(), NewRaft()
		n := r.AddNode(t, k, "n1", withKeyIndex(t))
		leadOrders(n)
		batch := &ledger.BatchOp{TP: Orders0, Leader: bridge.NoLeaderEpoch, Next: 2 * each}
		for o := range batch.Next {
			record := MidRecord(o, "user", "the same id")
			record.Key = fmt.Append(nil, o%each)
			batch.Records = append(batch.Records, record)
		}
		if _, err := (Replicator{Raft: r, Node: "n1"}).Propose(0, EncodeOps([]ledger.Op{batch})).Wait(); err != nil {
			t.Fatal(err)
		}
		n.EmptyCache()
		c := n.Candidates(Context(t), Orders0, []byte("0"), false, At(1, each), each)
		if ledgerOf(n, Orders0).IsDropped(each) || c.End != batch.Next || c.Coverage == port.Sparse && !lists(c, each) {
			t.Errorf("a scan finds the key at offset %d, but the index says %+v", each, c)
		}
	})
}

// One record with an unknown schema must not keep the backfill from the others.
func TestBackfillPassesAnUnknownSchema(t *testing.T) {
	for name, schemas := range map[string]func(*SchemaRegistry) Option{"values": WithSchemas, "keys": WithSchemaKeys} {
		synctest.Test(t, func(t *testing.T) {
			k := NewKafka()
			k.Write(Orders0, Written(9, ""), Written(9, ""))
			k.Write(Orders0, "other", "1", "2", "3", "4")
			k.Write(Orders0, "mine", "5")
			n := NewRaft().AddNode(t, k, "n1", schemas(NewSchemaRegistry()), withKeyIndex(t), startAtTheEnd)
			leadOrders(n)
			candidatesOf(t, n, "mine", 0)
			c := n.Candidates(Context(t), Orders0, []byte("mine"), false, ledgerOf(n, Orders0).BeforeAny(3), 3)
			if !lists(c, 5) {
				t.Errorf("%s: %+v", name, c)
			}
		})
	}
}

// A snapshot may undo a partition's start while the backfill has a job for it.
func TestBackfillOfAForgottenPartition(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		k, r := NewKafka(), NewRaft()
		k.Write(Orders0, "mine", "1", "2", "3", "4")
		leader, n := r.AddNode(t, k, "n1", startAtTheEnd), r.AddNode(t, k, "n2", withKeyIndex(t))
		empty := leader.TakeSnapshot()
		leadOrders(leader, n)
		k.Do(func() { k.Slow = time.Second })
		n.Candidates(Context(t), Orders0, []byte("mine"), false, ledgerOf(n, Orders0).BeforeAny(0), 0)
		synctest.Wait()
		if err := n.Replica.Restore(0, empty, nil); err != nil || n.KeyIndexStatus().Waiting != 1 {
			t.Fatal(err, n.KeyIndexStatus())
		}
		time.Sleep(time.Minute)
		if s := n.KeyIndexStatus(); s.Waiting != 0 {
			t.Errorf("%+v", s)
		}
	})
}

type silentPeers struct{ port.Peers }

func (silentPeers) KeyOffsets(ctx context.Context, _ port.OffsetQuery) (port.KeyOffsets, error) {
	<-ctx.Done()
	return port.KeyOffsets{}, ctx.Err()
}

// An edge needs no voter for a scan, so a reader waits only once for one that does not answer.
func TestAReaderWaitsOnceForASilentVoter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const end = 2_000_000
		k, r := NewKafka(), NewRaft()
		k.Do(func() { k.Part(Orders0).End = end })
		n := r.AddNode(t, k, "n1", startAtTheEnd, func(c *bridge.Config) { c.Peers = silentPeers{c.Peers} })
		leadOrders(n)
		began, l := time.Now(), ledgerOf(n, Orders0)
		for from := bridge.Offset(0); from < end; {
			from = n.Candidates(t.Context(), Orders0, []byte("mine"), false, l.BeforeAny(from), from).End
		}
		if took := time.Since(began); took != 3*time.Second {
			t.Errorf("the reader has waited for %v", took)
		}
	})
}
