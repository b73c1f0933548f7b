package limiter

import "sync"

// A Quota is a node-wide limit that no single user can exhaust. Up to half of the limit, requests are accepted
// from anyone. Above half, a request is accepted only if its user holds nothing yet, or stays within 1/64 of
// the limit. So one user can make good use of an idle node, but cannot keep others out. The zero User stands
// for unidentified callers, who may use the whole limit.
//
// The zero value is ready to use, and it is safe for concurrent use.
type Quota[User comparable] struct {
	mu   sync.Mutex
	used int64
	held map[User]int64 // has no entry for users who hold nothing
}

// userDivisor sets a user's quota once half of the limit is in use: the limit divided by userDivisor.
const userDivisor = 64

// Take counts n more for a user if the limit most allows that. If it returns true, the caller must call Release
// later. A limit below 1 means no limit.
func (q *Quota[User]) Take(who User, n, most int64) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	ok := q.allows(who, n, most)
	if ok {
		q.add(who, n)
	}
	return ok
}

// Allows reports whether Take would return true.
func (q *Quota[User]) Allows(who User, n, most int64) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.allows(who, n, most)
}

// Add counts n more for a user without checking the limit. The caller must call Release later.
func (q *Quota[User]) Add(who User, n int64) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.add(who, n)
}

// Release gives back what Take or Add has counted for this user.
func (q *Quota[User]) Release(who User, n int64) { q.Add(who, -n) }

// InUse returns how much all users hold together.
func (q *Quota[User]) InUse() int64 {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.used
}

func (q *Quota[User]) allows(who User, n, most int64) bool {
	if n == 0 || most < 1 || q.used+n <= most/2 {
		return true
	}
	held := q.held[who]
	return q.used+n <= most && (held == 0 || held+n <= most/userDivisor)
}

func (q *Quota[User]) add(who User, n int64) {
	q.used += n
	if who == *new(User) {
		return
	}
	if q.held == nil {
		q.held = make(map[User]int64)
	}
	if q.held[who] += n; q.held[who] == 0 {
		delete(q.held, who)
	}
}
