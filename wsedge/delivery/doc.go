// Package delivery decides which clients get a record, and sends it: from the cache, or from package past to clients
// that are further behind.
//
// There is no queue of live records for each client. The cache has one log for each partition, in which each record is
// already encoded as a frame, and a client has only cursors into these logs, much as a Kafka consumer has offsets. So a
// slow client delays nobody else, and its backlog takes no memory of its own.
//
//	cache log ─▶ dispatcher ─▶ marks cursors, and queues their subscribers at a shard
//	                                            │
//	cache log ────────────────────┐             ▼
//	Kafka or the state ─▶ replay ─┴─────────▶ flush ─▶ socket
//
// # Terms
//
// docs/concepts.md defines the terms that all of Tidewire uses. Three of them matter most here. A subject names a topic
// and a key, or a pattern of keys. A position is a record's place in a partition, which clients get in place of its
// offset. A list is a subscription that starts with the newest record of each key, from the node's materialized view of
// the topic (the state), and then follows the changes. Other subscriptions are called plain. This package adds:
//
//   - A [Subscriber] is the sending side of one connection. It has a [Subscription] for each subject, and that has a
//     cursor for each partition that may have records for it.
//   - A dispatcher follows one log, and looks up the subscriptions for each new record in the hub, their index by key.
//   - A shard is a goroutine that writes to the sockets of its subscribers, one after the other, and never waits for one.
//   - A flush is one such write, of up to about 256 KiB: first the answers to the client's ops, then records.
//   - A replay gets a cursor the records that the cache no longer has.
//   - Conflation skips a record if a newer one has the same key. It works in rounds. A round notes where the log ends,
//     and sends the last record of each key up to there.
//   - The window is that of flow control: how many bytes of records may be unacknowledged. The node sends WebSocket
//     pings between the records, and a pong acknowledges everything before its ping. See package flow.
//   - A subscriber is throttled when its window is full, and blocked when its socket is. In both cases it is behind
//     until it has caught up.
//   - A list is stale if it may lack changes that Kafka had over 10 seconds ago.
//   - A subscription is pending while Kafka lacks its topic. It has no cursors until then.
//
// # The life of a cursor
//
//  1. [Service.Locate] finds where the subscription starts in each partition: at the end of the log, at an earlier
//     entry, or before the cache. It may have to wait for Kafka or another node, so no lock is held.
//  2. [Subscriber.Subscribe] creates the cursors and adds the subscription to the hub. It holds the topic's lock, which
//     keeps dispatchers out, so each record is either in the log already or will wake its cursor. The client gets `subbed`.
//  3. The cursor catches up. If it starts before the cache, or with the rows of a list, a replay comes first. Then it
//     reads the cache. When all cursors have read what was cached at the start, the client gets `live`.
//  4. The cursor is live. A dispatcher wakes it for a new record, a flush reads up to the end of the log, and the cursor
//     moves past the frames that the socket has taken. If the socket takes only a part of a frame, the rest is copied,
//     and goes out before anything else.
//  5. If the cache evicts the cursor's next entry, the cursor gets a replay, and then returns to the cache. But if the
//     cursor is live and its client too slow, as defined below, the connection is closed with code 4008. The client then
//     resumes from its position.
//  6. The cursor ends with its subscription, which cancels its replay.
//
// A dispatcher also creates cursors, which begin at step 4: for a new partition, or for a key that appears in an
// unexpected one.
//
// # The states of a cursor
//
// No single field has the state. It follows from cursor.replay, and from where the subscriber's cursorQueue has the cursor:
//
//	state      the cursor                        until                                   then it is
//	idle       has read its log to the end       a dispatcher finds a record for it      woken
//	woken      has a record that is unread       the subscriber's next flush begins      active
//	active     is in line to be read             a flush has sent all that it has        idle
//	                                             a flush finds its next round not due    parked
//	                                             a flush finds its next entry evicted    replaying
//	parked     waits between two rounds          the interval of conflation is over      active
//	replaying  sends what its replay buffers     the replay has reached the cache, and   active
//	                                             its last frame is sent
//
// The states overlap in two ways. A dispatcher may wake a cursor in any state, because it does not take the subscriber's
// lock. And a replaying cursor is also active whenever its replay has frames. An active cursor stays active while its
// subscriber is throttled or blocked. In a sorted list, a cursor may also wait for the others: see moves.go.
//
// # A record for a slow list
//
// A phone shows the list /prices/*, and its link carries less than the topic gets. A record for the key "gold" arrives.
//
//  1. The record is appended to the cache. The dispatcher wakes the list's cursor, and queues the subscriber at its
//     shard. It copies nothing.
//  2. The flush finds the window full. It sends answers, but reads no cursor, and the subscriber is throttled. So the
//     record waits in the cache, where it can still be skipped, and not in the buffers of the kernel or a proxy. Only
//     a client whose pongs have stopped gets a few records despite a full window, because its library may have dropped a ping.
//  3. Each pong makes room in the window, and causes a flush. The connection's subscriptions share that room equally.
//     If the cursor gets to the record within about a second, the record is sent like any other.
//  4. Once records have waited for over a second, the list is conflated, although its client has not asked for that
//     (cursor.catchUp). The cursor sends a round. If the round has a newer record for "gold", ours is skipped for good,
//     and otherwise it is sent. Either way the client ends up with the newest value. Rounds follow each other for as
//     long as the client stays behind. Then the list gets every record again.
//  5. Meanwhile the node checks the list's age every two seconds: how long ago Kafka had the oldest change that still
//     waits, which includes the node's own lag. Above 10 seconds the client gets `stale`, and at 5 or less `fresh`. These
//     messages do not wait for the window. While records flow or wait, each check also sends a heartbeat with a
//     deadline for the next one, so that the client notices by itself if nothing gets through.
//  6. If the cache evicts the record before the cursor gets there, what happens depends on the pongs. If the client has
//     answered no ping for over 10 seconds, the connection is closed with 4008. Otherwise the cursor gets a replay, which
//     asks the state for the keys that have changed after the cursor's position. That has the newest record for "gold",
//     or its tombstone. If the state has forgotten those changes, or too many keys have changed, the client must
//     subscribe again, and may get the whole list.
//
// An event stream has no pongs, and so no window. Its records wait when its socket is full, and steps 4 and 5 are the
// same. But at step 6 it is closed if it is behind.
//
// A plain subscription skips records only if its client has asked for conflation. If it is live and its next record is
// evicted while the subscriber lags after a full socket, or has been throttled for over a second, the connection is closed
// with 4008.
//
// A connection has a window only while it has a list, a conflated subscription or a hold (a key that exists for as long as
// the connection does), and for a minute after such a subscription or a publish. Others would gain nothing from it.
//
// # Replays
//
// A replay runs in a goroutine, and encodes frames into a buffer of about 128 KiB, from which the flushes take them. It
// pauses while the buffer is full, and closes the connection if the client reads nothing for Config.StallTimeout. When
// the cache reaches back to the replay's position, the cursor joins the cache at the next entry, so no record is missed
// or sent twice.
//
// Package past finds where a subscription starts, and reads the records for a replay. The replay selects, filters and encodes them.
//
// # Goroutines
//
// All belong to Config.Crew. The sessions' readers, which call Locate and Subscribe, belong to package wsedge.
//
//   - one for each shard;
//   - a dispatcher for each log whose topic has had a subscription;
//   - one for each replay, or for all replays of a short list (replayGroup) or of a moved key (keyMerge);
//   - one for each blocked subscriber, which waits for its socket;
//   - one for each topic that pending subscriptions wait for;
//   - the wheel, which is the timer of all subscribers;
//   - one that tells lists when the node lags behind Kafka.
//
// # Locks
//
// Locks are taken in this order, and any of them may be skipped:
//
//  1. Subscriber.mu guards a connection's subscriptions, cursors, buffered frames and socket. A flush holds it from its
//     first look into the cache until the cursors have moved. So a subscription that is ended under this lock begins no
//     further frame, which is how a lost permission takes effect.
//  2. pendingTopics.mu guards the hubs of topics that Kafka lacks.
//  3. topicHub.mu guards a topic's subscriptions, and dispatchers hold it for reading. While a pending subscription
//     moves to its topic's hub, that hub's lock comes before the lock of the one that it leaves.
//  4. The small locks guard one structure each: Subscription.mu, shard.mu, wheel.mu, blockedSet.mu,
//     invalidations.mu, and those of the cache.
//
// A dispatcher never takes a Subscriber.mu, so that a busy client delays no other. It wakes cursors with atomic operations.
//
// The locks of the replica and the state come between 1 and 3: permissions are looked up under Subscriber.mu, and the cache
// reports new records to the hub under a partition's lock. So nothing may call the Backend with topicHub.mu held.
//
// # Files
//
//	subscribing     reads, subscribe, subscription, subscriptions, pending, warnings, authorize
//	live records    hub, dispatch, cursor, cursor_queue, shard, flush, commit, progress
//	connections     subscriber, phase, send, socket_writer, seal, close, wheel
//	frames          wrap: other protocols; dictionary: compression; frame_cache; filtered and evaluator: filters
//	slow clients    pacer, throttle, grant, fair, blocked, conflate; for lists: delay, stale, busy
//	lists           invalidate, moves, conflicts, page_within
//	replays         replay, replay_group, replay_quota, since_merge
package delivery
