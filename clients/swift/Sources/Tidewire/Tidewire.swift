import Foundation

/// The client of one user. After ``logout()``, make another one.
///
/// Any thread may call it, and calls take effect in their order.
public final class Tidewire: Sendable {
    /// The release of Tidewire that this client belongs to.
    public static let version = "0.13.0"

    private let reports = Listeners<TidewireError> { $0.mid != nil || $0.code == .storage || $0.code == .otherUser }
    private let lazyParts: LazyParts
    private let clock: NodeClock
    let errorLoops = ErrorLoops()
    let replyStem: String?

    /// Makes a client, which connects when there is something to do.
    ///
    /// - Parameters:
    ///   - nodes: Addresses such as `wss://live.example.com/ws`.
    ///   - store: With it, lists and publishes outlive the process. If users log in, it needs a `storeKey`.
    ///   - storeKey: The user's id. Each key has its own part of the store.
    ///   - transport: How it reaches the nodes.
    ///   - inOrder: It tries the nodes in their order, not in a random one.
    ///   - maxBackoff: The most seconds between two attempts to connect.
    ///   - replies: The subject under which the backend answers this user's requests, such as `/replies/anna`.
    ///   - token: It is called for each connection, before a token expires, and at once if there is a store.
    public init(
        _ nodes: [String], store: (any Store)? = nil, storeKey: String? = nil,
        transport: any Transport = URLSessionTransport(), inOrder: Bool = false, maxBackoff: TimeInterval = 20,
        replies: String? = nil, token: (@Sendable () async throws -> String?)? = nil
    ) throws(TidewireError) {
        let urls = nodes.compactMap { URL(string: $0) }.filter { $0.scheme == "ws" || $0.scheme == "wss" }
        guard !urls.isEmpty, urls.count == nodes.count else {
            throw TidewireError(.badRequest, "name addresses such as wss://live.example.com/ws, not \(nodes)")
        }
        if let replies, !replies.hasPrefix("/") || Subject(replies).isPattern {
            throw TidewireError(.badRequest, "name a subject such as /replies/anna, not \(replies)")
        }
        let part = store.map { StorePart($0, key: storeKey == "" ? nil : storeKey) }
        if token != nil && part != nil && part?.key == nil { throw TidewireError(.badRequest, StorePart.needsKey) }
        replyStem = replies
        let settings = Settings(
            nodes: urls, inOrder: inOrder, maxBackoff: maxBackoff, token: token, transport: transport,
            report: { [reports] in reports.send($0) })
        clock = settings.clock
        lazyParts = LazyParts(settings: settings, store: part)
        post { _ in }  // sends what an earlier process has left
    }

    deinit {
        Engine.post { [lazyParts, reports] in lazyParts.parts.close { _ in reports.finish() } }
    }

    @Engine var parts: Parts { lazyParts.parts }

    func post(_ job: @escaping @Engine @Sendable (Parts) -> Void) {
        Engine.post { [lazyParts] in job(lazyParts.parts) }
    }

    /// What the client copes with by itself, and each publish that fails, with its message id, subject and value. That
    /// includes one of an earlier process, and one that the outbox does not take. If the loop's own task answers such
    /// an error with a publish that the outbox does not take, only that call fails. Do not answer from another task,
    /// because a full outbox would report that publish again.
    ///
    /// Failed publishes, `other_user` and failures of the store that nobody has heard wait for the next loop.
    public var errors: AsyncStream<TidewireError> {
        let (errors, out) = AsyncStream.makeStream(of: TidewireError.self, bufferingPolicy: .bufferingNewest(1000))
        Engine.post { [reports] in reports.add(out) }
        return errorLoops.watch(errors)
    }

    /// The current time by the node's clock, or nil before the first connection. Compare a ``Message/timestamp`` with
    /// this time, because the device's clock may be wrong.
    public var nodeTime: Date? { clock.now }

    /// Sets who hears once of each thing that a node accepts but takes for a mistake, such as a filter that can match
    /// nothing. It must not block. By default warnings go to standard error, and so to Xcode's console.
    public func onWarning(_ listener: @escaping @Sendable (String) -> Void) {
        post { $0.links.settings.warnings.listener = listener }
    }

    /// The newest record of each key of a subject: the stored ones at once, then the current ones, then each change.
    ///
    /// - Parameters:
    ///   - subject: Such as `/orders/anna/*`.
    ///   - filter: Only the records that match, such as `state=open|paid,total>100`.
    ///   - order: Of the records.
    ///   - limit: The list starts with that many, 1 to 1,000, and ``LiveList/more()`` loads as many again.
    ///   - conflate: The node sends at most one change of each key in that many seconds.
    ///   - store: If false, the list is neither stored nor filled from the store. Use that for who is online.
    public func list(
        _ subject: String, filter: String? = nil, order: Order = .key, limit: Int? = nil, conflate: TimeInterval = 0,
        store: Bool = true
    ) -> LiveList {
        let query = Query(
            subject: Subject(subject), filterBytes: Array((filter ?? "").utf8), order: order,
            limit: limit.map { min(max($0, 1), 1000) }, conflate: Self.milliseconds(conflate), isStored: store)
        return LiveList(client: self, query: query)
    }

    /// Every record of a subject once, each partition in order, over any break.
    ///
    /// It starts after `resume`, or else with the newest `history` records. With `left`, a record that does not match
    /// the `filter` any more comes as a null. ``Records/since(_:)`` starts from a time instead.
    public func records(
        _ subject: String, history: Int = 0, resume: Cursor? = nil, filter: String? = nil, left: Bool = false,
        conflate: TimeInterval = 0
    ) -> Records {
        let fields: JSON.Fields = [
            ("filter", filter == "" ? nil : filter.map(JSON.quote)), ("left", left ? "true" : nil),
            ("conflate_ms", conflate > 0 ? "\(Self.milliseconds(conflate))" : nil),
        ]
        return Records(client: self, subject: Subject(subject), fields: fields, history: history, resume: resume)
    }

    /// The same from the `last` 1 to 1,000 records of one key on, also if they have left the node's cache.
    ///
    /// `resume` takes precedence. ``Records/hasEarlier`` and ``Records/lastLimited`` say where these records end, and
    /// ``Records/earlier(limit:)`` scrolls back from there. With a reason other than `start` or `limit`, a gap comes
    /// first.
    public func records(_ subject: String, last: Int, resume: Cursor? = nil, conflate: TimeInterval = 0) -> Records {
        var records = records(subject, resume: resume, conflate: conflate)
        records.lastField = last == 0 ? nil : "\(last)"
        return records
    }

    /// Publishes a value as JSON: see ``publish(_:value:options:)``.
    @discardableResult
    public func publish(
        _ subject: String, _ value: some Encodable & Sendable, options: PublishOptions = PublishOptions()
    ) async throws -> Acked {
        try await publish(subject, value: Value(encoding: value), options: options)
    }

    /// Stores a record, and sends it until Kafka has it once. Throws a ``TidewireError``.
    ///
    /// If the task is cancelled, only the waiting ends. It is sent after the start of the records whose loops have
    /// begun, so these get the record.
    @discardableResult
    public func publish(
        _ subject: String, value: Value, options: PublishOptions = PublishOptions()
    ) async throws -> Acked {
        try await add(subject, value, options)()
    }

    /// Publishes without waiting. Calls for one key keep their order, which tasks that publish would not.
    @discardableResult
    public func enqueue(
        _ subject: String, value: Value, options: PublishOptions = PublishOptions()
    ) -> Task<Acked, any Error> {
        Task(operation: add(subject, value, options))
    }

    /// Puts a publish into the outbox, and returns a function that waits for its answer.
    func add(
        _ subject: String, _ value: Value, _ options: PublishOptions
    ) -> @Sendable () async throws -> Acked {
        let (answers, out) = AsyncThrowingStream.makeStream(of: Acked.self)
        let expires = options.expires.map { Date().milliseconds + Self.milliseconds($0) }
        let isFromErrorLoop = errorLoops.isCallerHandlingFailure
        post { [self] parts in
            do {
                let entry = try OutboxEntry(JSON(text: JSON.object(options.op(subject, value))), expires: expires)
                entry.isFromErrorLoop = isFromErrorLoop
                entry.done = { out.yield(with: $0) }
                parts.publish(entry)
            } catch {
                out.finish(throwing: reject(subject, value, mid: options.mid, for: error))
            }
        }
        return { [self] in
            defer { withExtendedLifetime(self) {} }
            for try await acked in answers { return acked }
            throw CancellationError()
        }
    }

    /// Reports a publish that is too malformed for the outbox, and returns the error for its caller.
    func reject(_ subject: String, _ value: Value, mid: String?, for reason: any Error) -> TidewireError {
        let message = (reason as? TidewireError)?.message ?? "\(reason)"
        var error = TidewireError(.badRequest, message, mid: mid ?? randomID())
        (error.subject, error.value) = (subject, value)
        Engine.post { [reports, error] in reports.send(error) }
        return error
    }

    /// The publishes and requests that are stored and not answered, oldest first: now, and after each change.
    public var pending: AsyncStream<[Pending]> {
        AsyncStream(bufferingPolicy: .bufferingNewest(1)) { out in
            post { parts in
                parts.withOutbox { outbox in
                    out.yield(outbox.pending)
                    parts.pending.add(out)
                }
            }
        }
    }

    /// The publishes that were refused, have expired or are `uncertain`, oldest first: now, and after each change.
    ///
    /// Each stays in the store until ``dismiss(_:)``, or until a publish with the same `mid` and subject is stored.
    public var refused: AsyncStream<[Refused]> {
        AsyncStream(bufferingPolicy: .bufferingNewest(1)) { out in
            post { parts in
                parts.withOutbox { outbox in
                    out.yield(outbox.refused)
                    parts.refused.add(out)
                }
            }
        }
    }

    /// Deletes the refused publish with this message id. If the store fails, it throws, and the publish stays.
    ///
    /// It also gives up a request that is sent or has no caller, although the backend may still carry that out.
    public func dismiss(_ mid: String) async throws(TidewireError) {
        let failure: TidewireError? = await Engine.answer { [self] done in
            parts.withOutbox { $0.dismiss(mid, then: done) }
        }
        if let failure { throw failure }
        post { $0.outboxChanged() }
    }

    /// Takes back a pending publish, whose caller gets `aborted`.
    ///
    /// Returns true if it was not written and never will be. Otherwise it goes on.
    public func withdraw(_ mid: String) async -> Bool {
        await Engine.answer { [self] done in parts.withOutbox { $0.withdraw(mid, then: done) } }
    }

    /// Saves, sends for at most 5 seconds what was published before, and disconnects. The task ends then.
    ///
    /// On iOS await the task within a background task. While a handle of ``keepConnected()`` is held, it only saves.
    @discardableResult
    public func pause() -> Task<Void, Never> { awaitPause { $0.pause() } }

    /// Passes an event to the lifecycle. The task ends when no pause is due or under way, and the store is idle.
    func awaitPause(after event: @escaping @Sendable (inout Lifecycle) -> Lifecycle.Effect) -> Task<Void, Never> {
        let (saved, out) = AsyncStream.makeStream(of: Never.self)
        post { parts in
            parts.handle(event)
            parts.whenPauseHasEnded { out.finish() }
        }
        return Task { for await _ in saved {} }
    }

    /// Ends a pause, replaces the connection at once, and asks again for refused lists.
    public func resume() { post { parts in parts.handle { $0.resume() } } }

    /// Replaces the connection at once, because the old one may be dead without a sign. It never ends a pause.
    public func networkChanged() { post { parts in parts.handle { $0.networkChanged() } } }

    /// Ends all loops and holds, and returns when the store is not used any more. The outbox stays there.
    ///
    /// If publishes wait for a subscription, it first sends them, for at most a second. Otherwise it does not wait for
    /// the answers to publishes, whose calls throw: await them first.
    public func close() async { _ = await close(wiping: false) }

    /// Closes the client, empties its lists, and deletes all that its key has stored, also the publishes that wait.
    ///
    /// Throws `storage` if the store fails: call it again. Throws `other_user`, and deletes nothing, if the store is
    /// not the current user's. It also throws `storage`, after the deletion, if it must leave data that was stored
    /// without a key and may be this user's. Another call does not help then.
    public func logout() async throws(TidewireError) {
        if let failure = await close(wiping: true) { throw failure }
    }

    private func close(wiping: Bool) async -> TidewireError? {
        await Engine.answer { [self] done in
            parts.close(wiping: wiping) { [reports] failure in
                reports.finish()
                done(failure)
            }
        }
    }

    static func milliseconds(_ seconds: TimeInterval) -> Int64 {
        seconds > 0 ? Int64((min(seconds, 1e9) * 1000).rounded()) : 0
    }
}
