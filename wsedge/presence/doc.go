// Package presence keeps keys in a compacted topic for as long as the connections that hold them
// exist.
//
// A run is a node from one start to its end, and has a random name. Each key ends with the run and
// the connection that hold it (key.go). So no two connections share a key, and everybody can tell
// from a key alone who must delete it. Two rules keep the topic right, whatever has gone wrong:
//
//  1. A node repairs its own keys (book.go). It writes each change at once. Every few seconds it also
//     compares the topic's state with what its connections hold, and writes what differs. That covers
//     a write that timed out and landed after a later one, a deletion by a node that took this one for
//     dead, retention, and a topic that was created again.
//  2. The keys of a silent run are deleted by the others (roster.go). While the topic has keys, every
//     node writes a beat every few seconds, and reads the beats of all. A run is silent if a node has
//     read several beats of its own and none of that run.
//
// All beats have one key, and thus one partition and one order. Silence is counted in that order, not
// by a clock. So nobody expires because Kafka is down, because a partition lags, or because the judge
// itself was paused or cut off. A wrong verdict costs little, as rule 1 undoes it.
//
// A beat is a deletion of BeatKey, with the run in a header. No list has it, compaction removes it,
// and a consumer that keeps a table of the topic needs no code for it.
//
// Nothing here depends on who leads in Raft, or on what a node has on its disk.
//
// The book and the roster are deterministic: they have no clock, no lock and no goroutine. A Service
// (service.go) gives them those, and Kafka.
package presence
