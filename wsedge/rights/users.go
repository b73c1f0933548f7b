package rights

import (
	"net/http"
	"net/netip"
	"time"

	"github.com/tidewire/tidewire/internal/limiter"
	"github.com/tidewire/tidewire/internal/mono"
	"github.com/tidewire/tidewire/wsedge/auth"
	"github.com/tidewire/tidewire/wsedge/limits"
	"github.com/tidewire/tidewire/wsedge/protocol"
)

// Users counts what each user takes of this node, over all its connections and requests. The limits
// are those in the token (auth.Quota), or else those of limits.Limits. Users that take nothing at
// the moment are not stored. Any goroutine may call its methods.
type Users struct {
	Limits *limits.State
	users  limiter.PerKey[User, usage]
}

// A User is the unit for which connections, subscriptions and publishes are counted: the user named
// in the token, or else everybody at the client's address. The zero value is for clients that must
// still show a token.
type User struct {
	Name string
	Addr netip.Addr
}

// UserOf returns the user of a token, or of an address. id may be nil.
func UserOf(id *auth.Identity, addr netip.Addr) User {
	switch {
	case id != nil && id.Subject != "":
		return User{Name: id.Subject}
	case addr.IsValid():
		return User{Addr: limits.AddressKey(addr)}
	}
	return User{}
}

type usage struct {
	connections, subscriptions int
	publishes, bytes           limiter.Rate
}

// Quota returns the limits of a user. Below 1 there is no limit.
func (us *Users) Quota(id *auth.Identity) auth.Quota {
	l := us.Limits.Limits
	q := auth.Quota{Connections: l.UserConnections, Subscriptions: l.UserSubscriptions, Bytes: l.UserBytes, Publishes: l.UserPublishes}
	if id != nil {
		q = id.Quota.Or(q)
	}
	return q
}

func (u *usage) idle() bool {
	now := mono.Now()
	return u.connections == 0 && u.subscriptions == 0 && u.publishes.Idle(now) && u.bytes.Idle(now)
}

// use calls f with a user's usage, which f may change.
func (us *Users) use(who User, f func(*usage)) {
	if who != (User{}) {
		us.users.Use(who, (*usage).idle, f)
	}
}

// Move counts a connection and its subscriptions for another user than before. It refuses that if
// the new user has as many connections as quota allows. Addresses have their own limit on
// connections.
func (us *Users) Move(from, to User, quota auth.Quota, subscriptions int) (oe *protocol.Error) {
	us.use(to, func(u *usage) {
		if most := quota.Connections; to.Name != "" && most > 0 && u.connections >= most {
			oe = tooMany("connections to this node: close some")
			return
		}
		u.connections++
		u.subscriptions += subscriptions
	})
	if oe != nil {
		us.Limits.Reached(limits.UserConnections)
		return oe
	}
	us.use(from, func(u *usage) {
		u.connections--
		u.subscriptions -= subscriptions
	})
	return nil
}

// AllowSubscriptions counts n more subscriptions, or refuses them. With n = 0 it only checks
// whether one more is allowed.
func (us *Users) AllowSubscriptions(who User, quota auth.Quota, n int) (oe *protocol.Error) {
	us.use(who, func(u *usage) {
		if most := quota.Subscriptions; n >= 0 && most > 0 && u.subscriptions >= most {
			oe = tooMany("subscriptions on this node: use a pattern, or unsub others")
			return
		}
		u.subscriptions += n
	})
	if oe != nil {
		us.Limits.Reached(limits.UserSubscriptions)
	}
	return oe
}

func tooMany(what string) *protocol.Error {
	return &protocol.Error{Code: protocol.CodeLimit, Message: "this user has reached the limit of " + what, Retry: limits.RefusalRetry, Status: http.StatusTooManyRequests}
}

// AllowPublish counts a publish and returns 0, or returns how long the user must wait before it.
func (us *Users) AllowPublish(id *auth.Identity, addr netip.Addr) (wait time.Duration) {
	us.use(UserOf(id, addr), func(u *usage) { wait = u.publishes.Allow(mono.Now(), 1, us.Quota(id).Publishes) })
	if wait > 0 {
		us.Limits.Reached(limits.UserPublishes)
	}
	return wait
}

// AllowBytes does the same for the bytes of a request that can still be refused.
func (us *Users) AllowBytes(id *auth.Identity, addr netip.Addr, bytes int) (wait time.Duration) {
	us.use(UserOf(id, addr), func(u *usage) { wait = u.bytes.Allow(mono.Now(), bytes, us.Quota(id).Bytes) })
	if wait > 0 {
		us.Limits.Reached(limits.UserBytes)
	}
	return wait
}

// CountBytes counts bytes that have already arrived, and returns how long to wait before reading
// more.
func (us *Users) CountBytes(who User, now int64, bytes, perSecond int) (wait time.Duration) {
	if perSecond > 0 {
		us.use(who, func(u *usage) { wait = u.bytes.Charge(now, bytes, perSecond) })
	}
	return wait
}

// Usage returns what a user uses.
func (us *Users) Usage(who User) (connections, subscriptions int) {
	us.use(who, func(u *usage) { connections, subscriptions = u.connections, u.subscriptions })
	return connections, subscriptions
}
