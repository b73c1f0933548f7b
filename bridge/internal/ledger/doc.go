// Package ledger has all that the nodes agree on, and the rules by which it changes: the ledger of a
// partition with its epochs and message ids, the revocations, and their encodings in Raft entries,
// snapshots and commit metadata.
//
// It reads no clock, takes no lock and starts no goroutine. Only the operations of an entry change a
// Ledger, so the same entries give the same state on every node. The one random choice, in
// NextNumber, is made before an operation is proposed.
package ledger
