// Package keyoffsets is a voter's index of the offsets at which each key has records. It keeps no record and no key,
// only hashes. It says how far a reader of one key or prefix may skip, and whatever it lacks is read from Kafka as
// without it. So every part of it may be lost or damaged, and nothing is synced.
//
// A [Series] is the offsets of one partition for as long as they mean the same records under the same keys. The index
// covers ranges of a series. In a covered range it has an entry for each key of each record. It may name too many
// offsets, because hashes collide and Kafka compacts, but never too few.
//
// New entries go into a memtable, and within a second into its journal. A full memtable is sorted into a file, which is
// never changed or merged. Files are for the whole node, so that neither memory nor open files grow with the
// partitions. The oldest file is deleted first.
//
// The directory has these files:
//
//	secret     32 random bytes, which keep users from choosing keys that collide
//	N.journal  chunks of a length, a CRC-32C and one series' additions; reading stops at the first damaged chunk
//	N.index    blocks of sorted entries, and a footer with the first hash and the CRC-32C of each block
package keyoffsets
