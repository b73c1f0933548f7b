package bridge_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tidewire/tidewire/bridge"
	. "github.com/tidewire/tidewire/bridge/internal/bridgetest"
)

func TestResolve(t *testing.T) {
	k, r := NewKafka(), NewRaft()
	n := ReadNode(t, k, r, []string{"a", "b", "c", "d"}, []string{"e", "f"}) // (1,1)…(1,4) (2,1) (2,2)
	for _, p := range []bridge.Position{{}, At(1, 0), At(1, 3), At(1, 4), At(2, 0), At(2, 2)} {
		n.WantResolve(p, bridge.Resolution{Verdict: bridge.FromCache, At: p}) // nothing has left the cache
	}
	unknown := func(o bridge.Offset, from bridge.Position) bridge.Resolution {
		return bridge.Resolution{Verdict: bridge.Lost, Reason: bridge.ReasonUnknownEpoch, Offset: o, At: from}
	}
	never := map[bridge.Position]bridge.Resolution{ // unknown positions: the earliest ones that the reader can have
		At(0, 1): unknown(0, bridge.Position{}), At(1, 5): unknown(4, At(1, 4)), At(1, 1<<63): unknown(4, At(1, 4)),
		At(2, 3): unknown(6, At(2, 2)), At(3, 0): unknown(4, At(2, 0)), At(1<<63+1, 0): unknown(4, At(2, 0)),
	}
	for p, want := range never {
		n.WantResolve(p, want)
	}
	n.EmptyCache()
	n.WantResolve(At(1, 5), unknown(4, At(2, 0)))
	n.WantResolve(At(3, 0), unknown(4, At(2, 0)))
	n.WantResolve(At(2, 2), bridge.Resolution{Verdict: bridge.FromCache, At: At(2, 2)})
	n.WantResolve(At(2, 1), bridge.Resolution{Verdict: bridge.FromKafka, Offset: 5, At: At(2, 1)})
	n.WantResolve(At(1, 4), bridge.Resolution{Verdict: bridge.FromKafka, Offset: 4, At: At(2, 0)})
	n.WantResolve(At(1, 1), bridge.Resolution{Verdict: bridge.FromKafka, Offset: 1, At: At(1, 1)})
	n.WantResolve(bridge.Position{}, bridge.Resolution{Verdict: bridge.FromKafka, Offset: 0, At: At(1, 0)})
	if got := Replay(t, n.Bridge, Orders0, 1, 5); fmt.Sprint(got) != "[b@1,2 c@1,3 d@1,4 e@2,1 f@2,2]" {
		t.Errorf("replayed %v", got)
	}

	k.Evict(Orders0, 2) // a and b are deleted
	n.WantResolve(At(1, 1), bridge.Resolution{Verdict: bridge.Lost, Offset: 2, At: At(1, 2), Reason: bridge.ReasonEvicted, LostFrom: At(1, 2), LostTo: At(1, 2)})
	n.WantResolve(At(1, 2), bridge.Resolution{Verdict: bridge.FromKafka, Offset: 2, At: At(1, 2)})
	k.Evict(Orders0, 5)
	n.WantResolve(At(1, 1), bridge.Resolution{Verdict: bridge.Lost, Offset: 5, At: At(2, 1), Reason: bridge.ReasonEvicted, LostFrom: At(1, 2), LostTo: At(2, 1)})
	n.WantResolve(At(2, 1), bridge.Resolution{Verdict: bridge.FromKafka, Offset: 5, At: At(2, 1)})

	k.Evict(Orders0, 9) // beyond the ledger's end: a new epoch at 9
	n.WantNext(Orders0, 9)
	n.EmptyCache()
	n.WantResolve(At(2, 1), bridge.Resolution{Verdict: bridge.Lost, Offset: 9, At: At(3, 0), Reason: bridge.ReasonEvicted, LostFrom: At(2, 2), LostTo: At(2, 2)})
	n.WantResolve(At(2, 2), bridge.Resolution{Verdict: bridge.Lost, Offset: 9, At: At(3, 0), Reason: bridge.ReasonEvicted}) // it is unknown which records

	k.Do(func() { k.Away = true })
	var ue *bridge.UnavailableError
	if _, err := n.Resolve(Context(t), Orders0, At(1, 1)); !errors.As(err, &ue) {
		t.Errorf("Kafka is unreachable: %v", err)
	}
	n.WantResolve(At(3, 0), bridge.Resolution{Verdict: bridge.FromCache, At: At(3, 0)})
}

// After a truncation, readers that had the lost records lose nothing, and the others learn which
// are lost.
func TestResolveTruncated(t *testing.T) {
	k, r := NewKafka(), NewRaft()
	n := ReadNode(t, k, r, []string{"a", "b", "c", "d", "e"})
	k.Truncate(Orders0, 2)
	n.WantNext(Orders0, 2)
	k.Write(Orders0, "", "C")
	n.WantShown(Orders0, "a@1,1", "b@1,2", "c@1,3", "d@1,4", "e@1,5", "GAP:truncated@2,0", "C@2,1")
	n.WantResolve(At(1, 3), bridge.Resolution{Verdict: bridge.FromCache, At: At(1, 3)}) // the cache has all records, and the gap
	n.EmptyCache()
	n.WantResolve(At(1, 1), bridge.Resolution{Verdict: bridge.Lost, Offset: 1, At: At(1, 1), Reason: bridge.ReasonTruncated, LostFrom: At(1, 3), LostTo: At(1, 5)})
	n.WantResolve(At(1, 4), bridge.Resolution{Verdict: bridge.Lost, Offset: 2, At: At(2, 0), Reason: bridge.ReasonTruncated, LostFrom: At(1, 5), LostTo: At(1, 5)})
	n.WantResolve(At(1, 5), bridge.Resolution{Verdict: bridge.FromKafka, Offset: 2, At: At(2, 0)})
	if got := Replay(t, n.Bridge, Orders0, 1, 2); fmt.Sprint(got) != "[b@1,2 C@2,1]" {
		t.Errorf("replayed %v", got)
	}
	// Then Kafka deletes old records too. Only the truncated part used to be reported as lost.
	k.Write(Orders0, "", "D", "E")
	n.WantNext(Orders0, 5)
	k.Evict(Orders0, 4)
	n.WantResolve(At(1, 4), bridge.Resolution{Verdict: bridge.Lost, Offset: 4, At: At(2, 2), Reason: bridge.ReasonTruncated, LostFrom: At(1, 5), LostTo: At(2, 2)})
	n.WantResolve(At(1, 1), bridge.Resolution{Verdict: bridge.Lost, Offset: 4, At: At(2, 2), Reason: bridge.ReasonTruncated, LostFrom: At(1, 2), LostTo: At(2, 2)})
}

// twoNodes returns two nodes that have read a record of Orders0. The first is the coordinator.
func twoNodes(t *testing.T) (k *Kafka, r *Raft, n1, n2 *Node) {
	t.Helper()
	k, r = NewKafka(), NewRaft()
	n1, n2 = r.AddNode(t, k, "n1"), r.AddNode(t, k, "n2")
	for _, n := range []*Node{n1, n2} {
		n.TopicsChanged(TopicMap("orders", 1, 1))
	}
	n1.TakeLead()
	k.Write(Orders0, "", "a")
	n2.WantNext(Orders0, 1)
	return k, r, n1, n2
}

// A client comes from a node that is ahead: this one waits until it has caught up.
func TestResolveAheadOfThisNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		k, r, n1, n2 := twoNodes(t)
		r.Hold(0, "n2", true)
		k.Write(Orders0, "", "b", "c")
		n1.WantNext(Orders0, 3)
		resolved := make(chan bridge.Resolution)
		var wg sync.WaitGroup
		wg.Go(func() {
			got, err := n2.Resolve(Context(t), Orders0, At(1, 3))
			if err != nil {
				t.Error(err)
			}
			resolved <- got
		})
		select {
		case got := <-resolved:
			t.Fatalf("resolved before this node has caught up: %+v", got)
		case <-time.After(30 * time.Millisecond):
		}
		r.Hold(0, "n2", false)
		if got := <-resolved; got != (bridge.Resolution{Verdict: bridge.FromCache, At: At(1, 3)}) {
			t.Errorf("%+v", got)
		}
		wg.Wait()
		n2.WantResolve(At(1, 4), bridge.Resolution{Verdict: bridge.Lost, Reason: bridge.ReasonUnknownEpoch, Offset: 3, At: At(1, 3)}) // no node knows it
		// No node has read the partition: only its start is known.
		ctx := Context(t)
		unread := bridge.TopicPartition{Topic: "orders", Partition: 5}
		if got, err := n2.Resolve(ctx, unread, bridge.Position{}); err != nil || got.Verdict != bridge.FromCache {
			t.Errorf("%+v %v", got, err)
		}
		if got, err := n2.Resolve(ctx, unread, At(1, 1)); err != nil || got != (bridge.Resolution{Verdict: bridge.Lost, Reason: bridge.ReasonUnknownEpoch}) {
			t.Errorf("%+v %v", got, err)
		}
		// Without a coordinator nothing is certain.
		n1.Depose()
		short, cancel := context.WithTimeout(ctx, 50*time.Millisecond)
		defer cancel()
		var ue *bridge.UnavailableError
		if _, err := n2.Resolve(short, Orders0, At(1, 9)); !errors.As(err, &ue) {
			t.Errorf("error %v", err)
		}
		if _, err := n1.LocalHead(ctx, Orders0); !errors.Is(err, bridge.ErrNotCoordinator) {
			t.Errorf("error %v", err)
		}
	})
}

// A coordinator does not answer with the head of a partition if it was replaced without noticing,
// or is behind its followers. Its head would be too low: positions that clients have from other
// nodes would seem unknown, and the clients would get a gap.
func TestHeadIsWhatTheClusterKnows(t *testing.T) {
	k, r, n1, n2 := twoNodes(t)
	r.Hold(0, "n1", true)
	r.Usurped(0, "n2")
	ctx := Context(t)
	if head, err := n1.LocalHead(ctx, Orders0); !errors.Is(err, bridge.ErrNotCoordinator) {
		t.Errorf("deposed: head %v, error %v", head, err)
	}
	n2.TakeLead() // n1 continues as before
	k.Write(Orders0, "", "b", "c")
	n2.WantNext(Orders0, 3)
	known, err := n2.LocalHead(ctx, Orders0)
	if err != nil {
		t.Fatal(err)
	}
	r.Usurped(0, "n1") // it has all entries, but has not applied them
	short, cancel := context.WithTimeout(ctx, 30*time.Millisecond)
	defer cancel()
	if head, err := n1.LocalHead(short, Orders0); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("behind: head %v, error %v", head, err)
	}
	r.Hold(0, "n1", false)
	if head, err := n1.LocalHead(ctx, Orders0); err != nil || head != known {
		t.Errorf("head %v, error %v, want %v", head, err, known)
	}
}

// A replay emits no record that the cluster has not committed. It continues as soon as the record
// is committed.
func TestReplayNeverAheadOfTheLedger(t *testing.T) {
	k, r := NewKafka(), NewRaft()
	n := ReadNode(t, k, r, []string{"a", "b"})
	n.Depose() // Kafka gets records while the cluster reads none
	k.Write(Orders0, "", "c", "d", "e", "f", "g")
	var mu sync.Mutex
	var got []string
	var reached bridge.Position
	ctx, cancel := context.WithCancel(Context(t))
	var wg sync.WaitGroup
	wg.Go(func() {
		err := n.Replay(ctx, Orders0, 0, bridge.FetchOptions{}, func(run bridge.Replayed) error {
			ledger := n.Next(Orders0)
			mu.Lock()
			defer mu.Unlock()
			for _, rec := range run.Records {
				if rec.Offset >= ledger {
					t.Errorf("record %d shown, the ledger is at %d", rec.Offset, ledger)
				}
				if !rec.Pos.After(reached) {
					t.Errorf("%v after %v", rec.Pos, reached)
				}
				reached = rec.Pos
				got = append(got, string(rec.Value))
			}
			if reached.After(run.At) {
				t.Errorf("at %v after a record at %v", run.At, reached)
			}
			reached = run.At
			return nil
		})
		if !errors.Is(err, context.Canceled) {
			t.Errorf("replay ended with %v", err)
		}
	})
	shown := func(want string) func() bool {
		return func() bool { mu.Lock(); defer mu.Unlock(); return fmt.Sprint(got) == want }
	}
	what := func() string { mu.Lock(); defer mu.Unlock(); return fmt.Sprint(got) }
	Eventually(t, shown("[a b]"), what)
	n.TakeLead()
	Eventually(t, shown("[a b c d e f g]"), what)
	k.Write(Orders0, "", "h")
	Eventually(t, shown("[a b c d e f g h]"), what)
	Eventually(t, func() bool { mu.Lock(); defer mu.Unlock(); return reached == At(2, 6) }, what)
	cancel()
	wg.Wait()
}

// The bytes of a fetch count in the first run that it gives, and in no other.
func TestReplayCountsEachFetchOnce(t *testing.T) {
	k, r := NewKafka(), NewRaft()
	n := ReadNode(t, k, r, []string{"a", "b"})
	n.Depose()
	k.Write(Orders0, "", "c") // in the same fetch as the others, but committed later
	var got []int
	err := n.Replay(Context(t), Orders0, 0, bridge.FetchOptions{}, func(run bridge.Replayed) error {
		if got = append(got, run.Fetched); len(got) == 1 {
			n.TakeLead()
		}
		if last := len(run.Records) - 1; last >= 0 && string(run.Records[last].Value) == "c" {
			return bridge.ErrStop
		}
		return nil
	})
	if err != nil || len(got) < 2 || got[0] != FetchBytes || slices.Max(got[1:]) != 0 {
		t.Errorf("counted %v, error %v", got, err)
	}
}

// Kafka truncates its log while a reader is served from it.
//
// The reader used to continue at its offset: it never got the records that were written below it,
// and no gap.
func TestReplayEndsWhenKafkaTruncates(t *testing.T) {
	k, r := NewKafka(), NewRaft()
	n := ReadNode(t, k, r, []string{"a", "b", "c", "d"})
	emitted := make(chan string, 20)
	ended := make(chan error)
	go func() {
		ended <- n.Replay(Context(t), Orders0, 0, bridge.FetchOptions{}, func(run bridge.Replayed) error {
			for _, rec := range run.Records {
				emitted <- string(rec.Value)
			}
			return nil
		})
	}()
	for range 4 {
		<-emitted
	}
	// Between two fetches of the reader the log is truncated to 1, and grows beyond the reader's
	// offset.
	k.Do(func() {
		p := k.Part(Orders0)
		p.Records, p.End = slices.Clone(p.Records[:1]), 1
	})
	n.WantNext(Orders0, 1)
	k.Write(Orders0, "", "B", "C", "D", "E")
	var ue *bridge.UnavailableError
	var out *bridge.OffsetOutOfRangeError
	if err := <-ended; !errors.As(err, &ue) && !errors.As(err, &out) {
		t.Errorf("ended with %v", err)
	}
	if len(emitted) > 0 {
		t.Errorf("%q shown after the truncation", <-emitted)
	}
	if err := n.Replay(Context(t), bridge.TopicPartition{Topic: "orders", Partition: 9}, 0, bridge.FetchOptions{}, nil); !errors.As(err, &ue) {
		t.Errorf("partition not read: %v", err)
	}
}

// The ledger is reset while a replay waits at its end and holds fetched records that Kafka has lost
// since. The replay must not emit them.
func TestReplayEndsWhenTheLedgerIsReset(t *testing.T) {
	k, r := NewKafka(), NewRaft()
	n := ReadNode(t, k, r, []string{"a", "b"})
	n.Depose()
	k.Write(Orders0, "", "c", "d")
	waiting := make(chan struct{}, 20)
	ended := make(chan error)
	go func() {
		ended <- n.Replay(Context(t), Orders0, 0, bridge.FetchOptions{}, func(run bridge.Replayed) error {
			if run.At == At(1, 2) {
				waiting <- struct{}{}
			}
			for _, rec := range run.Records {
				if rec.Offset > 1 {
					t.Errorf("%q shown", rec.Value)
				}
			}
			return nil
		})
	}()
	<-waiting
	k.Truncate(Orders0, 1)
	n.TakeLead()
	var ue *bridge.UnavailableError
	if err := <-ended; !errors.As(err, &ue) || !strings.Contains(err.Error(), "the log in Kafka has changed") {
		t.Errorf("ended with %v", err)
	}
}
