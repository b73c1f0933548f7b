package flow

// A Peer is the reading side of a connection, which knows what the client is doing. Its methods must not block.
type Peer interface {
	// AllowsFlowControl reports whether the connection has pongs, and the operator has not turned flow control off.
	AllowsFlowControl() bool
	// LastPublish returns when the client last sent a publish. It is 0 if it never has.
	LastPublish() int64
	// HasHolds reports whether the client uses presence, for which its end must be noticed in time.
	HasHolds() bool
	// BacklogTimeout returns for how long records in a proxy may explain that no pong comes.
	BacklogTimeout() int64
	// IsWorking reports whether an op is being carried out, during which nothing is read.
	IsWorking() bool
	// IsReceiving reports whether only a part of a message has been read.
	IsReceiving() bool
	// ExpectPong is called for each ping that is sent.
	ExpectPong()
}
