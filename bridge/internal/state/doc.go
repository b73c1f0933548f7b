// Package state maintains materialized views of Kafka topics: the newest record of each key. It is what gives a
// client "my orders" as they are now, and after a disconnect only what has changed. Guarantee I9 in
// docs/guarantees.md says what clients may rely on.
//
// The state is not replicated. Each node builds its own from the Raft entries that it applies, and from Kafka:
//
//	Raft ─▶ ledger ─▶ tap ─┬─▶ indexes                       in memory on every node: key ─▶ partition and offset
//	                       └─▶ recent batches ─▶ disk store  on a voter's disk: the records themselves
//
//	a query:  index ─▶ offsets ─▶ records from the recent batches, else the disk store, else Kafka
//
// The tap (replica.Tap) is the hook through which a partition's new records reach this package. The recent
// batches are a write buffer. The disk store is log-structured: it has the records, which it calls rows, the
// indexes as they were last saved, and a manifest that describes both. It has a compaction of its own, so
// comments say "log compaction" where they mean Kafka's.
//
// An edge node has no disk. It loads its indexes from its voter, keeps them up to date itself, and asks the voter
// for records.
//
// # An example
//
// The mapping "mine" is a secondary index that shows each order under the subject customer/order. Order 42 moves
// from Anna to Ben.
//
//  1. The node applies the Raft entry with that record, and the ledger gives the record a position.
//  2. The partition's tap adds the record to the recent batches, and the topic's index stores its offset under
//     the key 42. Then the record goes into the cache, from which connected clients get live records.
//  3. The mapping derives the subject ben/42. Its index knows that 42 was under anna/42, and leaves a tombstone
//     there. The cache gets a deletion of anna/42, followed by ben/42.
//  4. Within seconds the record is appended to the disk store, and leaves the recent batches.
//  5. Anna's phone was offline, and resumes from an older position. The tombstone is after that position, so her
//     list has the deletion. Ben opens the app for the first time. His list has ben/42, read from the disk store.
//
// # Terms
//
// docs/concepts.md defines the terms that all of Tidewire uses, such as ledger, position, subject, mapping and
// list. This package adds the following.
//
//   - A table is the state of one Kafka topic. It has an index for the topic's own keys, an index for the
//     subjects of each mapping, and one disk store.
//   - A mapping derives a mapped partition from each source partition in Kafka. A mapped partition has its own
//     ledger and lock, and several offsets for each of Kafka's (ledger.Scale).
//   - A ledger jumps when it does not continue from where it was, because a Raft snapshot has replaced it, or
//     because Kafka's log was truncated or recreated.
//   - A generation is the period of a table's life in which no ledger jumps and the topic gains no partitions.
//     Most tables have one generation for as long as the node runs.
//   - A resync point says which resuming clients must get the whole state instead of the changes, because they
//     may have missed a change that has no record, such as a key that retention has deleted. See resync.go.
//   - A table is beyond delete retention if it has lagged behind Kafka for longer than delete.retention.ms, usually
//     a day, and so may have missed a tombstone. See missed_tombstones.go.
//   - A permission table is one on which rules depend. It is fresh while it lags behind Kafka by at most maxLag,
//     30 seconds. Otherwise it is stale, and the rules' lookups in it fail closed. That does not affect its
//     lists, and discards nothing. See freshness.go.
//
// # A table's phases
//
// A table waits until the cluster consumes all partitions of the topic, and for up to raftCatchUpTimeout until
// the node has caught up with Raft. Then it runs one generation after another, each in three phases:
//
//  1. Load (load.go) restores what is available without Kafka: the previous generation's indexes, the disk store,
//     or the voter's indexes.
//  2. Build (build.go) adds the records that the ledgers have read since, from the recent batches or from Kafka.
//     A partition that has caught up is attached: from then on its tap passes live records to the indexes.
//  3. Watch (watch.go) is the only phase in which queries are answered. In the others they wait. It applies
//     retention, closes resync points and evicts old tombstones.
//
// The reason why a generation ends decides what the next one keeps:
//
//	cause                              call                     the next generation           connected readers
//	the topic has gained partitions    cancel                   skips load, adds partitions   stay subscribed
//	a ledger has jumped                interrupt                keeps what matches the log    subscribe again
//	a gap beyond delete retention      discardAndRebuild        starts from scratch           get the whole state
//	a build evicted needed tombstones  rebuildIfTombstonesLost  starts from scratch           get the whole state
//	a missed schema has arrived        rebuildIfSchemaArrived   starts from scratch           get the whole state
//
// If the topic gains partitions before the watch phase, that counts as an interrupt. The readers of a mapping
// also subscribe again if a new partition has records before it is attached.
//
// # Invariants
//
// Comments in the code refer to these by number. Each ends with tests that fail if it is broken.
//
//  1. The ledger, the index and the cache of an attached partition change atomically under the partition's lock,
//     in that order. So a reader can continue in the cache exactly where its list ends. No channel or goroutine
//     may come between the three. The cache lags only during its initial fill, and queries wait for that.
//     TestIndexChangesBeforeTheCache, and the replica's TestNoReaderComesBetweenTapAndCache.
//  2. An index gets the records of a partition in order: from its builder until the partition is attached, and
//     then from its applier. No record is missed at the handover. TestRecordsThatArriveDuringTheBuild.
//  3. A jump ends the generation before the partition's lock is released. The offsets that a generation has given
//     out are valid only while it lasts, so whoever uses them checks its context afterwards, before anything
//     reaches a client. TestStateModel, TestReadersOfAnEndedGeneration.
//  4. The cached log of a mapping has a deletion for each subject that a key no longer has. Only the index can
//     generate these, so the log gets no records until the partition is attached. It continues without the index
//     only where no reader with state follows it: if the mapping's state is disabled, and between a jump and
//     detach, where readers meet a gap first. TestMappingWaitsForItsIndex.
//  5. The checkpoints of an index are never before its last records, or Kafka could truncate one of these records
//     unnoticed. Keys and rows from a disk store, a voter or an interrupted generation are used only if their
//     checkpoints lie in the ledgers' logs. Keys must also have been indexed with this node's settings, and rows
//     stored with its decoding. TestFilesThatCannotBeUsed, TestIndexOfAVoterWithAnotherLog,
//     TestMappingThatChanges.
//  6. No index keeps a key whose tombstone Kafka may have removed before the node read it: a table that is beyond
//     delete retention and meets an offset gap starts again from scratch. TestDeletionThatNobodySaw.
//  7. A change that has no record opens the resync point, and the connected readers of the affected keys are told
//     to subscribe again. The resync point opens before they can resume. Settings that merely differ between
//     nodes only open it, and notify nobody. TestRetention, TestResyncPointOpensBeforeReadersAreNotified.
//  8. The disk store is only a cache. If it is damaged, full or slow, records come from Kafka, and no applier
//     ever waits for the disk. The runner does: in load, in build and at the end of a generation.
//     TestDiskThatFails, TestStoreThatHangs.
//  9. Rows are appended before the indexes that point to them are saved. The file either has all later rows, or
//     records that it does not (rowfile.PartitionInfo.CompleteFrom). So after a crash the indexes continue
//     without missing a change. TestRowsReachAsFarAsTheSavedIndexes, TestCrashAfterRecordsWereSkipped.
//  10. All indexes together take at most seven eighths of the cache's budget, except while reclaimMemory is
//     freeing memory. A topic that does not fit has no state at all, never a partial one.
//     TestStateThatDoesNotFit, TestCacheShrinksForIndexes.
//  11. Whenever permissions can no longer rely on a key, because it was removed, has become uncertain or its table is
//     no longer fresh, the OnKeyLost callback is called with that key or with nil. TestOnlyARemovedKeyIsReported,
//     TestTableThatLagsFailsClosed, TestUnreadableValueMakesItsKeyUncertain.
//
// # Goroutines
//
// The comments on the fields of Service, table, generation and index say who writes them, by these names:
//
//	decider   one: Service.Run. It decides which topics have a state, and starts and stops tables.
//	runner    one for each table: table.run. It takes the table's generations through their phases.
//	builder   one for each source partition during load and build, while the runner waits: generation.runBuilders.
//	writer    one for each generation on a voter, from build on: generation.runWriter. It writes the disk store.
//	applier   the goroutine of a Raft group, which calls the taps. It must never wait for Kafka or a disk.
//	reader    any goroutine that answers a client or an edge node.
//
// Run also starts one goroutine that calls reclaimMemory and compareSettings every few seconds, and one that
// delivers invalidations. Each generation starts one that syncs the disk store, and one that polls Kafka
// (trackLag). If permissions depend on the table, it also starts one that checks the table's freshness.
//
// # Locks
//
// Locks are taken in this order, and any of them may be skipped:
//
//  1. Service.reclaiming
//  2. the replica's lock, which a replica.Catalog holds and each lookup of a topic or partition takes
//  3. Service.mu
//  4. a source partition's lock, then those of its mapped partitions in the order of the table's indexes
//  5. index.mu
//
// diskStore.mu is held during disk I/O. So it is taken with none of the locks above held, and of those only
// index.mu is taken under it. No further lock is taken under the mutexes of this package's other types.
//
// In package wsedge, a subscriber's lock comes before all of these: see invalidationQueue. But the locks of
// wsedge's hub, and those of the cache, are taken under a partition's lock, and the lock of its set of removed
// keys is taken under index.mu.
//
// # Files
//
//	which topics   service, topics, topics_unknown_policy, reconcile; memory and quota: the memory limits
//	generations    table, generation, validity; load, load_file, load_voter, load_chunks; build, backfill;
//	               watch, missed_tombstones, schemas
//	live records   tap, recent, index; packages keyindex and keytree: the data structures of an index
//	disk store     write, save, store, manifest; package rowfile: the format on disk
//	resumes        resync, invalidation, settings, revision, decoder_revision; tombstones: for readers without state
//	permissions    permissions, freshness, unreadable, kinds
//	readers        query, list, read, prefetch, rows, fetch, page; peers: for edges; status, unmapped: for operators
//
// # Changing it
//
// Most tests run whole nodes in virtual time, with a fake Kafka and a fake Raft. Start a new one from inShop in
// shop_test.go. TestStateModel compares random histories with a model, and `make storm` does the same for
// clusters with faults. Other releases read the manifest, the hash of the settings, and the formats of keyindex
// and rowfile. stored_test.go pins the first two.
package state
