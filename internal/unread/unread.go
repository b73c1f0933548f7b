// Package unread has what the cache and the ledger share about the records from before the cluster first read a partition.
package unread

// FirstSeqno is the lowest seqno, in epoch 0, of a reader among those records. It is not 0, because the zero position stands
// for the cluster's first read. It is also far above the seqnos that lists have in epoch 0, and low enough for all seqnos to be
// exact as numbers in JavaScript.
const FirstSeqno = 1_000_000_000_000_000
