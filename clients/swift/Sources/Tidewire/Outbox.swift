import Foundation

/// The publishes of one user, from the call to the answer. When the user changes, the client makes another outbox.
///
/// 1. A publish is stored before it is sent, and so is the time of each attempt: the node looks for repeats there.
/// 2. Only the first publish of each subject is under way, and none until all stored ones have been read.
/// 3. A missing or bad token never empties a stored outbox.
/// 4. The app hears of a refusal only when the store would not send that publish again.
/// 5. A request that may have been written waits for its reply. Its subject goes on when the store knows that.
@Engine
final class Outbox: Rider {
    private static let abandonAfter: Int64 = 7 * 86_400_000  // after its time, a request that nobody listens for is deleted
    private static let pause: TimeInterval = 5  // after a failure that names no time
    private static let storePause: TimeInterval = 1  // after a failure of the store
    private static let loadWait: TimeInterval = 3  // how long a new publish waits for a store that cannot be read

    let refusals: Refusals
    /// Is told when ``pending``, ``hasWork`` or the refusals may have changed.
    var changed: () -> Void = {}

    private let links: Links
    private let userStore: UserStore
    private let replyListeners: ReplyListeners
    private lazy var watches = Watches(links, self)
    private var entries: [OutboxEntry] = []
    private var early: [OutboxEntry] = []  // they get their keys when those in the store are known
    private var calls: [Engine.Job]? = []  // they wait for the first attempt to load
    private var known: Set<OutboxEntry.Key>? = []  // what another load must skip; nil: all is loaded
    private var number: Int?  // of the last key
    private var loadFailure: TidewireError?
    private var backoff = Backoff(from: 0.1, to: 5)
    private var expiry: Alarm?
    private var connectionGeneration = 0  // counts connections
    private var isOver = false

    private var link: Link { links.first }
    private var account: Account { links.account }

    init(_ links: Links, _ userStore: UserStore, _ replyListeners: ReplyListeners) {
        self.replyListeners = replyListeners
        self.links = links
        self.userStore = userStore
        refusals = Refusals(userStore)
    }

    var pending: [Pending] { entries.filter { $0.stage != .new }.map(\.pending) }

    /// Some publish waits to be sent, and is not held back by a pause.
    var hasWork: Bool { (early + entries).contains { !$0.waitsForResume && !$0.isStoredAsSent } }

    // MARK: Loading

    /// Follows the access to the store.
    func start() {
        switch account.access {
        case .opening: break
        case .open: load()
        case .failing(let error): loaded(failure: error)
        case .denied(let error):
            failEarly(error)
            loaded(failure: nil)
        }
    }

    /// Runs a job when the store has answered, and earlier publishes are in it if it works.
    func whenReady(_ job: @escaping Engine.Job) {
        if calls == nil { userStore.whenIdle(job) } else { calls?.append(job) }
    }

    private func load() {
        guard !isOver else { return }
        userStore.use {
            try $0.loadEntries()
        } then: { [self] result in
            guard !isOver else { return }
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
        if case .denied(let error) = account.access { return entry.fail(error.code, error.message) }
        // An app that never listens for replies must not fill its outbox.
        let longAgo = Date().milliseconds - Self.abandonAfter
        for old in entries where old.stage == .awaitingReply && !isAwaited(old) && old.isLate(at: longAgo) { finish(old) }
        guard OutboxEntry.fit(early + entries + [entry]) else {
            return entry.fail(.queueFull, "\(early.count + entries.count) publishes wait: try later")
        }
        entry.isAnonymous = !userStore.exists && account.isNobody
        guard number == nil else { return store(entry) }
        early.append(entry)
        after(Self.loadWait) { [self] in
            whenReady { [self] in
                guard let loadFailure, early.contains(where: { $0 === entry }) else { return }
                entry.fail(loadFailure.code, loadFailure.message)
                remove(entry)
            }
        }
    }

    /// Lets the publishes go that were made during a pause.
    func release() {
        for entry in early + entries { entry.waitsForResume = false }
        advance()
    }

    func withdraw(_ mid: String, then done: @escaping @Engine @Sendable (Bool) -> Void) {
        let named = entries.filter { $0.has(mid) }
        guard !isOver, named.count == 1, let entry = named.first, entry.isBetweenAttempts, entry.tried == nil else {
            return done(false)
        }
        entry.stage = .ending
        userStore.use { [key = entry.key] in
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

    /// Stops using the store and the link. Publishes that have not got to the store fail with `reason`.
    func stop(_ reason: TidewireError) {
        for request in entries where request.isDelivered { finish(request) }  // or its reply would be told again
        isOver = true
        refusals.isOver = true
        expiry?.cancel()
        watches.close()
        links.leave(link, self)
        failEarly(loadFailure ?? reason)
        loaded(failure: nil)
    }

    /// Takes out what this client has stored while it took its user for the owner, or that would go as the owner's.
    func removeForeign() {
        let foreign = entries.filter { !$0.isLoaded && !$0.mayBeWritten }
        entries.removeAll { entry in foreign.contains { $0 === entry } }
        for entry in foreign {
            erase(entry.key) { [userStore] isGone in
                let error = entry.error(isGone ? .otherUser : .uncertain, Account.otherUser.message)
                entry.done(.failure(error))
                userStore.report(error)
            }
        }
    }

    /// The shelf repairs no store that is locked, so this tries again by itself.
    private func erase(_ key: OutboxEntry.Key, then done: @escaping @Engine @Sendable (Bool) -> Void) {
        guard !account.isClosed else { return }
        userStore.run {
            try $0.discard(key)
        } then: { [self] result in
            if result.failure != nil { after(Self.storePause) { self.erase(key) { _ in } } }
            done(result.failure == nil)
        }
    }

    /// Ends the other publishes for their callers, after ``stop(_:)`` and when the store is idle.
    func end(_ reason: TidewireError, areStored: Bool) {
        for entry in entries {
            let code = entry.refusal?.code ?? (entry.mayBeWritten ? .uncertain : reason.code)
            let error = entry.error(areStored ? .stored : code, reason.message)
            entry.done(.failure(error))
            if !areStored && reason.code == .otherUser { userStore.report(error) }
        }
        entries = []
        refusals.unload()
    }

    private func failEarly(_ error: TidewireError) {
        for entry in early { entry.fail(error.code, error.message) }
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
                entry.fail(error.code, error.message)
                return remove(entry)
            }
            entry.stage = .idle
            refusals.replace(by: entry)
            advance()
        }
    }

    private func save(_ entry: OutboxEntry, then: @escaping @Engine @Sendable (TidewireError?) -> Void) {
        userStore.use { [key = entry.key, data = entry.stored] in
            try $0.save(data, as: key)
        } then: {
            then($0.failure)
        }
    }

    // MARK: Sending

    func advance() {
        guard !isOver else { return }
        expire()
        watches.update(entries.filter { $0.stage == .awaitingReply && isAwaited($0) })
        if entries.contains(where: { $0.stage != .new && $0.refusal == nil && !$0.isStoredAsSent }) {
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
        guard let next = entries.filter(\.isBetweenAttempts).compactMap(\.expires).min() else { return }
        // Timers stand still while the device sleeps, so none is trusted for long.
        expiry = after(min(Date(milliseconds: next).timeIntervalSinceNow, 10)) { self.expire() }
    }

    func opened() {
        guard known == nil else { return }
        var subjects = Set<Subject>()
        for entry in entries where !entry.isStoredAsSent && subjects.insert(entry.subject).inserted && entry.stage == .idle
        {
            if !entry.waitsForResume { send(entry) }
        }
    }

    private func send(_ entry: OutboxEntry) {
        guard !isOver, entry.isBetweenAttempts else { return }
        guard !entry.isExpired else { return expire() }
        guard link.isAuthor || entry.isAnonymous else {
            guard userStore.exists else { return refuse(entry, .otherUser, "its author is not logged in any more") }
            return awaitToken(entry, TidewireError(.unauthenticated, "publishes wait for a token of their author"))
        }
        guard entry.size + Link.envelope <= link.maxFrameBytes else {
            return refuse(entry, .tooLarge, "a publish may have \(link.maxFrameBytes - Link.envelope) bytes")
        }
        guard watches.allow(entry) else {
            entry.stage = .idle  // the end of the check advances the outbox
            return
        }
        guard let op = entry.attempt(now: Date().milliseconds, skew: link.skew) else {
            return refuse(entry, .uncertain, "this node cannot look for an earlier attempt: upgrade it")
        }
        entry.stage = .storing
        save(entry) { [self, connectionGeneration] error in
            guard connectionGeneration == self.connectionGeneration else { return }
            guard error == nil, !isOver, !entry.isExpired, link.isAuthor || entry.isAnonymous else {
                entry.undoAttempt()
                return send(entry, after: Self.storePause)
            }
            entry.stage = .sent
            link.ask(op) { try self.answered(entry, $0) }
        }
    }

    private func send(_ entry: OutboxEntry, after wait: TimeInterval) {
        entry.stage = .waiting
        link.later(wait) { self.send(entry) }
        expire()
    }

    private func awaitToken(_ entry: OutboxEntry, _ error: TidewireError) {
        userStore.report(error)
        link.renew()
        send(entry, after: Self.pause)
    }

    private func answered(_ entry: OutboxEntry, _ answer: Op) throws {
        if answer.kind == "acked" {
            guard entry.reply == nil else { return awaitReply(entry) }
            guard let partition = answer["partition"]?.integer, let offset = answer["offset"]?.integer else {
                throw Malformed("the place of a record")
            }
            let acked = Acked(
                mid: entry.mid, partition: partition, offset: offset, position: try answer["pos"].map(Position.init),
                isDuplicate: answer.flag("duplicate") == true)
            entry.done(.success(acked))
            userStore.use { [key = entry.key] in try $0.discard(key) }
            return remove(entry)
        }
        let error = answer.error
        if error.code != .unavailable { entry.undoAttempt() }
        if let wait = answer.retryAfter { return send(entry, after: wait) }
        if error.code == .unauthenticated && account.tokens.exist { return awaitToken(entry, error) }
        refuse(entry, error.code, error.message)
    }

    private func refuse(_ entry: OutboxEntry, _ code: TidewireError.Code, _ message: String) {
        guard !isOver else { return }
        let error = entry.error(entry.mayBeWritten ? .uncertain : code, message)
        if code == .uncertain { entry.tried = nil }  // a repeat that named these attempts would be refused too
        if entry.reply != nil && entry.until == nil && error.code == .uncertain { return awaitReply(entry) }
        entry.stage = .ending
        entry.refusal = error
        userStore.use { [key = entry.key, data = entry.stored, brief = entry.storedWithoutMessage] in
            try $0.markRefused(key, as: data, orAs: brief)
        } then: { [self] result in
            guard result.failure == nil else {
                after(Self.storePause) { self.refuse(entry, code, message) }
                return
            }
            entry.done(.failure(error))
            userStore.report(error)
            if entry.reply != nil && entry.caller == nil { replyListeners.deliver(.failure(error), of: entry, in: self) }
            refusals.add(entry)
            remove(entry)
        }
    }

    private func remove(_ entry: OutboxEntry) {
        entry.stage = .ending
        early.removeAll { $0 === entry }
        entries.removeAll { $0 === entry }
        advance()
    }

    func broke(closeCode: Int?) {
        connectionGeneration += 1
        let largest = entries.filter { $0.stage == .sent }.max { $0.size < $1.size }
        for entry in entries where entry.stage != .new && entry.stage != .ending && entry.until == nil {
            if entry.stage == .storing { entry.undoAttempt() }
            entry.stage = .idle
        }
        // A proxy may have a lower limit than the node. That publish would block the others for ever.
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
        userStore.use { [key = request.key, data = request.stored] in
            try $0.markSent(key, as: data)
        } then: { [self] result in
            request.isStoredAsSent = result.failure == nil
            if !request.isStoredAsSent { after(Self.storePause) { self.markSent(request) } }
            advance()  // a full store must not keep the replies away, which would make room
        }
    }

    private func isAwaited(_ request: OutboxEntry) -> Bool { request.caller != nil || !replyListeners.listeners.isEmpty }

    /// The request stays until its receiver calls ``finish(_:)`` or ``leave(_:hasReply:)``.
    func replied(_ request: OutboxEntry, _ reply: Message) {
        request.stage = .delivering
        request.isDelivered = request.caller != nil
        if let caller = request.caller {
            caller.give(reply)
        } else {
            replyListeners.deliver(.success(reply), of: request, in: self)
        }
    }

    /// Returns whether a listener may still hear of a request, which could be the previous user's by now.
    func markDelivered(_ request: OutboxEntry) -> Bool {
        if !isOver { request.isDelivered = true }
        return !isOver
    }

    /// The reply cannot be read, or has not come in time.
    func missed(_ request: OutboxEntry, _ code: TidewireError.Code, _ message: String) {
        guard request.stage != .ending else { return }
        refuse(request, code, message)
        advance()
    }

    /// Deletes a request whose reply is no longer needed.
    func finish(_ request: OutboxEntry) {
        guard !isOver, request.stage != .ending else { return }
        userStore.use { [key = request.key] in try $0.discard(key) }
        remove(request)
    }

    /// A caller waits no longer. If it has not got the reply, listeners will.
    func leave(_ caller: UUID, hasReply: Bool) {
        guard let request = (early + entries).first(where: { $0.caller?.id == caller }) else { return }
        guard !hasReply else { return finish(request) }
        request.caller = nil
        request.isDelivered = false
        if request.stage == .delivering { request.stage = .awaitingReply }
        advance()
    }

    /// Looks again for the replies that a listener has left behind.
    func listenerLeft() {
        for request in entries where request.stage == .delivering && request.caller == nil { request.stage = .awaitingReply }
    }
}
