package protocol

import "github.com/tidewire/tidewire/bridge"

// A Protocol decodes what a client sends and encodes what it gets. A session has its own, or shares
// one that has no state.
//
// Records are not Messages. The cache has each record as one WebSocket frame of Tidewire's own
// protocol, and clients of that protocol get the cached bytes. Other protocols also have a Wrapper,
// a Converter, or both:
//
//	a record's frame ─▶ Converter.Convert, once for all clients
//	                 ─▶ SubscriptionWrapper.Record, for each client
//	                 ─▶ head, body, tail ─▶ socket
type Protocol interface {
	// Next decodes the first op of a message, which came as text or binary, and returns the rest of
	// the message. An op without a Kind asks for nothing. The op shares no memory with the message.
	// Only the session's reader calls Next.
	Next(message []byte, binary bool) (op Op, rest []byte, err *Error)
	// Append appends a message as whole WebSocket frames. It appends nothing for a message that the
	// protocol does not have.
	Append(dst []byte, m Message) []byte
}

// A Wrapper is a Protocol that adds something to each record that differs between clients, such as
// the name of the subscription. It belongs to one session. All methods except Next are called with
// the session's lock held: they must not block or call back.
//
// A turn of a session wraps messages, then records, in the order in which they are sent. The socket
// may take fewer. SubscriptionWrapper.Reached reports each record of which the socket took at least
// one byte. The others are wrapped again in a later turn.
type Wrapper interface {
	Protocol
	// Resume is called with a sub before it is carried out. If the sub continues a subscription
	// that Wrapped.End has ended, the Wrapper may know more about its position than the client can
	// express, and adds it. It is also called with an unsub of such a subscription, and then
	// forgets the position.
	Resume(op *Op)
	// Begin is called for each new subscription, before Subbed is appended for it. at is its
	// position in each partition. For a key, the partition with the next record comes first, as far
	// as that is known. Begin must not keep at. An error refuses the subscription.
	Begin(op *Op, at []PartitionPosition) (SubscriptionWrapper, *Error)
	// Turn starts a turn.
	Turn()
	// Message returns what to send for a frame that Append has made, or for a WebSocket ping, pong
	// or close: the frame itself if nothing is added, or nil to leave it out.
	Message(scratch *[]byte, frame []byte) []byte
}

// A SubscriptionWrapper is the state of a Wrapper for one subscription. It gets records from the
// cache and from replays in the same way. Records may be missing in between, because a conflated
// subscription gets only the latest of each key.
type SubscriptionWrapper interface {
	// Converter returns the converter of its records. Nil: frames are sent as they are in the
	// cache. The result never changes.
	Converter() Converter
	// Record wraps the frame of a record at a position: the cached frame, or what the Converter
	// made from it.
	Record(scratch *[]byte, at PartitionPosition, frame []byte) Wrapped
	// Gap wraps the cache's `gap` frame: records before this position are missing.
	Gap(scratch *[]byte, at PartitionPosition, frame []byte) Wrapped
	// Reached is called when everything of the subscription up to a position has been sent, the
	// last record perhaps only in part, or when there was nothing to send.
	Reached(at PartitionPosition)
}

// A LiveObserver is a SubscriptionWrapper that wants to know when its subscription has caught up. Its result
// can tell the client to subscribe again.
type LiveObserver interface{ Live() Wrapped }

// A RenewObserver is a SubscriptionWrapper that wants to know when its client's position has become old. If the
// protocol can send a position only in the answer to a subscribe, Renew tells the client to subscribe again.
type RenewObserver interface{ Renew() Wrapped }

// A DrainObserver is a SubscriptionWrapper that is called before its client is sent to another
// node, which may not understand the client's position.
type DrainObserver interface{ Recall() Wrapped }

// Wrapped is what is sent for a record. It has three parts, so that the body need not be copied. A
// SubscriptionWrapper appends what it writes for one client to scratch, which stays unchanged until
// the turn is over.
type Wrapped struct {
	Head, Body, Tail []byte

	// End, if not empty, is why the record cannot be sent: the client must subscribe again from the
	// position that it has reached. It gets Unsubbed with this reason. An event stream cannot
	// subscribe, so it ends with Bye, and the client reconnects.
	End string
	// Reconnect means that the client can resubscribe only on another connection, so this one ends.
	Reconnect bool
}

// A Converter makes the frames of records for all clients of one kind. They are cached by record
// and converter. So a Converter must be comparable and have no state. What it needs to know is set
// when it is made. Any goroutine may use it.
type Converter interface {
	// Fits reports whether the cached frame can be sent as it is.
	Fits(frame []byte) bool
	// Convert converts the frame of a record. It returns nil if the frame can be sent as it is. The
	// result shares no memory with the frame.
	Convert(tp bridge.TopicPartition, pos bridge.Position, frame []byte) []byte
}
