import Foundation

/// Queues, sends and retries the publishes of one user. When the user changes, the client makes a new outbox.
///
/// 1. A publish is stored before it is sent, and so is the time of each attempt. The node needs these times to search
///    Kafka for a duplicate.
/// 2. ``Pipelining`` decides which publishes of a subject are in flight, apart from those of `sendBehind`. None is sent
///    until all stored ones have been read.
/// 3. A stored publish is never dropped for a missing or bad token.
/// 4. The app learns of a refusal only once it is stored, so that a restart cannot send that publish again.
/// 5. A request that may have been written waits for its reply. The next publish to its subject is sent once the
///    request is stored as sent.
/// 6. A request with `after` blocks its subject until the earlier request is answered or has ended.
/// 7. A publish also blocks its subject while it waits for the start of an earlier subscription.
/// 8. A publish that is made while the token seems to be another user's stays in memory until a node has answered.
/// 9. Each failure is reported as an error of the client, unless the publish stays stored or the app has deleted it.
@Engine
final class Outbox: Rider {
    // A request that nobody listens for is deleted this many milliseconds after its deadline.
    private static let abandonAfter: Int64 = 7 * 86_400_000
    private static let pause: TimeInterval = 5  // A retry waits this long if the failure names no delay.
    private static let storePause: TimeInterval = 1  // A retry waits this long after the store has failed.
    private static let loadWait: TimeInterval = 3  // A new publish waits this long for a store that cannot be read.
    // Topics have no common order, so the row that permits a request with `after` may reach the node after the reply to
    // the earlier one.
    private static let forbiddenPauses: [TimeInterval] = [0.05, 0.2, 0.8, 3.2]

    static let userChanged = TidewireError(.otherUser, "the user has changed before the answer")

    let refusals: Refusals
    /// It is called when ``pending``, ``hasWork`` or the refusals may have changed.
    var changed: () -> Void = {}
    /// These entries wait for a node to name their author.
    var heldBack: [(entry: OutboxEntry, author: Identity)] = []
    /// The client is closed, but still sends what has waited for subscriptions.
    var isClosing = false

    private let links: Links
    private let userStore: UserStore
    private let replyListeners: ReplyListeners
    private lazy var watches = Watches(links, self)
    private var entries: [OutboxEntry] = []
    private var early: [OutboxEntry] = []  // These entries get their keys once the stored keys are known.
    private var calls: [Engine.Job]? = []  // These jobs wait for the first attempt to load the store.
    // The next load skips these keys. It is nil once all entries are loaded.
    private var known: Set<OutboxEntry.Key>? = []
    private var number: Int?  // This is the sequence number in the newest key.
    private var loadGeneration = 0  // This counter rises whenever the loads under way become outdated.
    private var loadFailure: TidewireError?
    private var backoff = Backoff(from: 0.1, to: 5)
    private var expiry: Alarm?
    private var connectionGeneration = 0  // This counter rises whenever a connection ends.
    private var isOver = false

    private var all: [OutboxEntry] { entries + early + heldBack.map(\.entry) }
    private var link: Link { links.first }
    private var account: Account { links.account }

    init(_ links: Links, _ userStore: UserStore, _ replyListeners: ReplyListeners) {
        self.replyListeners = replyListeners
        self.links = links
        self.userStore = userStore
        refusals = Refusals(userStore)
    }

    var pending: [Pending] { account.awaitsNode ? [] : entries.filter { $0.stage != .new }.map(\.pending) }
    var refused: [Refused] { account.awaitsNode ? [] : refusals.all }

    /// At least one publish waits to be sent, apart from those that wait for the end of a pause. One that waits with
    /// `after` counts too, because the earlier request may be answered at any moment.
    var hasWork: Bool { all.contains { !$0.isStoredAsSent && !$0.waitsForResume } }

    /// The client is connected, and a publish waits for the start of a subscription.
    var isDelayed: Bool {
        link.isReady && (entries + early).contains { !$0.mayBeWritten && links.starts.mustWait($0.wait) }
    }

    /// Returns the entries that are not sent yet, and do not wait for a reply by themselves or behind another one.
    private func unblocked(_ candidates: [OutboxEntry]) -> [OutboxEntry] {
        guard candidates.contains(where: { $0.earlierMid != nil }) else {
            return candidates.filter { !$0.isStoredAsSent }
        }
        var unanswered = Set<String>()
        var blocked = Set<Subject>()
        var result: [OutboxEntry] = []
        for entry in candidates {
            if let mid = entry.earlierMid, entry.until == nil, unanswered.contains(mid) {
                blocked.insert(entry.subject)
            }
            if !entry.isAnswered { unanswered.insert(entry.mid) }
            if !entry.isStoredAsSent && !blocked.contains(entry.subject) { result.append(entry) }
        }
        return result
    }

    // MARK: Loading

    /// Reacts to the current access to the store.
    func start() {
        guard !account.awaitsNode else { return advance() }
        switch account.access {
        case .opening: break
        case .open: load()
        case .failing(let error): loaded(failure: error)
        case .denied(let error):
            failEarly(error)
            loaded(failure: nil)
        }
    }

    /// Is called when older entries move into the store, or the client stops using the store. In the latter case only
    /// this client's publishes go on, in memory.
    func reload() {
        if !userStore.exists {
            entries.removeAll(where: \.isLoaded)
            refusals.unload()
            for key in entries.map(\.key) { userStore.note { try? $0.discard(key) } }
        }
        known = (known ?? []).union(entries.map(\.key) + refusals.keys)
        loadGeneration += 1
        start()
    }

    /// Runs a job after the first attempt to load, and after the writes that are queued by then.
    func whenReady(_ job: @escaping Engine.Job) {
        if calls == nil { userStore.whenIdle(job) } else { calls?.append(job) }
    }

    private func load() {
        guard !isOver else { return }
        userStore.use(forOutbox: true) {
            try $0.loadEntries()
        } then: { [self, loadGeneration] result in
            guard !isOver, loadGeneration == self.loadGeneration else { return }
            var failure = result.failure
            if case .success(let found) = result {
                number = max(number ?? 0, found?.lastNumber ?? 0)
                adopt(found?.items ?? [:])
                failure = found?.failure
                if let failure, failure != loadFailure { userStore.report(failure) }
                for entry in early { store(entry) }
                early = []
            }
            if failure == nil { known = nil } else { after(backoff.next()) { self.load() } }
            loaded(failure: failure)
        }
    }

    private func adopt(_ items: [String: Data]) {
        for (name, data) in items.sorted(by: { $0.key < $1.key }) {
            guard let key = OutboxEntry.Key(name: name), known?.insert(key).inserted == true else { continue }
            guard let entry = try? OutboxEntry(stored: data, key: key),
                entry.refusal != nil || name == (entry.isStoredAsSent ? key.wait : key.out)
            else {
                userStore.report(TidewireError(.storage, "the stored publish \(name) is broken, and is left alone"))
                continue
            }
            if entry.refusal == nil { entries.append(entry) } else { refusals.add(entry) }
        }
        entries.sort { $0.key < $1.key }
        for entry in entries where entry.stage != .new { refusals.replace(by: entry) }
    }

    private func loaded(failure: TidewireError?) {
        loadFailure = failure
        for call in calls ?? [] { userStore.whenIdle(call) }
        calls = nil
        advance()
    }

    // MARK: Calls of the app

    func add(_ entry: OutboxEntry) {
        if case .denied(let error) = account.access, !account.awaitsNode { return fail(entry, error) }
        // Requests that nobody listens for are dropped, so that they cannot fill the outbox.
        let longAgo = Date().milliseconds - Self.abandonAfter
        for old in entries where old.stage == .awaitingReply && !hasReceiver(old) && old.isLate(at: longAgo) {
            finish(old)
            guard old.replyMilliseconds == 0 else { continue }
            fail(old, TidewireError(.uncertain, "nobody has listened for the end of the request"))
        }
        guard entry.size <= OutboxEntry.maxBytes else {
            return fail(entry, TidewireError(.tooLarge, "a publish may have at most \(OutboxEntry.maxBytes) bytes"))
        }
        guard OutboxEntry.fit(all + [entry]) else {
            return fail(entry, TidewireError(.queueFull, "\(all.count) publishes wait: try later"))
        }
        entry.isAnonymous = !userStore.exists && account.isNobody
        guard account.awaitsNode else { return admit(entry) }
        heldBack.append((entry, account.current))
        advance()
    }

    /// Fails a publish that does not reach ``refused``. It is reported too, because its caller may not wait for it.
    func fail(_ entry: OutboxEntry, _ reason: TidewireError) {
        let error = entry.error(reason.code, reason.message)
        entry.done(.failure(error))
        if error.code != .aborted && !entry.isFromErrorLoop { userStore.report(error) }
    }

    /// Stores the entries that were held back for the user whom a node has named, and fails the others.
    func admitHeldBack() {
        let held = heldBack
        heldBack = []
        for (entry, author) in held {
            let isAuthor = !account.isLocked && author.isSame(as: account.current)
            if isAuthor { admit(entry) } else { fail(entry, Self.userChanged) }
        }
        if !held.isEmpty { advance() }
    }

    /// Fails some of the entries that are held back, and returns whether there were any.
    @discardableResult
    func failHeldBack(_ error: TidewireError, where which: (OutboxEntry) -> Bool) -> Bool {
        let failed = heldBack.map(\.entry).filter(which)
        heldBack.removeAll { held in failed.contains { $0 === held.entry } }
        for entry in failed { fail(entry, error) }
        return !failed.isEmpty
    }

    private func admit(_ entry: OutboxEntry) {
        guard number == nil else { return store(entry) }
        early.append(entry)
        after(Self.loadWait) { [self] in
            whenReady { [self] in
                guard let loadFailure, early.contains(where: { $0 === entry }) else { return }
                fail(entry, loadFailure)
                remove(entry)
            }
        }
    }

    /// Allows the publishes that were made during a pause to be sent.
    func release() {
        for entry in all { entry.waitsForResume = false }
        advance()
    }

    func withdraw(_ mid: String, then done: @escaping @Engine @Sendable (Bool) -> Void) {
        if failHeldBack(TidewireError(.aborted, "the publish was withdrawn"), where: { $0.has(mid) }) {
            return done(true)
        }
        let named = entries.filter { $0.has(mid) && !account.awaitsNode }
        guard !isOver, named.count == 1, let entry = named.first, entry.isBetweenAttempts, entry.tried == nil else {
            return done(false)
        }
        entry.stage = .ending
        userStore.use(forOutbox: true) { [key = entry.key] in
            try $0.remove(key)
        } then: { [self] result in
            if result.failure == nil {
                entry.fail(.aborted, "the publish was withdrawn")
                remove(entry)
            } else {
                entry.stage = .idle
                advance()
            }
            done(result.failure == nil)
        }
    }

    /// Deletes a refused publish, and gives up a request that is sent or has no caller. One that the app has just made
    /// again with the id of a refused one is neither, so it survives.
    func dismiss(_ mid: String, then done: @escaping @Engine @Sendable (TidewireError?) -> Void) {
        guard !account.awaitsNode else { return done(nil) }
        let named = entries.filter { $0.has(mid) && $0.reply != nil && $0.stage != .new && $0.stage != .ending }
        for request in named where !isOver && (request.until != nil || request.caller == nil) {
            request.fail(.uncertain, "the request was dismissed")
            finish(request)
        }
        refusals.dismiss(mid, then: done)
    }

    /// Stops using the store and the connection. Publishes that have not reached the store fail with `reason`.
    func stop(_ reason: TidewireError) {
        // Otherwise the next client would deliver their replies again.
        for request in entries where request.isDelivered { finish(request) }
        isOver = true
        refusals.isOver = true
        expiry?.cancel()
        watches.close()
        links.leave(link, self)
        failEarly(loadFailure ?? reason)
        loaded(failure: nil)
    }

    /// Deletes and fails the publishes of a user who is not the owner, because they would be sent in the owner's name.
    func removeForeign() {
        let foreign = entries.filter { !$0.isLoaded && !$0.mayBeWritten }
        entries.removeAll { entry in foreign.contains { $0 === entry } }
        for entry in foreign {
            erase(entry.key) { [self] isGone in
                fail(entry, TidewireError(isGone ? .otherUser : .uncertain, Account.otherUser.message))
            }
        }
    }

    /// ``UserStore`` does not repair a locked store, so this function retries by itself.
    private func erase(_ key: OutboxEntry.Key, then done: @escaping @Engine @Sendable (Bool) -> Void) {
        guard !account.isClosed else { return }
        userStore.run {
            try $0.discard(key)
        } then: { [self] result in
            if result.failure != nil { after(Self.storePause) { self.erase(key) { _ in } } }
            done(result.failure == nil)
        }
    }

    /// Fails the calls that still wait. Call it after ``stop(_:)``, when the store is idle.
    func end(_ reason: TidewireError, areStored: Bool) {
        for entry in entries {
            let code = entry.refusal?.code ?? (entry.mayBeWritten ? .uncertain : reason.code)
            if areStored {
                entry.fail(.stored, reason.message)
            } else if userStore.exists {
                entry.fail(code, reason.message)  // The app has deleted it with a logout, so nothing is reported.
            } else {
                fail(entry, TidewireError(code, reason.message))
            }
        }
        entries = []
        refusals.unload()
    }

    private func failEarly(_ error: TidewireError) {
        for entry in early { fail(entry, error) }
        early = []
    }

    private func store(_ entry: OutboxEntry) {
        let next = (number ?? 0) + 1
        number = next
        entry.key = OutboxEntry.Key(number: next)
        entry.tried = refusals.attempts(before: entry)
        known?.insert(entry.key)
        entries.append(entry)
        save(entry) { [self] error in
            if let error {
                fail(entry, error)
                return remove(entry)
            }
            entry.stage = .idle
            refusals.replace(by: entry)
            advance()
        }
    }

    private func save(_ entry: OutboxEntry, then: @escaping @Engine @Sendable (TidewireError?) -> Void) {
        userStore.use(forOutbox: true) { [key = entry.key, data = entry.stored] in
            try $0.save(data, as: key)
        } then: {
            then($0.failure)
        }
    }

    // MARK: Sending

    func advance() {
        guard !isOver else { return }
        expire()
        let needed = Set(entries.compactMap(\.earlierMid))
        let sent = entries.filter { $0.stage == .awaitingReply }
        watches.update(sent.filter { hasReceiver($0) || (!$0.isAnswered && needed.contains($0.mid)) })
        let hasUnsent = entries.contains { $0.stage != .new && $0.refusal == nil && !$0.isStoredAsSent }
        if hasUnsent || !heldBack.isEmpty {
            link.add(self)
        } else {
            links.leave(link, self)
        }
        changed()
    }

    private func expire() {
        expiry?.cancel()
        guard !isOver else { return }
        for entry in entries where entry.isBetweenAttempts && entry.isExpired {
            refuse(entry, .expired, "the publish has expired before it was answered")
        }
        failHeldBack(TidewireError(.expired, "the publish has expired before it was answered")) { $0.isExpired }
        let expiring = entries.filter(\.isBetweenAttempts) + heldBack.map(\.entry)
        guard let next = expiring.compactMap(\.expires).min() else { return }
        // Timers do not run while the device sleeps, so the wait is capped.
        expiry = after(min(Date(milliseconds: next).timeIntervalSinceNow, 10)) { self.expire() }
    }

    func opened() {
        guard known == nil else { return }
        link.pipelining.select(from: unblocked(entries)) { send($0) }
    }

    /// Returns the entries of the same subject that must be written before this one.
    private func queue(before entry: OutboxEntry) -> [OutboxEntry] {
        entries.prefix { $0 !== entry }.filter { $0.subject == entry.subject && !$0.isStoredAsSent }
    }

    private func send(_ entry: OutboxEntry, isOvertaking: Bool = false) {
        guard !isOver, entry.stage == .idle else { return }
        guard !entry.isExpired else { return expire() }
        guard link.isAuthor || entry.isAnonymous else {
            guard userStore.exists else { return refuse(entry, .otherUser, "its author is not logged in any more") }
            return awaitToken(entry, TidewireError(.unauthenticated, "publishes wait for a token of their author"))
        }
        guard !entry.isOvertaken else {
            return refuse(entry, .unavailable, "a later publish was sent, so a retry could change their order")
        }
        guard entry.size + Link.envelope <= link.maxFrameBytes else {
            return refuse(entry, .tooLarge, "a publish may have \(link.maxFrameBytes - Link.envelope) bytes")
        }
        // The outbox advances again when the permission check or the wait ends.
        guard watches.allow(entry), !links.starts.mustWait(entry.wait) else { return }
        guard let skew = link.skew else {
            return refuse(entry, .unavailable, "the node is too old to recognise a retry: upgrade it")
        }
        let deadline = link.pipelining.isOffered ? entry.expires.map { "\($0 + skew)" } : nil
        let op = entry.attempt(sent: Date().milliseconds + skew) + [("expires", deadline)]
        entry.stage = .storing
        save(entry) { [self, connectionGeneration] error in
            guard connectionGeneration == self.connectionGeneration, entry.stage != .ending else { return }
            guard error == nil, !isOver, !entry.isExpired, link.isAuthor || entry.isAnonymous else {
                entry.undoAttempt()
                return send(entry, after: Self.storePause)
            }
            // An earlier publish may have failed while the attempt was stored.
            let earlier = isOvertaking ? [] : queue(before: entry)
            let mayFollow = link.pipelining.isPipelined(entry.subject) && earlier.allSatisfy { $0.stage == .sent }
            guard earlier.isEmpty || mayFollow else {
                entry.undoAttempt()
                entry.stage = .idle
                return advance()
            }
            transmit(entry, as: op + [("follows", earlier.last.map { "\($0.opID)" })])
        }
    }

    private func transmit(_ entry: OutboxEntry, as op: JSON.Fields) {
        let (pipelining, sentAt) = (link.pipelining, uptime())
        entry.stage = .sent
        entry.opID = link.ask(op) { answer in
            pipelining.answered(entry, isAcked: answer.kind == "acked", roundTrip: uptime() - sentAt)
            try self.answered(entry, answer)
        }
        pipelining.sent(entry)
        if isClosing && !userStore.exists { sendBehind(entry) }
    }

    /// Sends a subject's next publish before the answer, since no store keeps it. The node keeps their order.
    private func sendBehind(_ previous: OutboxEntry) {
        let later = entries.drop { $0 !== previous }.dropFirst()
        let next = later.first { $0.subject == previous.subject && $0.stage != .ending && !$0.isExpired }
        guard let next, next.reply == nil, next.stage == .idle, !next.waitsForResume else { return }
        for earlier in queue(before: next) { earlier.isOvertaken = true }
        send(next, isOvertaking: true)
    }

    private func send(_ entry: OutboxEntry, after wait: TimeInterval) {
        entry.stage = .waiting
        link.later(wait) { [self] in
            guard entry.stage == .waiting else { return }
            entry.stage = .idle
            advance()
        }
        expire()
    }

    private func awaitToken(_ entry: OutboxEntry, _ error: TidewireError) {
        userStore.report(error)
        link.renew()
        send(entry, after: Self.pause)
    }

    private func answered(_ entry: OutboxEntry, _ answer: Op) throws {
        guard entry.stage != .ending else { return }  // The app has dismissed it.
        if answer.kind == "acked" {
            guard entry.reply == nil else { return awaitReply(entry) }
            guard let partition = answer["partition"]?.integer, let offset = answer["offset"]?.integer else {
                throw Malformed("the place of a record")
            }
            let acked = Acked(
                mid: entry.mid, partition: partition, offset: offset, position: try answer["pos"].map(Position.init),
                isDuplicate: answer.flag("duplicate") == true)
            entry.done(.success(acked))
            userStore.use(forOutbox: true) { [key = entry.key] in try $0.discard(key) }
            return remove(entry)
        }
        let error = answer.error
        if error.code != .unavailable { entry.undoAttempt() }
        if error.code.rawValue == "skipped" {
            entry.stage = .idle
            return advance()
        }
        if let wait = answer.retryAfter { return send(entry, after: wait) }
        if error.code == .unauthenticated && account.tokens.exist { return awaitToken(entry, error) }
        if error.code == .forbidden && entry.earlierMid != nil && entry.forbiddenRetries < Self.forbiddenPauses.count {
            entry.forbiddenRetries += 1
            return send(entry, after: Self.forbiddenPauses[entry.forbiddenRetries - 1])
        }
        refuse(entry, error.code, error.message)
    }

    private func refuse(_ entry: OutboxEntry, _ code: TidewireError.Code, _ message: String) {
        guard !isOver else { return }
        let error = entry.error(entry.mayBeWritten ? .uncertain : code, message)
        // The node cannot check these attempts, so it would also refuse a retry that lists them.
        if code == .uncertain { entry.tried = nil }
        if entry.reply != nil && entry.until == nil && error.code == .uncertain {
            entry.replyMilliseconds = 0
            return awaitReply(entry)
        }
        entry.stage = .ending
        entry.refusal = error
        userStore.use(forOutbox: true) { [key = entry.key, data = entry.stored, brief = entry.storedWithoutMessage] in
            try $0.markRefused(key, as: data, orAs: brief)
        } then: { [self] result in
            guard result.failure == nil else {
                after(Self.storePause) { self.refuse(entry, code, message) }
                return
            }
            entry.done(.failure(error))
            // While the token seems to be another user's, a stored refusal stays hidden until its author returns.
            if !account.awaitsNode || !userStore.exists { userStore.report(error) }
            if entry.reply != nil && entry.caller == nil {
                replyListeners.deliver(.failure(error), of: entry, in: self)
            }
            refusals.add(entry)
            remove(entry)
        }
    }

    private func remove(_ entry: OutboxEntry) {
        entry.stage = .ending
        early.removeAll { $0 === entry }
        entries.removeAll { $0 === entry }
        let hasQueue = entries.contains { $0.subject == entry.subject && !$0.isStoredAsSent }
        if !hasQueue { link.pipelining.forget(entry.subject) }
        advance()
    }

    func broke(closeCode: Int?) {
        connectionGeneration += 1
        let largest = entries.filter { $0.stage == .sent }.max { $0.size < $1.size }
        for entry in entries where entry.stage != .new && entry.stage != .ending && entry.until == nil {
            if entry.stage == .storing { entry.undoAttempt() }
            entry.stage = .idle
        }
        // A proxy may have a lower frame limit than the node. Unless it is refused, the oversized publish would close
        // every new connection and block the others.
        if let closeCode, let largest, closeCode == 1009 || closeCode == 1007 {
            largest.undoAttempt()
            refuse(largest, .tooLarge, "the connection was closed with \(closeCode) for this publish")
        }
        expire()
    }

    // MARK: Requests that are sent

    private func awaitReply(_ request: OutboxEntry) {
        request.stage = .awaitingReply
        request.until = Date().milliseconds + request.replyMilliseconds
        markSent(request)
    }

    private func markSent(_ request: OutboxEntry) {
        guard !isOver, request.stage != .ending else { return }
        userStore.use(forOutbox: true) { [key = request.key, data = request.stored] in
            try $0.markSent(key, as: data)
        } then: { [self] result in
            request.isStoredAsSent = result.failure == nil
            if !request.isStoredAsSent { after(Self.storePause) { self.markSent(request) } }
            // Replies are watched even if the write failed, because receiving them frees space in a full store.
            advance()
        }
    }

    private func hasReceiver(_ request: OutboxEntry) -> Bool {
        request.caller != nil || !replyListeners.listeners.isEmpty
    }

    /// Delivers a reply. The request stays until the receiver calls ``finish(_:)`` or ``leave(_:hasReply:)``.
    func replied(_ request: OutboxEntry, _ reply: Message) {
        request.isAnswered = true
        guard hasReceiver(request) else { return }
        request.stage = .delivering
        request.isDelivered = request.caller != nil
        if let caller = request.caller {
            caller.give(reply)
        } else {
            replyListeners.deliver(.success(reply), of: request, in: self)
        }
    }

    /// Marks a reply as delivered. Returns false if the listener must not get it, because the client is closed or its
    /// user has changed.
    func markDelivered(_ request: OutboxEntry) -> Bool {
        if account.awaitsNode && request.stage == .delivering { request.stage = .awaitingReply }
        guard !isOver && !account.awaitsNode else { return false }
        request.isDelivered = true
        return true
    }

    /// Is called when the reply cannot be read, or has not come in time.
    func missed(_ request: OutboxEntry, _ code: TidewireError.Code, _ message: String) {
        guard request.stage != .ending else { return }
        refuse(request, code, message)
        advance()
    }

    func limited(_ subject: Subject, isTemporary: Bool) { watches.limited(subject, isTemporary: isTemporary) }

    /// Is called when the permission check was refused with `limit`, and is tried again.
    func checkLimited() {
        for entry in unblocked(entries) where entry.reply != nil && entry.isBetweenAttempts {
            let since = entry.limitedSince ?? uptime()
            entry.limitedSince = since
            if Int64((uptime() - since) * 1000) >= entry.replyMilliseconds { giveUp(entry) }
        }
    }

    /// Ends a request for which no subscription was free in its time.
    func giveUp(_ request: OutboxEntry) {
        let reply = request.reply?.text ?? ""
        missed(request, .limit, "cannot read the reply at \(reply) in its time: the limit of subscriptions is reached")
    }

    /// Deletes a request whose reply is no longer needed.
    func finish(_ request: OutboxEntry) {
        guard !isOver, request.stage != .ending else { return }
        userStore.use(forOutbox: true) { [key = request.key] in try $0.discard(key) }
        remove(request)
    }

    /// Is called when a caller stops waiting. If it has not received the reply, the listeners will.
    func leave(_ caller: UUID, hasReply: Bool) {
        guard let request = all.first(where: { $0.caller?.id == caller }) else { return }
        guard !hasReply else { return finish(request) }
        request.caller = nil
        request.isDelivered = false
        if request.stage == .delivering { request.stage = .awaitingReply }
        advance()
    }

    /// Watches again for the replies that a listener did not take before it left.
    func listenerLeft() {
        for request in entries where request.stage == .delivering && request.caller == nil {
            request.stage = .awaitingReply
        }
    }
}
