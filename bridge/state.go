package bridge

import (
	"context"
	"time"

	"github.com/tidewire/tidewire/bridge/port"
)

// This file has the methods of a Bridge that package state answers, on every node. Those for pages
// are in page.go.

// State returns which records a query selects, without reading them. It waits until the topic's
// index is built. The errors are *NoStateError, ErrStateForgotten, ErrTooManyKeys and
// *UnavailableError.
func (b *Bridge) State(ctx context.Context, q StateQuery) (*State, error) {
	return b.state.State(ctx, q)
}

// StateLag returns an upper bound for how far this node's state of a topic or mapping is behind Kafka. It is up to two
// seconds on a healthy node, which polls Kafka that often. ok is false if there is no such state.
func (b *Bridge) StateLag(topic string) (lag time.Duration, ok bool) { return b.state.Lag(topic) }

// HasUnreadableKeys reports whether the state of a topic or mapping lacks records because their keys cannot be read.
func (b *Bridge) HasUnreadableKeys(topic string) bool { return b.state.HasUnreadableKeys(topic) }

// OnOutdated sets a function that is called when readers of a topic's state may hold something of these
// keys that no record will correct; nil: of any key. They must ask for the state again, with
// StateQuery.Held. Call it before Run.
func (b *Bridge) OnOutdated(f func(topic string, keys [][]byte)) { b.state.OnOutdated(f) }

// Keys calls visit with a key of a topic or mapping of Config.Deciding if it exists, or in order with each
// key that has a prefix, until visit returns false. sure is false if a record that could not be read may
// have changed the key, which may then exist or not. visit must not keep the key or call the Bridge.
//
// seen is how many keys Keys has examined, where several deleted keys count as one. Keys stops as soon as seen exceeds
// limit, without visiting that key. So seen > limit tells the caller that the result is incomplete.
//
// Keys never waits. It fails unless the node has read all that Kafka had half a minute ago, and all that
// Kafka had when the node started.
func (b *Bridge) Keys(topic string, key []byte, prefix bool, limit int, visit func(key []byte, sure bool) bool) (seen int, err error) {
	return b.state.Keys(topic, key, prefix, limit, visit)
}

// OnKeyLost sets a function that is called with each key that Keys no longer gives. It is called with a nil key
// if Keys may lack any key, or be less sure of one, or fail. Locks are held meanwhile, so it must not wait, nor
// keep the key. Call it before Run.
func (b *Bridge) OnKeyLost(f func(topic string, key []byte)) { b.state.OnKeyLost(f) }

// StateService returns what answers other nodes about the state.
func (b *Bridge) StateService() StateService { return b.state }

// StateDisk returns how many bytes the copies of all states may have now. 0: the node has no disk.
func (b *Bridge) StateDisk() int64 { return b.state.StateDisk() }

// StateTopics returns the topics that have state, and those whose keys do not fit into memory.
func (b *Bridge) StateTopics() (out []StateTopic) { return b.state.StateTopics() }

// WasCompacted reports whether this node has saved a state of a topic, and Kafka compacted the topic at that time.
// Unlike StateTopics, it works before Kafka has listed its topics.
func (b *Bridge) WasCompacted(topic string) bool { return b.state.WasCompacted(topic) }

// IndexMemory returns how much memory the indexes of all states take, and may take.
func (b *Bridge) IndexMemory() port.IndexMemory { return b.state.IndexMemory() }

// StatesServed returns how many States clients have got, and how many records were read from Kafka for them.
func (b *Bridge) StatesServed() (states, records int64) { return b.state.StatesServed() }

// Unindexed returns the number of partitions whose index is not built yet, or whose topic is not decided yet.
func (b *Bridge) Unindexed() (waiting int) { return b.state.Unindexed() }
