// Package presence implements holds: ephemeral keys in a compacted Kafka topic that exist for as long as a
// client's connection does.
//
// An incarnation is one run of a node process, from start to exit, and has a random id. Each key ends with the
// ids of the incarnation and the connection that hold it (key.go). So no two connections share a key, and any
// node can tell from a key alone who owns it. Two mechanisms keep the topic correct after any failure:
//
//  1. Each node reconciles its own keys (localkeys.go, reconcile.go). It writes every change at once. Every few
//     seconds it also compares the topic's state, which is the newest record of each key, with what its
//     connections hold, and rewrites what differs. That repairs a write that timed out and landed after a later
//     one, a deletion by a node that wrongly considered this one dead, retention, and a re-created topic.
//  2. The other nodes delete the orphaned keys of a dead incarnation (detector.go). While the topic has keys,
//     every node writes a node heartbeat to it every few seconds, and reads the heartbeats of all nodes. A node
//     considers an incarnation dead once it has read several of its own heartbeats and none from that
//     incarnation.
//
// All heartbeats have the same key, so they are in one partition and totally ordered. The failure detector
// counts heartbeats in that order instead of measuring time. So no incarnation is declared dead because Kafka
// is down, because a partition lags, or because the observing node was itself paused or partitioned. A false
// positive costs little, since the owner's reconciliation restores the keys.
//
// A heartbeat is a tombstone for HeartbeatKey, with the incarnation in a header. So it appears in no client's
// list, compaction removes it, and a consumer that materializes the topic needs no code for it.
//
// A client that moves to another connection stays present: its old key has a grace period, and is deleted only
// after the new one is written (handover.go). For that reason a node that stops leaves its keys in the topic.
//
// Nothing here depends on Raft leadership, or on a node's disk.
//
// localKeys and failureDetector are deterministic: they have no clock, no lock and no goroutine. Service
// (service.go) adds those, and the calls to Kafka.
package presence
