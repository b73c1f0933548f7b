package bridge_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/tidewire/tidewire/bridge"
	. "github.com/tidewire/tidewire/bridge/internal/bridgetest"
	"github.com/tidewire/tidewire/bridge/internal/ledger"
	"github.com/tidewire/tidewire/cache"
)

// A revocation reaches all nodes, whichever node is asked and whichever leads, and also nodes that
// join later.
func TestRevokeOnEveryNode(t *testing.T) {
	r, k := NewRaft(), NewKafka()
	var clock atomic.Int64
	clock.Store(100)
	now := func(c *bridge.Config) { c.Now = func() time.Time { return time.UnixMilli(clock.Load()) } }
	a, b, c := r.AddNode(t, k, "a", now), r.AddNode(t, k, "b", now), r.AddNode(t, k, "c", now)
	ctx := Context(t)
	alice, t1 := Subject("alice", 100, 200), TokenID("t1", 100, 300)
	want := func(n *Node, list ...bridge.Revocation) {
		t.Helper()
		Eventually(t, func() bool { return slices.Equal(n.Revocations(), list) && n.RevocationCount() == len(list) },
			func() string { return fmt.Sprintf("node %s has %v, want %v", n.ID, n.Revocations(), list) })
	}
	a.TakeLead()
	r.Hold(0, "c", true)
	Eventually(t, func() bool { return a.Coordinates(0) }, func() string { return "no leader" })
	if err := a.Revoke(ctx, alice); err != nil {
		t.Fatal(err)
	}
	if err := b.Revoke(ctx, t1); err != nil { // not the leader
		t.Fatal(err)
	}
	want(a, alice, t1)
	want(b, alice, t1)
	if c.Revoked(bridge.Token{Subject: "alice"}) || !b.Revoked(bridge.Token{Subject: "alice"}) {
		t.Error("a node knows a revocation before it has applied it, or not afterwards")
	}
	r.Hold(0, "c", false)
	want(c, alice, t1)

	// A node that does not lead does nothing, and neither does a cluster without a leader.
	if err := b.LocalRevoke(ctx, t1); !errors.Is(err, bridge.ErrNotCoordinator) {
		t.Errorf("on a follower: %v", err)
	}
	if err := a.Revoke(ctx, Subject("", 1, 2)); err == nil {
		t.Error("the subject is not revoked")
	}
	a.Depose()
	short, cancel := context.WithTimeout(ctx, 50*time.Millisecond)
	defer cancel()
	var away *bridge.UnavailableError
	if err := b.Revoke(short, TokenID("t2", 1, 300)); !errors.As(err, &away) {
		t.Errorf("without a leader: %v", err)
	}
	want(b, alice, t1)

	// The leader removes revocations that have expired by its clock, on all nodes.
	clock.Store(201)
	b.TakeLead()
	for _, n := range []*Node{a, b, c} {
		want(n, t1)
	}

	// A node that restores a snapshot has the revocations in it, and no others.
	snap, err := b.Snapshot(0)
	if err != nil {
		t.Fatal(err)
	}
	d := r.AddNode(t, k, "d")
	d.Apply(0, 1, 1, EncodeOps([]ledger.Op{&ledger.RevokeOp{Revocations: []bridge.Revocation{Subject("bob", 1, 200)}}}), time.Now())
	if err := d.Restore(0, snap, nil); err != nil {
		t.Fatal(err)
	}
	want(d, t1)
	if err := d.Restore(1, snap, nil); err == nil {
		t.Error("the snapshot of another group has changed the revocations")
	}
}

func in1970(c *bridge.Config) { c.Now = func() time.Time { return time.Unix(0, 0) } }

// A proposal with an unknown outcome is repeated: the revocation is in force when the caller gets
// its result.
func TestRevokeWhoseOutcomeIsUnknown(t *testing.T) {
	r, k := NewRaft(), NewKafka()
	a := r.AddNode(t, k, "a", in1970)
	a.TakeLead()
	Eventually(t, func() bool { return a.Coordinates(0) }, func() string { return "no leader" })
	for _, commit := range []bool{true, false} {
		tries := 0
		r.Locked(func() {
			r.Refuse = func(_ bridge.GroupID, ops []ledger.Op) (bool, bool) {
				if _, ok := ops[0].(*ledger.RevokeOp); !ok {
					return false, true
				}
				tries++
				return tries == 1, commit
			}
		})
		id := fmt.Sprint(commit)
		if err := a.Revoke(Context(t), TokenID(id, 0, 10)); err != nil || tries != 2 || !a.Revoked(bridge.Token{ID: id}) {
			t.Errorf("committed the first time is %v: %v after %d tries", commit, err, tries)
		}
	}
}

func TestRevokeWhenThereIsNoRoom(t *testing.T) {
	r, k := NewRaft(), NewKafka()
	a, b := r.AddNode(t, k, "a", in1970), r.AddNode(t, k, "b", in1970)
	a.TakeLead()
	Eventually(t, func() bool { return a.Coordinates(0) }, func() string { return "no leader" })
	full := &ledger.RevokeOp{}
	for i := range bridge.MaxRevocations {
		full.Revocations = append(full.Revocations, TokenID(fmt.Sprint(i), 0, 10))
	}
	if _, err := a.Config().Replicator.Propose(0, EncodeOps([]ledger.Op{full})).Wait(); err != nil {
		t.Fatal(err)
	}
	if err := b.Revoke(Context(t), TokenID("one more", 0, 10)); !errors.Is(err, bridge.ErrTooManyRevocations) || b.RevocationCount() != bridge.MaxRevocations {
		t.Errorf("%v; there are %d", err, b.RevocationCount())
	}
}

// The function from OnRevoked is called when a revocation is in force, after an entry or a
// snapshot, but not after expired ones are removed.
func TestOnRevoked(t *testing.T) {
	b := bridge.New(bridge.Config{Node: "n1", Groups: 2, Cache: cache.NewStore(cache.Config{}), Log: zerolog.Nop()})
	told := make(chan bool, 10)
	b.OnRevoked(func() { told <- b.Revoked(bridge.Token{Subject: "alice"}) })
	ctx, cancel := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	wg.Go(func() { b.Run(ctx) })
	defer wg.Wait()
	defer cancel()
	await := func() {
		t.Helper()
		select {
		case in := <-told:
			if !in {
				t.Error("the function was called before the revocation was in force")
			}
		case <-time.After(WaitTime):
			t.Fatal("the function was not called")
		}
	}
	b.Apply(1, 1, 1, EncodeOps([]ledger.Op{&ledger.RevokeOp{Revocations: []bridge.Revocation{Subject("alice", 1, 2)}}}), time.Now())
	if b.Revoked(bridge.Token{Subject: "alice"}) {
		t.Error("an entry of another group revoked the subject")
	}
	b.Apply(0, 1, 1, EncodeOps([]ledger.Op{&ledger.RevokeOp{Revocations: []bridge.Revocation{Subject("alice", 1, 2)}}}), time.Now())
	await()
	b.Apply(0, 1, 2, EncodeOps([]ledger.Op{&ledger.RevokeOp{Now: 1}}), time.Now())
	snap, err := b.Snapshot(0)
	if err != nil {
		t.Fatal(err)
	}
	if len(told) > 0 {
		t.Error("the function was called when an expired revocation was removed")
	}
	if err := b.Restore(0, snap, nil); err != nil {
		t.Fatal(err)
	}
	await()
}
