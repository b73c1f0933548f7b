// Package mirror finds out where a partition continues in a mirror of its Kafka, and what that means for subscribers.
// It only reads, so the plan that an operator sees and the move that a coordinator proposes use the same code.
//
// A mirror, such as MirrorMaker fills, has the same records under other offsets. It may lack the newest ones, have some
// twice, and have records from producers that have failed over already. The first Kafka may be lost, so it cannot be asked.
// The goal is an offset that skips no record that subscribers lack. Where it is uncertain, the partition continues
// earlier, because a duplicate does less harm than a skipped record.
//
// # What the cluster knows
//
// In this package "the cluster" is Tidewire's. For each partition it has two things:
//
//   - The ledger says up to which offset the cluster has read. It also maps offsets to positions, which are what
//     subscribers keep in order to resume.
//   - The time index has samples, which each voter (a member of Raft) takes while the cluster reads: a few dozen records,
//     many recent ones and fewer old ones. A sample has the record's offset, its timestamp, a checksum of its key and value, and the
//     number of records that the cluster has read up to the next sample. Only a record with a higher timestamp than all
//     before it becomes a sample, so that Kafka's search by time finds it. The last record read is usually a sample.
//
// # How a failover finds its offset
//
//  1. It searches the mirror for each sample by its timestamp, which mirroring preserves (find.go). A record with the
//     same timestamp and checksum is a match: a record whose offset is known in both Kafkas.
//  2. It goes through the matches from the oldest on, and checks that the mirror has as many records between two of them
//     as the cluster has read (surplus.go). If the distance between their offsets in the mirror equals that count, the
//     range agrees. If it is larger, the failover reads the range, and counts without transaction markers and without
//     records that were mirrored twice. What is still too many is a surplus: records that another producer may have
//     written, and that no subscriber has. Too few records are a difference too, because they could hide a surplus,
//     unless the topic is compacted.
//  3. The partition continues at the last match before the first difference. It delivers that record again, so that the
//     next failover has a sample. Normally there is no difference, and the mirror has the last record that the cluster
//     has read. That is then the only duplicate. If the mirror lags, subscribers get everything from the last match on
//     again. The range before the first match is checked too. After a difference there, the partition continues before
//     that match, and at the start of the log if records are missing.
//  4. The positions of subscribers that are further back are translated from the match before them, by counting records
//     from there (ledger.Ledger.Mirror). That can give too early an offset, but not too late a one.
//
// An operator who knows that only the mirroring tool has written to the mirror can give the flag -skip-surplus. The
// partition then continues at the last match despite any difference, or at the consumer group's offset in the mirror if
// that is for a later record.
//
// # An example
//
// The cluster has read the records a to g, of which a, d and g are samples. In the mirror, b was sent twice, | is a
// transaction marker, and a producer has written X:
//
//	first Kafka   100 101 102 103 104 105 106
//	              a   b   c   d   e   f   g
//
//	mirror        20  21  22  23  24  25  26  27  28  29
//	              a   b   b   c   |   d   e   X   f   g
//
// The matches are a at 20, d at 25 and g at 29, and the cluster has read three records from each up to the next. From a to
// d the mirror has five offsets, but only three distinct records, so these agree. From d to g it has four, which is a
// surplus of one. Nothing shows which of the four is new, so the partition continues at d, offset 25. A subscriber that
// was up to date gets X, and d, e, f and g again. One that had got only a continues at 21. Without X, the partition would
// continue at g.
//
// # Without a match
//
// Then the evidence is weaker, and [Method] says which was used:
//
//   - If the mirror sets its own timestamps, the partition continues at the mirror's offset for a minute before the time
//     of the newest sample.
//   - If the mirror keeps timestamps but has none of the samples, it continues a minute before the time of the oldest
//     one, or before the ledger's start if that is earlier.
//   - If there are no samples, it continues at the consumer group's offset in the mirror, which MirrorMaker has
//     translated or an operator has set. Without such an offset it continues at the start of the log.
package mirror
