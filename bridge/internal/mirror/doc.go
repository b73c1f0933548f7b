// Package mirror finds out where a partition continues in a mirror of its Kafka, and what that means for subscribers.
// It only reads, so the plan that an operator sees and the move that a coordinator proposes use the same code.
//
// The first Kafka may be lost, so all that is known of it is the ledger and the samples of its time index. A sample has
// the offset, timestamp and checksum of a record, and says how many records the cluster has read up to the next sample.
// A failover finds its offset in three steps:
//
//  1. It searches the mirror for each sample by its timestamp (find.go). A record with the same timestamp and checksum
//     is a match, and gives an exact offset.
//  2. It checks that the mirror has as many records between two matches as the cluster has read (surplus.go). The
//     partition continues at the last match before the first difference. That is normally the newest sample, which is
//     then the only duplicate.
//  3. The ledger translates the positions of subscribers that are further back, from the matches before them
//     (ledger.Ledger.Mirror).
//
// Without a match there is weaker evidence. If the mirror sets its own timestamps, its offsets for the times of the samples
// count. Without samples, the consumer group's offset counts, which MirrorMaker has translated or an operator has set.
// Where the offset is uncertain, the partition continues earlier, because a duplicate does less harm than a skipped record.
package mirror
