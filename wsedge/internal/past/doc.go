// Package past reads what happened before a client asked: from the cache, from a topic's state, or from Kafka's log. It
// knows no connection. Package delivery sends what it has read, and then the live records. That package's comment has the terms.
//
// A request gets its whole answer from [Service.Current], [Service.Page], [Service.HistorySince],
// [Service.LastPage] or [Service.Cached].
//
// For a subscription, [Service.Locate] returns a [Start] for each partition. If that is before the cache, the records come from
//
//   - a [ListReader] for a list. It reads the state, and never scans Kafka's log, where compaction may have removed a
//     tombstone that the client needs;
//   - [Service.Merge] for a key that may be in several partitions;
//   - a [LogReader] otherwise.
//
// The last two also get the tombstones that a mapping with state has derived, from that state: see tombstones.go.
//
// # Shared fetches
//
// A LogReader takes the batch that continues its position. Readers share what was fetched in the last five seconds.
//
// If the index of keys names its records, the reader fetches just their batches, several at once (see ownFetch). The
// readers of one subject share these fetches. But after an outage thousands of clients need nearly every batch, so a
// reader scans with the others if that is cheaper (see prefersScan), and so does one that the index cannot lead:
//
//  1. The reader waits in the partition's readQueue (see readerWait).
//  2. A pass, which is a goroutine, fetches for that queue. It starts at the earliest reader, only moves forward, and
//     hands each batch to all readers whose position the batch continues. It ends when no reader waits ahead of it.
//  3. A reader that cannot take more pauses (see readerPace), and the pass goes on without it. The reader later continues
//     from its own position. Slow readers have passes of their own, and so have replays of very different lengths.
//
// # Waiting
//
// Computing needs a permit of package sched, as a short or a long read. The semaphores here limit memory and the load on
// Kafka. A reader takes them in this order, and skips those that do not apply. It holds no CPU permit while it waits for one.
//
//	for its answer  timedHistories, and largeHistories; pages or fetchingPages; large, for a list
//	for a step      timeLookups; lookups; keyScans; etags; prefetches; keptBatches
//	for a fetch     its turn in the broker's queue, which includes a permit and the rate limit: see package fetchqueue
//	to compute      the CPU permit
package past
