// Package keyoffsets is a voter's index of the offsets at which each key has records. It keeps no record and no key,
// only hashes. It says how far a reader of one key or prefix may skip, and whatever it lacks is read from Kafka as
// without it. So every part of it may be lost or damaged.
//
// A [Series] is the offsets of one partition for as long as they mean the same records under the same keys. The index
// covers ranges of a series. In a covered range it has an entry for each key of each record. It may name too many
// offsets, because hashes collide, Kafka compacts and epochs share offsets, but never too few.
//
// New entries go into one memtable, and within a second into its journal. A flush sorts the memtable into a file for
// each topic or mapping. A hash does not depend on the partition or the epoch, so one block of a file answers for all
// of them. Files of about one size and age are merged, so a lookup reads few. At the limit, the topic that takes the
// most space loses its oldest file. A file is deleted as soon as all its series have ended.
//
// The directory has these files:
//
//	secret          32 random bytes, which keep users from choosing keys that collide
//	keys-N.journal  chunks of a length, a CRC-32C and one series' additions; reading stops at the first damaged chunk
//	keys-N.index    blocks of sorted entries, and a footer with the covered ranges and the first entry of each block
//	keys-N.tmp      a file that is being written
package keyoffsets
