// Package state keeps the current state of topics: the newest record of each key. It is what gives a
// client "my orders" as they are now, and after a break only what has changed. Guarantee I9 in
// docs/guarantees.md says what clients may rely on.
//
// The state is not replicated. Each node makes its own from what its replica applies, and from Kafka:
//
//	Raft ─▶ ledger ─▶ tap ─┬─▶ indexes       memory of every node: where each key's newest record is
//	                       └─▶ recent runs ─▶ copy     disk of a voter: the records themselves
//
//	a query:  index ─▶ offsets ─▶ records from the recent runs, else the copy, else Kafka
//
// An edge node has no disk. It loads its indexes from its voter, keeps them up to date itself, and
// asks the voter for records.
//
// # An example
//
// The mapping mine shows each order under the subject customer/order. Order 42 moves from Anna to Ben.
//
//  1. The node applies the Raft entry with that record, and the ledger gives it a position.
//  2. The partition's tap adds the record to the recent runs, and the topic's index notes its offset for
//     the key 42. Then it goes into the cache.
//  3. The mapping makes the subject ben/42. Its index knows that 42 was under anna/42, and leaves a mark
//     there. The cache gets a deletion of anna/42 and then ben/42, which connected clients get from it.
//  4. Within seconds the record is appended to the file, and leaves the recent runs.
//  5. Anna's phone was offline, and resumes with an older position. The mark is after that, so her list
//     has the deletion. Ben opens the app for the first time. His list has ben/42, read from the file.
//
// # Words
//
// CONTRIBUTING.md defines the words that all of Tidewire uses: ledger, position, subject, mapping, voter,
// cache. A partition's head is the position of the last record that its ledger has read.
//
//   - A table is the state of one topic in Kafka. It has an index for the topic's own keys, one for the
//     subjects of each mapping, and one copy.
//   - The copy owns a file, and replaces it when it fails. The file has records, which are called rows there,
//     the indexes as they were last saved, and a note that describes both. A sweep removes the rows that
//     newer ones have replaced. A squeeze is a sweep that cannot wait, because the disk is nearly full.
//   - A topic's policy is Kafka's cleanup.policy. A topic is refused if it gets no state: for its policy,
//     for the settings, or for its size. A user's share limits how much of a state one user's publishes take.
//   - A list has the records that one reader lacks of the state, in one partition.
//   - A source is a partition in Kafka. Each mapping makes a mapped partition from it, with a ledger and a
//     lock of its own, and with several offsets for each of Kafka's (ledger.Scale).
//   - A run is some consecutive records of a partition. A hole is an offset in it that has no record. A
//     place is an offset with its position, which shows whether the log before it is still the same.
//   - A tap gets a partition's new records from the replica. It keeps them in memory, as the recent runs,
//     until the indexes and the file have them.
//   - A look is one answer of Kafka to where a topic's logs begin and end. The ledgers have reached a look
//     when they have read up to these ends.
//   - A ledger jumps if it does not continue where it was: a snapshot moves it on, or Kafka has lost
//     records, or the topic was created again.
//   - A round is a table's work while no ledger jumps and the topic does not grow. Most tables have one
//     round for as long as the node runs.
//   - A mark is what a deleted key leaves in an index, so that a client that resumes learns of the
//     deletion. Marks are removed when they are old or many. A client from before then gets the whole state.
//   - A stray is a record in another partition than murmur2 selects for its key, because its producer
//     chooses otherwise or the topic has grown. The state of one key may then be in any partition.
//   - Rivals are the newest records of one key in several partitions. The latest timestamp wins.
//   - A doubt says which clients may hold something that no record will correct, such as a key that
//     retention has removed. When they resume, they get the whole state. A doubt that is raised is open, and
//     covers all clients. Some seconds later it closes, and covers only those with older positions.
//   - A table decides if permissions depend on one of its indexes. Its round vouches for it while it keeps
//     reaching the end of Kafka's log. A key is sure unless an unreadable record may have changed it.
//   - A table is stale if it has not followed Kafka for longer than Kafka keeps deletions.
//
// # A table's phases
//
// A table waits until the cluster reads all partitions of the topic, and for up to raftCatchUpTimeout until the
// node has caught up with Raft. Then it runs rounds, each in three phases:
//
//  1. Load (load.go) takes what there is without Kafka: the last round's indexes, the file, or the voter's
//     indexes.
//  2. Build (build.go) adds what the ledgers have read since, from the recent runs or from Kafka. A
//     partition that has caught up is attached: from then on its tap gives live records to the indexes.
//  3. Watch (watch.go) is the only phase in which queries are answered; in the others they wait. It
//     follows retention, closes doubts and removes old marks.
//
// How a round ends decides what the next one keeps:
//
//	cause                          call             the next round               connected readers
//	the topic has grown            cancel           skips load, adds partitions  stay subscribed
//	a ledger has jumped            interrupt        keeps what is of this log    subscribe again
//	a stale table meets a hole     discardStale        starts with nothing          get the whole state
//	a build lost marks it needed   rebuildIfTombstonesLost     starts with nothing          get the whole state
//	a missed schema has arrived    heal             starts with nothing          get the whole state
//
// Growth before the watch has begun counts as an interrupt. And the readers of a mapping subscribe again
// if a new partition has records before it is attached.
//
// # Invariants
//
// Comments in the code refer to these by their numbers. Each ends with tests that fail if it is broken.
//
//  1. The ledger, the index and the cache of an attached partition change under one hold of its lock, in
//     that order. So a reader can go on in the cache exactly where its list ends. No channel or goroutine
//     may come between them. Only a cache that is still being filled is behind, and queries wait for it.
//     TestIndexChangesBeforeTheCache, and the replica's TestNoReaderComesBetweenTapAndCache.
//  2. An index gets the records of a partition in order: from its builder until it is attached, then from
//     its applier. None is missed at the handover. TestRecordsThatArriveDuringTheBuild.
//  3. A jump ends the round under the same hold of the partition's lock. Offsets that a round has given
//     are good only while it lasts, so whoever uses them checks its context afterwards, before anything
//     reaches a client. TestStateModel, TestReadersOfAnEndedGeneration.
//  4. The cached log of a mapping has a deletion for each subject that a key leaves. Only the index knows
//     these, so the log gets no records until the partition is attached. It goes on without the index only
//     where no reader with state follows it: if the mapping's state was refused, and behind the gap of a jump,
//     until detach. TestMappingWaitsForItsIndex.
//  5. The places of an index are never before its last records, or Kafka could lose one of these unnoticed.
//     Keys and rows from a file, a voter or an interrupted round are used only if the ledgers know their
//     places. Keys also need this node's settings, and rows its decoding. TestFilesThatCannotBeUsed,
//     TestIndexOfAVoterWithAnotherLog, TestMappingThatChanges.
//  6. No index keeps a key whose deletion Kafka may have forgotten unread: a stale table that meets a hole
//     starts again with nothing. TestDeletionThatNobodySaw.
//  7. A change that no record shows raises the doubt, and the connected readers of its keys are told to
//     subscribe again. The doubt is there before they can resume. Settings that merely differ between nodes
//     only raise it. TestRetention, TestResyncPointOpensBeforeReadersAreNotified.
//  8. The copy only saves time. If it is damaged, full or slow, records come from Kafka, and no applier
//     ever waits for the disk. Only the runner does, in load, in build and at the end of a round.
//     TestDiskThatFails, TestStoreThatHangs.
//  9. Rows are appended before the indexes that name them are saved. The file has all later rows, or says
//     that it has not (rowfile.Part.Whole). So after a crash the indexes go on without missing a change.
//     TestRowsReachAsFarAsTheSavedIndexes, TestCrashAfterRecordsWereSkipped.
//  10. All indexes together take at most seven eighths of the cache's budget, except while reclaimMemory frees
//     memory. A topic that does not fit has no state, never a part of it. TestStateThatDoesNotFit,
//     TestCacheShrinksForIndexes.
//  11. Whenever Keys stops giving a key as sure, the function of OnKeyLost is called, with that key or with nil.
//     TestOnlyALostKeyIsReported, TestTableThatLagsDecidesNothing, TestUnreadableValuePutsItsRowInDoubt.
//
// # Goroutines
//
// The fields of Service, table, round and index say who writes them, by these names:
//
//	decider   one: Service.Run. Decides which topics have a state, and starts and stops tables
//	runner    one for each table: table.run. Takes its rounds through their phases
//	builder   one for each source during load and build, while the runner waits: round.runBuilders
//	writer    one for each round on a voter, from build on: round.write. Appends, saves and sweeps
//	applier   the goroutine of a Raft group, which calls the taps. It must never wait for Kafka or a disk
//	reader    any goroutine that answers a client or an edge node
//
// Run also starts one goroutine that calls reclaimMemory and compareSettings every few seconds, and one that
// passes on outdated keys. Each round starts one that syncs the file, and one that vouches if the table decides.
//
// # Locks
//
// They are taken in this order, and any may be left out:
//
//  1. Service.freeing
//  2. the replica's: a Catalog holds it, and each lookup of a topic or partition takes it
//  3. Service.mu
//  4. a source's, then those of its mapped partitions in the order of the table's indexes
//  5. index.mu
//
// diskStore.mu is held while the disk works. So it is taken with none of these held, and of these only
// index.mu is taken under it. Under the mutexes of this package's other types no further lock is taken.
//
// In package wsedge, a subscriber's lock comes before all of these: see invalidationQueue. But the locks of its
// hub, and those of the cache, are taken under a partition's, and that of its lost keys under index.mu.
//
// # Files
//
//	which topics   service, topics, topics_untold, reconcile; memory and share: within the budget
//	rounds         table, round; load, load_file, load_voter, load_chunks; build, pull; watch, gap, schemas
//	live records   tap, recent, index; packages keyindex and keytree: the keys, without clock or lock
//	disk           write, save, copy, note; package rowfile: the format
//	resumes        doubt, outdated, settings, revision
//	permissions    permit, vouch, unread
//	readers        query, list, read, rows, fetch, page; peers: for edge nodes; status, unlisted: for operators
//
// # Changing it
//
// Most tests run whole nodes in virtual time, with a fake Kafka and a fake Raft. Begin a new one from
// inShop in shop_test.go. TestStateModel compares random histories with a model, and `make storm` does
// so for clusters with faults. Other releases read the note, the hash of the settings, and the formats of
// keyindex and rowfile; stored_test.go pins the first two.
package state
