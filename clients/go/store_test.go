package tidewire_test

import (
	"context"
	"errors"
	"slices"
	"sync"
	"testing"
	"time"

	tidewire "github.com/tidewire/tidewire/clients/go"
	"github.com/tidewire/tidewire/clients/go/tidewiretest"
)

// flakyStore is a VectorStore that fails if err is set.
type flakyStore struct {
	mu   sync.Mutex
	kept map[string]tidewire.Vector
	err  error
}

func (f *flakyStore) Load(_ context.Context, key string) (tidewire.Vector, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.kept[key], f.err
}

func (f *flakyStore) Save(_ context.Context, key string, v tidewire.Vector) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.err == nil {
		f.kept[key] = v
	}
	return f.err
}

func (f *flakyStore) fail(err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.err = err
}

func (f *flakyStore) seqno(key string) uint64 {
	f.mu.Lock()
	defer f.mu.Unlock()
	p, _ := f.kept[key].At(0)
	return p.Seqno
}

// The vector is stored with the records that the application has processed: when it asks for the
// next item, and when the client closes. An error of the store is reported once, the client waits a
// while before it tries again, and records continue to come.
func TestVectorIsStored(t *testing.T) {
	cl := &tidewiretest.Cluster{}
	c := start(t, cl, 1, nil)
	store := &flakyStore{kept: map[string]tidewire.Vector{}}
	opts := tidewire.SubOptions{Store: store, StoreKey: "mine"}
	sub := subscribe(t, c, "/t/k", opts)
	next[*tidewire.Live](t, sub)
	cl.Append("/t/k", 0, 1)
	next[*tidewire.Record](t, sub)
	if n := store.seqno("mine"); n != 0 {
		t.Fatalf("record %d is stored before the application has processed it", n)
	}
	nothing(t, sub)
	if n := store.seqno("mine"); n != 1 {
		t.Fatalf("%d is stored, not 1", n)
	}
	full := errors.New("disk full")
	store.fail(full)
	cl.Append("/t/k", 0, 2)
	next[*tidewire.Record](t, sub)
	failed := time.Now()
	if _, err := sub.Next(deadline(t)); !errors.Is(err, tidewire.ErrStore) || !errors.Is(err, full) {
		t.Fatalf("got %v", err)
	}
	cl.Append("/t/k", 0, 3)
	item, err := sub.Next(deadline(t))
	if errors.Is(err, tidewire.ErrStore) && time.Since(failed) >= time.Second { // the client may have tried the store again
		item, err = sub.Next(deadline(t))
	}
	if _, ok := item.(*tidewire.Record); !ok {
		t.Fatalf("got %T, %v", item, err)
	}
	if err := sub.Close(); !errors.Is(err, tidewire.ErrStore) {
		t.Fatalf("close: %v", err)
	}
	store.fail(nil)
	// The subscription continues after 1, because 2 and 3 were never stored.
	sub = subscribe(t, c, "/t/k", opts)
	next[*tidewire.Resumed](t, sub)
	for _, want := range []string{"2", "3"} {
		if r := next[*tidewire.Record](t, sub); string(r.Value()) != want {
			t.Fatalf("got %s, want %s", r.Value(), want)
		}
	}
	if err := c.Close(); err != nil {
		t.Fatal(err)
	}
	if n := store.seqno("mine"); n != 2 {
		t.Fatalf("%d is stored at the end, want 2: the application did not ask for another item after 3", n)
	}
	for err := error(nil); !errors.Is(err, tidewire.ErrClosed); {
		_, err = sub.Next(deadline(t)) // Live may come first
	}
	if n := store.seqno("mine"); n != 3 {
		t.Fatalf("%d is stored after the application has processed 3", n)
	}
	store.fail(full)
	if _, err := start(t, &tidewiretest.Cluster{}, 1, nil).Subscribe(deadline(t), "/t/k", opts); !errors.Is(err, tidewire.ErrStore) {
		t.Fatalf("subscribe: %v", err)
	}
}

// slowStore is a VectorStore that needs 50 ms for each Save.
type slowStore struct {
	flakyStore
	begun chan struct{} // one for each Save
}

func (f *slowStore) Save(ctx context.Context, key string, v tidewire.Vector) error {
	f.begun <- struct{}{}
	time.Sleep(50 * time.Millisecond)
	return f.flakyStore.Save(ctx, key, v)
}

// Close waits for a vector that Next is storing in another goroutine, because the process may end
// right after Close.
func TestCloseWaitsForTheStore(t *testing.T) {
	cl := &tidewiretest.Cluster{}
	store := &slowStore{flakyStore: flakyStore{kept: map[string]tidewire.Vector{}}, begun: make(chan struct{}, 10)}
	sub := subscribe(t, start(t, cl, 1, nil), "/t/k", tidewire.SubOptions{Store: store})
	next[*tidewire.Live](t, sub)
	cl.Append("/t/k", 0, 1)
	next[*tidewire.Record](t, sub)
	for len(store.begun) > 0 {
		<-store.begun
	}
	var loop sync.WaitGroup
	loop.Go(func() { sub.Next(deadline(t)) })
	<-store.begun
	closing := time.Now()
	if err := sub.Close(); time.Since(closing) >= 5*time.Second { // Close waits for at most five seconds
		loop.Wait()
	} else if err != nil {
		t.Fatal(err)
	}
	if n := store.seqno("/t/k"); n != 1 {
		t.Errorf("%d is stored after Close, not 1", n)
	}
	loop.Wait()
}

// loggingStore is a VectorStore that notes the key of each Save.
type loggingStore struct {
	memoryStore
	keys []string
}

func (l *loggingStore) Save(ctx context.Context, key string, v tidewire.Vector) error {
	l.keys = append(l.keys, key)
	return l.memoryStore.Save(ctx, key, v)
}

// The cursor of Earlier is saved before the vector, and only when it has changed.
func TestCursorIsStored(t *testing.T) {
	for _, test := range []struct {
		name, subject string
		hasVector     bool
		cursor        tidewire.Vector
		isReplaced    bool
	}{
		{name: "0.11.0 has stored none", subject: "/t/k", hasVector: true, isReplaced: true},
		{name: "its vector is gone", subject: "/t/k", cursor: tidewire.Vector{{}}, isReplaced: true},
		{name: "it is after its vector", subject: "/t/k", hasVector: true, cursor: tidewire.Vector{{Epoch: 999}}, isReplaced: true},
		{name: "it is before its vector", subject: "/t/k", hasVector: true, cursor: tidewire.Vector{{}}},
		{name: "a pattern has none", subject: "/t/*"},
	} {
		t.Run(test.name, func(t *testing.T) {
			cl := &tidewiretest.Cluster{}
			c := start(t, cl, 1, nil)
			cl.Append("/t/k", 0, 1)
			at := subscribe(t, c, test.subject, tidewire.SubOptions{}).Vector()
			store := &loggingStore{memoryStore: memoryStore{"mine%cursor": test.cursor}}
			if test.hasVector {
				store.memoryStore["mine"] = at
			}
			sub := subscribe(t, c, test.subject, tidewire.SubOptions{Store: store, StoreKey: "mine"})
			if test.hasVector {
				next[*tidewire.Resumed](t, sub)
			}
			next[*tidewire.Live](t, sub)
			if err := sub.Close(); err != nil {
				t.Fatal(err)
			}
			wantKeys, wantCursor := []string{"mine"}, test.cursor
			if test.isReplaced {
				wantKeys, wantCursor = []string{"mine%cursor", "mine"}, at
			}
			if got := slices.Compact(store.keys); !slices.Equal(got, wantKeys) {
				t.Errorf("%q are saved, want %q", got, wantKeys)
			}
			if got := store.memoryStore["mine%cursor"]; !slices.Equal(got, wantCursor) {
				t.Errorf("the cursor is %v, want %v", got, wantCursor)
			}
		})
	}
}
