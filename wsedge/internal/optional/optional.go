// Package optional has the interfaces that package delivery looks for in sessions and protocols. The types that implement
// them are unexported, so both sides must be able to name an interface for the compiler to check it. Released interfaces
// cannot gain these methods, and package delivery cannot export them without freezing them too.
package optional

import "github.com/tidewire/tidewire/wsedge/protocol"

// An Authorizer is a delivery.Owner whose permissions may depend on tables. Its methods are called with the
// subscriber's lock held. Subscription is delivery.Subscription, which this package cannot import.
type Authorizer[Subscription any] interface {
	// AuthorizeSubscription returns why a subscription must not start, or sets its Witness.
	AuthorizeSubscription(sub *Subscription) *protocol.Error
	// ReauthorizeSubscription reports whether a subscription is still allowed, although a key of its Witness may
	// have been removed. If not, it ends the subscription.
	ReauthorizeSubscription(sub *Subscription) (allowed bool)
}

// A LiveObserver is a SubscriptionWrapper that wants to know when its subscription has caught up. Its result
// can tell the client to subscribe again.
type LiveObserver interface{ Live() protocol.Wrapped }

// A RenewObserver is a SubscriptionWrapper that wants to know when its client's position has become old. If the
// protocol can send a position only in the answer to a subscribe, Renew tells the client to subscribe again.
type RenewObserver interface{ Renew() protocol.Wrapped }

// A DrainObserver is a SubscriptionWrapper that is called before its client is sent to another
// node, which may not understand the client's position.
type DrainObserver interface{ Recall() protocol.Wrapped }
