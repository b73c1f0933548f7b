import Foundation

/// What a client consists of, and what concerns all of it: a pause, another user, the end.
@Engine
final class Parts {
    private static let closed = TidewireError(.closed, "the client is closed")

    let userStore: UserStore
    let account: Account
    let links: Links
    let lists: Lists
    let holds: Holds
    let pending = Listeners<[Pending]>()
    let refused = Listeners<[Refused]>()
    var readers: [UUID: Reader] = [:]
    private(set) var outbox: Outbox
    private(set) var lifecycle = Lifecycle()

    private let replyListeners: ReplyListeners
    private var phaseLimit: Alarm?
    private var afterPause: [Engine.Job] = []
    private var afterLastSends: [Engine.Job]?  // It exists while a close sends what has waited for subscriptions.

    init(settings: Settings, store: StorePart?) {
        userStore = UserStore(store, report: settings.report)
        account = Account(settings, userStore)
        links = Links(settings, account)
        lists = Lists(links, userStore)
        holds = Holds(links)
        replyListeners = ReplyListeners()
        outbox = Outbox(links, userStore, replyListeners)
        outbox.changed = { [weak self] in self?.outboxChanged() }
        account.changed = { [weak self] in self?.accessChanged($0) }
        account.learned = { [weak self] earlier, isFinal in
            self?.holds.learned(earlier: earlier, isFinal: isFinal)
            if isFinal { self?.outbox.admitHeldBack() }
        }
        account.reload = { [weak self] in self?.reload() }
        account.verify = { [weak self] in self?.links.verify() }
        links.limited = { [weak self] in self?.outbox.limited($0, isTemporary: $1) }
        links.permitted = { [weak self] in self?.holds.retry() }
        links.starts.resend = { [weak self] in self?.resend() }
        account.start()
    }

    var isClosed: Bool { lifecycle.phase == .closed }

    func publish(_ entry: OutboxEntry) {
        guard !isClosed else { return outbox.fail(entry, Self.closed) }
        entry.waitsForResume = links.isPaused
        entry.wait = links.starts.newWait()
        outbox.add(entry)
    }

    private func resend() {
        guard links.first.isReady else { return }
        holds.opened()
        outbox.advance()
    }

    /// Runs a job when the outbox of the current user is ready.
    func withOutbox(_ job: @escaping @Engine @Sendable (Outbox) -> Void) {
        outbox.whenReady { [self, outbox] in
            if outbox === self.outbox { job(outbox) } else { withOutbox(job) }
        }
    }

    /// Adds a listener, or with nil removes it.
    func listenForReplies(_ out: AsyncStream<Delivery>.Continuation?, id: UUID) {
        guard !isClosed else { return out?.finish() ?? () }
        replyListeners.listeners[id] = out
        if out == nil { outbox.listenerLeft() }
        outbox.advance()
    }

    func outboxChanged() {
        if !pending.isEmpty { pending.send(outbox.pending) }
        if !refused.isEmpty { refused.send(outbox.refused) }
        if lifecycle.phase == .draining && !outbox.hasWork { handle { $0.drained() } }
        if afterLastSends != nil && !outbox.hasWork { Engine.post { self.endLastSends() } }
    }

    private func accessChanged(_ change: Account.Change) {
        if change.isSwitch {
            // The rows go first: a list whose connection ends would save them, and the store may be another's now.
            lists.each { feed in
                feed.error = nil
                feed.clear()
            }
        }
        if change.endsOutbox { replaceOutbox() }
        if change.isSwitch {
            if change.mustReconnect { links.reconnect() }
            lists.each { $0.load() }
            outboxChanged()
        } else if userStore.isOpen {
            lists.each { $0.storeOpened() }
        }
        outbox.start()
    }

    private func reload() {
        lists.each { feed in
            feed.clear()
            feed.load()
        }
        outbox.reload()
    }

    private func replaceOutbox() {
        let old = outbox
        old.stop(Outbox.userChanged)
        if account.isLocked && account.tokens.isSteady { old.removeForeign() }
        userStore.whenIdle { [userStore] in old.end(Outbox.userChanged, areStored: userStore.exists) }
        outbox = Outbox(links, userStore, replyListeners)
        outbox.changed = old.changed
        (outbox.heldBack, old.heldBack) = (old.heldBack, [])
    }

    func forget(_ subject: Subject, then done: @escaping @Engine @Sendable (TidewireError?) -> Void) {
        guard !isClosed else { return done(Self.closed) }
        account.whenDecided { [self] in
            if case .failing(let error) = account.access { done(error) } else { lists.forget(subject, then: done) }
        }
    }

    /// Passes an event to the lifecycle, and does what that decides.
    func handle(_ event: (inout Lifecycle) -> Lifecycle.Effect) {
        let before = lifecycle.phase
        let effect = event(&lifecycle)
        if lifecycle.phase != before || effect == .drain {
            phaseLimit?.cancel()
            if let limit = lifecycle.limit { phaseLimit = after(limit) { self.handle { $0.timeOut() } } }
        }
        switch effect {
        case .nothing: break
        case .save: checkpoint()
        case .drain: drain()
        case .disconnect: if afterLastSends == nil { links.pause() } else { links.pause(reservingFor: outbox) }
        case .wake: links.wake()
        case .resume: endPause()
        case .reconnect:
            account.tokens.askAgain()
            links.networkChanged()
        }
        guard lifecycle.limit == nil else { return }
        let waiting = afterPause
        afterPause = []
        for done in waiting { userStore.whenIdle(done) }
    }

    /// Calls `done` when no pause is due or under way, and the store is idle.
    func whenPauseHasEnded(_ done: @escaping Engine.Job) {
        if lifecycle.limit == nil { userStore.whenIdle(done) } else { afterPause.append(done) }
    }

    private func drain() {
        checkpoint()
        outbox.release()
        if outbox.hasWork { links.pause(exceptFirst: true) } else { handle { $0.drained() } }
    }

    private func endPause() {
        account.tokens.askAgain()
        links.resume()
        outbox.release()
        lists.each { $0.retry() }
        if account.isLocked { links.verify() }
        if userStore.isOpen && links.first.riders.isEmpty {
            Task { try? await account.tokens.fetch() }  // a client without a connection must notice another user too
        }
    }

    private func checkpoint() {
        userStore.use(forOutbox: true) { try $0.repair() }
        lists.each { $0.checkpoint() }
    }

    /// Calls `done` when the store is not used any more. With `wiping` the store is empty then, or `done` hears why not.
    func close(wiping: Bool = false, then done: @escaping @Engine @Sendable (TidewireError?) -> Void) {
        if wiping { lists.each { $0.clear() } }
        if !wiping && !isClosed { checkpoint() }
        if !wiping && !isClosed && outbox.isDelayed {
            outbox.isClosing = true
            afterLastSends = []
            after(1) { self.endLastSends() }
        }
        handle { $0.close() }
        links.changes.signal()
        lists.close()
        holds.close(Self.closed)
        outbox.failHeldBack(Self.closed) { _ in true }
        for listener in replyListeners.listeners.values { listener.finish() }
        replyListeners.listeners = [:]
        for reader in readers.values { reader.close() }
        let rest: Engine.Job = { self.closeStore(wiping: wiping, then: done) }
        if afterLastSends == nil { rest() } else { afterLastSends?.append(rest) }
    }

    private func endLastSends() {
        guard let jobs = afterLastSends else { return }
        afterLastSends = nil
        links.pause()
        for job in jobs { job() }
    }

    private func closeStore(wiping: Bool, then done: @escaping @Engine @Sendable (TidewireError?) -> Void) {
        withOutbox { [self] outbox in
            outbox.stop(Self.closed)
            account.close()
            let finish: @Engine @Sendable (TidewireError?) -> Void = { [self] failure in
                // After a logout that has failed, nobody knows which publishes the next client will find.
                let storeFailure = failure == KeylessMove.left ? nil : failure
                let reason = storeFailure.map { TidewireError(.uncertain, $0.message) } ?? Self.closed
                outbox.end(reason, areStored: userStore.exists && (!wiping || failure == Account.otherUser))
                if wiping { outboxChanged() }
                pending.finish()
                refused.finish()
                done(failure)
            }
            if wiping { account.wipe(then: finish) } else { userStore.whenIdle { finish(nil) } }
        }
    }
}

/// Lets any thread make a client, whose parts only the engine can make.
@Engine
final class LazyParts {
    private let settings: Settings
    private let store: StorePart?
    private(set) lazy var parts = Parts(settings: settings, store: store)

    nonisolated init(settings: Settings, store: StorePart?) {
        self.settings = settings
        self.store = store
    }
}
