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
    private static let unheard: Int64 = 7 * 86_400_000  // after its time, a request that nobody listens for is deleted
    private static let pause: TimeInterval = 5  // after a failure that names no time
    private static let storePause: TimeInterval = 1  // after a failure of the store
    private static let loadWait: TimeInterval = 3  // how long a new publish waits for a store that cannot be read

    let refusals: Refusals
    /// Is told when ``pending``, ``hasWork`` or the refusals may have changed.
    var changed: () -> Void = {}

    private let links: Links
    private let shelf: Shelf
    private let audience: Audience
    private lazy var watches = Watches(links, self)
    private var letters: [Letter] = []
    private var early: [Letter] = []  // they get their keys when those in the store are known
    private var calls: [Engine.Job]? = []  // they wait for the first attempt to load
    private var known: Set<Letter.Key>? = []  // what another load must skip; nil: all is loaded
    private var number: Int?  // of the last key
    private var loadFailure: TidewireError?
    private var backoff = Backoff(from: 0.1, to: 5)
    private var expiry: Alarm?
    private var turn = 0  // counts connections
    private var isOver = false

    private var link: Link { links.first }
    private var account: Account { links.account }

    init(_ links: Links, _ shelf: Shelf, _ audience: Audience) {
        self.audience = audience
        self.links = links
        self.shelf = shelf
        refusals = Refusals(shelf)
    }

    var pending: [Pending] { letters.filter { $0.stage != .new }.map(\.pending) }

    /// Some publish waits to be sent, and is not held back by a pause.
    var hasWork: Bool { (early + letters).contains { !$0.isHeld && !$0.isMoved } }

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
        if calls == nil { shelf.whenIdle(job) } else { calls?.append(job) }
    }

    private func load() {
        guard !isOver else { return }
        shelf.use {
            try $0.loadLetters()
        } then: { [self] result in
            guard !isOver else { return }
            var failure = result.failure
            if case .success(let found) = result {
                number = max(number ?? 0, found?.lastNumber ?? 0)
                adopt(found?.entries ?? [:])
                failure = found?.failure
                if let failure, failure != loadFailure { shelf.report(failure) }
                for letter in early { store(letter) }
                early = []
            }
            if failure == nil { known = nil } else { after(backoff.next()) { self.load() } }
            loaded(failure: failure)
        }
    }

    private func adopt(_ entries: [String: Data]) {
        for (name, data) in entries.sorted(by: { $0.key < $1.key }) {
            guard let key = Letter.Key(name: name), known?.insert(key).inserted == true else { continue }
            guard let letter = try? Letter(stored: data, key: key),
                letter.refusal != nil || name == (letter.isMoved ? key.wait : key.out)
            else {
                shelf.report(TidewireError(.storage, "the stored publish \(name) is broken, and is left alone"))
                continue
            }
            if letter.refusal == nil { letters.append(letter) } else { refusals.add(letter) }
        }
        letters.sort { $0.key < $1.key }
        for letter in letters where letter.stage != .new { refusals.replace(by: letter) }
    }

    private func loaded(failure: TidewireError?) {
        loadFailure = failure
        for call in calls ?? [] { shelf.whenIdle(call) }
        calls = nil
        advance()
    }

    // MARK: Calls of the app

    func add(_ letter: Letter) {
        if case .denied(let error) = account.access { return letter.fail(error.code, error.message) }
        // An app that never listens for replies must not fill its outbox.
        let longAgo = Date().milliseconds - Self.unheard
        for old in letters where old.stage == .asked && !isAwaited(old) && old.isLate(at: longAgo) { finish(old) }
        guard Letter.fit(early + letters + [letter]) else {
            return letter.fail(.queueFull, "\(early.count + letters.count) publishes wait: try later")
        }
        letter.isAnonymous = !shelf.exists && account.isNobody
        guard number == nil else { return store(letter) }
        early.append(letter)
        after(Self.loadWait) { [self] in
            whenReady { [self] in
                guard let loadFailure, early.contains(where: { $0 === letter }) else { return }
                letter.fail(loadFailure.code, loadFailure.message)
                remove(letter)
            }
        }
    }

    /// Lets the publishes go that were made during a pause.
    func release() {
        for letter in early + letters { letter.isHeld = false }
        advance()
    }

    func withdraw(_ mid: String, then done: @escaping @Engine @Sendable (Bool) -> Void) {
        let named = letters.filter { $0.has(mid) }
        guard !isOver, named.count == 1, let letter = named.first, letter.isResting, letter.tried == nil else {
            return done(false)
        }
        letter.stage = .leaving
        shelf.use { [key = letter.key] in
            try $0.remove(key)
        } then: { [self] result in
            if result.failure == nil {
                letter.fail(.aborted, "the publish was withdrawn")
                remove(letter)
            } else {
                letter.stage = .idle
                advance()
            }
            done(result.failure == nil)
        }
    }

    /// Stops using the store and the link. Publishes that have not got to the store fail with `reason`.
    func stop(_ reason: TidewireError) {
        for request in letters where request.isHandedOver { finish(request) }  // or its reply would be told again
        isOver = true
        refusals.isOver = true
        expiry?.cancel()
        watches.close()
        links.leave(link, self)
        failEarly(loadFailure ?? reason)
        loaded(failure: nil)
    }

    /// Takes out what this client has stored while it took its user for the owner, or that would go as the owner's.
    func retract() {
        let strays = letters.filter { !$0.isLoaded && !$0.mayBeWritten }
        letters.removeAll { letter in strays.contains { $0 === letter } }
        for letter in strays {
            erase(letter.key) { [shelf] isGone in
                let error = letter.error(isGone ? .otherUser : .uncertain, Account.otherUser.message)
                letter.done(.failure(error))
                shelf.report(error)
            }
        }
    }

    /// The shelf repairs no store that is locked, so this tries again by itself.
    private func erase(_ key: Letter.Key, then done: @escaping @Engine @Sendable (Bool) -> Void) {
        guard !account.isClosed else { return }
        shelf.run {
            try $0.discard(key)
        } then: { [self] result in
            if result.failure != nil { after(Self.storePause) { self.erase(key) { _ in } } }
            done(result.failure == nil)
        }
    }

    /// Ends the other publishes for their callers, after ``stop(_:)`` and when the store is idle.
    func end(_ reason: TidewireError, areStored: Bool) {
        for letter in letters {
            let code = letter.refusal?.code ?? (letter.mayBeWritten ? .uncertain : reason.code)
            let error = letter.error(areStored ? .stored : code, reason.message)
            letter.done(.failure(error))
            if !areStored && reason.code == .otherUser { shelf.report(error) }
        }
        letters = []
        refusals.unload()
    }

    private func failEarly(_ error: TidewireError) {
        for letter in early { letter.fail(error.code, error.message) }
        early = []
    }

    private func store(_ letter: Letter) {
        let next = (number ?? 0) + 1
        number = next
        letter.key = Letter.Key(number: next)
        letter.tried = refusals.attempts(before: letter)
        known?.insert(letter.key)
        letters.append(letter)
        save(letter) { [self] error in
            if let error {
                letter.fail(error.code, error.message)
                return remove(letter)
            }
            letter.stage = .idle
            refusals.replace(by: letter)
            advance()
        }
    }

    private func save(_ letter: Letter, then: @escaping @Engine @Sendable (TidewireError?) -> Void) {
        shelf.use { [key = letter.key, data = letter.stored] in
            try $0.save(data, as: key)
        } then: {
            then($0.failure)
        }
    }

    // MARK: Sending

    func advance() {
        guard !isOver else { return }
        expire()
        watches.review(letters.filter { $0.stage == .asked && isAwaited($0) })
        if letters.contains(where: { $0.stage != .new && $0.refusal == nil && !$0.isMoved }) {
            link.add(self)
        } else {
            links.leave(link, self)
        }
        changed()
    }

    private func expire() {
        expiry?.cancel()
        guard !isOver else { return }
        for letter in letters where letter.isResting && letter.isExpired {
            refuse(letter, .expired, "the publish has expired before it was answered")
        }
        guard let next = letters.filter(\.isResting).compactMap(\.expires).min() else { return }
        // Timers stand still while the device sleeps, so none is trusted for long.
        expiry = after(min(Date(milliseconds: next).timeIntervalSinceNow, 10)) { self.expire() }
    }

    func opened() {
        guard known == nil else { return }
        var subjects = Set<Subject>()
        for letter in letters where !letter.isMoved && subjects.insert(letter.subject).inserted && letter.stage == .idle
        {
            if !letter.isHeld { send(letter) }
        }
    }

    private func send(_ letter: Letter) {
        guard !isOver, letter.isResting else { return }
        guard !letter.isExpired else { return expire() }
        guard link.isAuthor || letter.isAnonymous else {
            guard shelf.exists else { return refuse(letter, .otherUser, "its author is not logged in any more") }
            return awaitToken(letter, TidewireError(.unauthenticated, "publishes wait for a token of their author"))
        }
        guard letter.size + Link.envelope <= link.maxFrameBytes else {
            return refuse(letter, .tooLarge, "a publish may have \(link.maxFrameBytes - Link.envelope) bytes")
        }
        guard watches.allow(letter) else {
            letter.stage = .idle  // the end of the check advances the outbox
            return
        }
        guard let op = letter.attempt(now: Date().milliseconds, skew: link.skew) else {
            return refuse(letter, .uncertain, "this node cannot look for an earlier attempt: upgrade it")
        }
        letter.stage = .storing
        save(letter) { [self, turn] error in
            guard turn == self.turn else { return }
            guard error == nil, !isOver, !letter.isExpired, link.isAuthor || letter.isAnonymous else {
                letter.takeBack()
                return send(letter, after: Self.storePause)
            }
            letter.stage = .sent
            link.ask(op) { try self.answered(letter, $0) }
        }
    }

    private func send(_ letter: Letter, after wait: TimeInterval) {
        letter.stage = .waiting
        link.later(wait) { self.send(letter) }
        expire()
    }

    private func awaitToken(_ letter: Letter, _ error: TidewireError) {
        shelf.report(error)
        link.renew()
        send(letter, after: Self.pause)
    }

    private func answered(_ letter: Letter, _ answer: Op) throws {
        if answer.kind == "acked" {
            guard letter.reply == nil else { return awaitReply(letter) }
            guard let partition = answer["partition"]?.integer, let offset = answer["offset"]?.integer else {
                throw Malformed("the place of a record")
            }
            let acked = Acked(
                mid: letter.mid, partition: partition, offset: offset, position: try answer["pos"].map(Position.init),
                isDuplicate: answer.flag("duplicate") == true)
            letter.done(.success(acked))
            shelf.use { [key = letter.key] in try $0.discard(key) }
            return remove(letter)
        }
        let error = answer.error
        if error.code != .unavailable { letter.takeBack() }
        if let wait = answer.retryAfter { return send(letter, after: wait) }
        if error.code == .unauthenticated && account.tokens.exist { return awaitToken(letter, error) }
        refuse(letter, error.code, error.message)
    }

    private func refuse(_ letter: Letter, _ code: TidewireError.Code, _ message: String) {
        guard !isOver else { return }
        let error = letter.error(letter.mayBeWritten ? .uncertain : code, message)
        if code == .uncertain { letter.tried = nil }  // a repeat that named these attempts would be refused too
        if letter.reply != nil && letter.until == nil && error.code == .uncertain { return awaitReply(letter) }
        letter.stage = .leaving
        letter.refusal = error
        shelf.use { [key = letter.key, data = letter.stored, brief = letter.storedBriefly] in
            try $0.handBack(key, as: data, orAs: brief)
        } then: { [self] result in
            guard result.failure == nil else {
                after(Self.storePause) { self.refuse(letter, code, message) }
                return
            }
            letter.done(.failure(error))
            shelf.report(error)
            if letter.reply != nil && letter.caller == nil { audience.tell(.failure(error), of: letter, in: self) }
            refusals.add(letter)
            remove(letter)
        }
    }

    private func remove(_ letter: Letter) {
        letter.stage = .leaving
        early.removeAll { $0 === letter }
        letters.removeAll { $0 === letter }
        advance()
    }

    func broke(closeCode: Int?) {
        turn += 1
        let largest = letters.filter { $0.stage == .sent }.max { $0.size < $1.size }
        for letter in letters where letter.stage != .new && letter.stage != .leaving && letter.until == nil {
            if letter.stage == .storing { letter.takeBack() }
            letter.stage = .idle
        }
        // A proxy may have a lower limit than the node. That publish would block the others for ever.
        if let closeCode, let largest, closeCode == 1009 || closeCode == 1007 {
            largest.takeBack()
            refuse(largest, .tooLarge, "the connection was closed with \(closeCode) for this publish")
        }
        expire()
    }

    // MARK: Requests that are sent

    private func awaitReply(_ request: Letter) {
        request.stage = .asked
        request.until = Date().milliseconds + request.replyMilliseconds
        move(request)
    }

    private func move(_ request: Letter) {
        guard !isOver, request.stage != .leaving else { return }
        shelf.use { [key = request.key, data = request.stored] in
            try $0.move(key, as: data)
        } then: { [self] result in
            request.isMoved = result.failure == nil
            if !request.isMoved { after(Self.storePause) { self.move(request) } }
            advance()  // a full store must not keep the replies away, which would make room
        }
    }

    private func isAwaited(_ request: Letter) -> Bool { request.caller != nil || !audience.listeners.isEmpty }

    /// The request stays until its receiver calls ``finish(_:)`` or ``leave(_:hasReply:)``.
    func replied(_ request: Letter, _ reply: Message) {
        request.stage = .told
        request.isHandedOver = request.caller != nil
        if let caller = request.caller {
            caller.give(reply)
        } else {
            audience.tell(.success(reply), of: request, in: self)
        }
    }

    /// Returns whether a listener may still hear of a request, which could be the previous user's by now.
    func handOver(_ request: Letter) -> Bool {
        if !isOver { request.isHandedOver = true }
        return !isOver
    }

    /// The reply cannot be read, or has not come in time.
    func missed(_ request: Letter, _ code: TidewireError.Code, _ message: String) {
        guard request.stage != .leaving else { return }
        refuse(request, code, message)
        advance()
    }

    /// Deletes a request whose reply is no longer needed.
    func finish(_ request: Letter) {
        guard !isOver, request.stage != .leaving else { return }
        shelf.use { [key = request.key] in try $0.discard(key) }
        remove(request)
    }

    /// A caller waits no longer. If it has not got the reply, listeners will.
    func leave(_ caller: UUID, hasReply: Bool) {
        guard let request = (early + letters).first(where: { $0.caller?.id == caller }) else { return }
        guard !hasReply else { return finish(request) }
        request.caller = nil
        request.isHandedOver = false
        if request.stage == .told { request.stage = .asked }
        advance()
    }

    /// Looks again for the replies that a listener has left behind.
    func listenerLeft() {
        for request in letters where request.stage == .told && request.caller == nil { request.stage = .asked }
    }
}
