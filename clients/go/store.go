package tidewire

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"
)

// VectorStore stores vectors for later processes. Subscribe, Next and Close call its methods, for
// each key from one goroutine at a time.
type VectorStore interface {
	// Load returns the last saved vector; nil if there is none.
	Load(ctx context.Context, key string) (Vector, error)
	// Save replaces the stored vector. It may store it as JSON.
	Save(ctx context.Context, key string, v Vector) error
}

// saveEvery is how often Next stores a vector while there are records in the queue. If the queue is
// empty, Next stores the vector at once.
const saveEvery = time.Second

// keeping is the state of a subscription's vector in its store. Client.mu guards it.
type keeping struct {
	due    bool // the vector or the cursor has changed since it was stored
	failed bool // the last attempt has failed, so the next one is not made at once
	last   time.Time
}

// key returns the name of the vector in the store. A vector says nothing about records that another
// filter has left out, so the filter is part of the name. It cannot be mistaken for a part of the
// subject, where two hexadecimal digits follow each %.
func (s *Subscription) key() string {
	key := cmp.Or(s.opts.StoreKey, s.subject)
	if s.want.left {
		key += "%left"
	}
	if s.want.filter != "" {
		key += "%filter=" + s.want.filter
	}
	return key
}

// cursorKey returns the name of the cursor of Earlier in the store.
func (s *Subscription) cursorKey() string { return s.key() + "%cursor" }

// load returns the stored vector, and notes the cursor that belongs to it.
func (s *Subscription) load(ctx context.Context) (Vector, error) {
	v, err := s.loadKey(ctx, s.key())
	if v == nil || !s.isPlainKey() {
		return v, err
	}
	cursor, err := s.loadKey(ctx, s.cursorKey())
	// A cursor after the vector belongs to another one, and would repeat what the subscription delivers.
	isAhead := slices.ContainsFunc(cursor, func(p Position) bool {
		at, _ := v.At(p.Partition)
		return p.After(at)
	})
	if len(cursor) > 0 && !isAhead {
		s.back.stored = cursor
	}
	return v, err
}

func (s *Subscription) loadKey(ctx context.Context, key string) (Vector, error) {
	v, err := s.opts.Store.Load(ctx, key)
	if err == nil && v != nil {
		v, err = checkVector(v)
	}
	if err != nil {
		return nil, fmt.Errorf("%w: load %q: %w", ErrStore, key, err)
	}
	return v, nil
}

// storeNow is called while the application waits for the next item, so it has finished with the
// last one. It stores the vector if that is due.
func (s *Subscription) storeNow(ctx context.Context) error {
	s.c.mu.Lock()
	if s.held != nil {
		s.given, s.held, s.keep.due = after(s.given, s.held), nil, true
	}
	s.advanceGiven()
	due := s.opts.Store != nil && s.keep.due && (s.waiting() == 0 && !s.keep.failed || time.Since(s.keep.last) >= saveEvery)
	s.c.mu.Unlock()
	if !due {
		return nil
	}
	s.saving <- struct{}{} // Close may hold it for a few seconds at most
	return s.save(ctx)
}

// storeAtEnd stores the vector if that is due, for at most a few seconds. It waits for a Next that
// is storing it.
func (s *Subscription) storeAtEnd() error {
	if s.opts.Store == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	select {
	case s.saving <- struct{}{}:
		return s.save(ctx)
	case <-ctx.Done():
		return fmt.Errorf("%w: save %q: %w", ErrStore, s.key(), ctx.Err())
	}
}

// save stores the vector if that is due, and releases the slot in saving.
func (s *Subscription) save(ctx context.Context) error {
	defer func() { <-s.saving }()
	s.c.mu.Lock()
	v, due := slices.Clone(s.given), s.keep.due
	cursor := s.back.cursor()
	hasMoved := s.isPlainKey() && !slices.Equal(cursor, s.back.stored)
	s.keep = keeping{last: time.Now()}
	s.c.mu.Unlock()
	if !due || v == nil {
		return nil
	}
	// The cursor comes first, so that a crash cannot leave a new vector beside the cursor of an older start.
	if hasMoved {
		if err := s.saveKey(ctx, s.cursorKey(), slices.Clone(cursor)); err != nil {
			return err
		}
		s.c.mu.Lock()
		s.back.stored = cursor
		s.c.mu.Unlock()
	}
	return s.saveKey(ctx, s.key(), v)
}

func (s *Subscription) saveKey(ctx context.Context, key string, v Vector) error {
	if err := s.opts.Store.Save(ctx, key, v); err != nil {
		s.c.mu.Lock()
		s.keep.due, s.keep.failed = true, true
		s.c.mu.Unlock()
		return fmt.Errorf("%w: save %q: %w", ErrStore, key, err)
	}
	return nil
}
