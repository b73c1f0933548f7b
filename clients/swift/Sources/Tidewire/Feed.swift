import Foundation

/// Keeps the rows of one query up to date, and decides what its listeners see.
@Engine
final class Feed: Subscriber {
    private static let showEvery: TimeInterval = 0.1
    private static let saveEvery: TimeInterval = 2
    private static let fallbackAfter: TimeInterval = 1
    private static let withholdAtMost: TimeInterval = 10
    private static let tokenGrace: TimeInterval = 5  // for the app to replace an expired token

    let query: Query
    let subscription: Subscription
    let userStore: UserStore
    /// Each is called with every snapshot, and with nil at the end.
    var listeners: [UUID: (Snapshot?) -> Void] = [:]
    /// Is told when the user may not have the subject's records any more.
    var lost: () -> Void = {}
    var rows: Rows
    /// The vector of the rows while the list is live. That of the subscription may be ahead.
    private(set) var rowsAt: Cursor?
    var error: TidewireError?
    /// Nil until the store has answered.
    private(set) var latest: Snapshot?
    /// The list is loaded and gets changes. Unlike ``Snapshot/isLive``, this is also true while it is stale.
    private(set) var isLive = false

    private let links: Links
    private var cache: CacheHandle
    private lazy var pager = Pager(self)
    private var asOf: Date?  // nil: it has no rows of its own
    private var staleSince: Date?  // Unlike that of the subscription, it outlasts the connection.
    private var start: Start? = Start()  // nil: it has been live
    private var tokenRefusedAt: TimeInterval?  // for the first time since it was last live
    private var isLoading = false
    private var isForbidden = false  // since it was last live
    private var isPurged = false  // the store has heard of the current refusal
    private var isAsking = false  // it subscribes again only to learn how far the node is, or after a page
    private var isBounded = false  // the node sends no changes of keys beyond the pages
    private var continues = false  // while the `sub` after a page is made
    private var backoff = Backoff(from: 1, to: 24)
    private var showing: Alarm?
    private var saving: Alarm?
    private var retrying: Alarm?  // while it is refused
    private var goals: [UUID: (position: Position, done: Engine.Job)] = [:]

    /// What stands between the rows and the screen until the list is first live.
    private struct Start {
        /// The cached rows are unconfirmed, so they are not shown yet. See ``CacheHandle``.
        var isWithheld = false
        var wantsFallback = false
        var fallback: Fallback?
        /// Only so many rows are shown.
        var window: Int?
    }

    init(_ links: Links, _ userStore: UserStore, _ query: Query) {
        self.query = query
        self.userStore = userStore
        self.links = links
        subscription = Subscription(links, query.subject)
        cache = CacheHandle(userStore, query)
        rows = Rows(query.order)
        load()
    }

    /// The cluster has refused the list, which waits to ask again.
    var isRefused: Bool { retrying != nil }

    // MARK: Start and end

    /// Starts with what is stored.
    func load() {
        subscription.detach()
        retrying?.cancel()
        retrying = nil
        isLoading = true
        isForbidden = false
        isPurged = false
        links.account.whenDecided { [self, cache] in
            cache.load { self.begin(with: $0, wasUnconfirmed: $1) }
        }
    }

    private func begin(with stored: StoredList?, wasUnconfirmed: Bool) {
        isLoading = false
        if let stored {
            rows.add(page: Array(stored.rows.values), next: stored.next)
            _ = rows.takeUnsaved()
            subscription.at = stored.at
            asOf = stored.asOf
            start?.isWithheld = wasUnconfirmed
            if !wasUnconfirmed { cache.confirmLater() }
            if isOvergrown { cut() }
        }
        show()
        subscription.attach(self)
        after(wasUnconfirmed ? Self.withholdAtMost : Self.fallbackAfter) { [weak self, cache] in
            if self?.cache === cache { self?.stopWaitingForNode() }
        }
    }

    /// Shows unconfirmed or fallback rows, because the network is slow or unavailable.
    private func stopWaitingForNode() {
        guard let before = start, !before.wantsFallback else { return }
        start?.wantsFallback = true
        start?.isWithheld = false
        if before.isWithheld {
            cache.confirmLater()
            show()
        }
        findFallback()
    }

    private func findFallback() {
        guard start?.wantsFallback == true, !isForbidden, asOf == nil || !query.subject.isPattern else { return }
        cache.findFallback { [self] fallback in
            guard start != nil, fallback.asOf > asOf ?? .distantPast else { return }
            start?.fallback = fallback
            start?.window = query.limit
            show()
        }
    }

    /// The store can be used, later than the list has started.
    func storeOpened() {
        findFallback()
        save()
    }

    private var isOvergrown: Bool {
        start != nil && start?.window == nil && rows.count > query.limit.map { 3 * $0 } ?? .max
    }

    /// Starts again with a first page, or a list with a limit would grow with each start of the app.
    private func cut() {
        start?.window = query.limit
        subscription.at = nil
    }

    /// Drops all rows without saving them. The caller sees to it that the subscription does not go on.
    func clear() {
        cache.close()
        cache = CacheHandle(userStore, query)
        pager.interrupt()
        rows = Rows(query.order)
        subscription.at = nil
        asOf = nil
        start = Start()
        isLive = false
        if latest != nil { show() }
        endGoals()
    }

    /// Drops the rows that came from the cache, where they are being deleted. A live list only stops saving.
    func forget() {
        if isLive { return cache.close() }
        if isLoading {
            clear()
            load()
        } else if asOf != nil {
            clear()
            subscription.restart()
        } else {  // its subscription owes nothing to the store
            cache.close()
            cache = CacheHandle(userStore, query)
            start = Start()
            show()
        }
    }

    /// Confirms and saves the rows, because the app has survived them but may be ended soon.
    func checkpoint() {
        cache.confirm()
        if saving != nil { save() }
    }

    func close() {
        subscription.detach()
        cache.close()
        retrying?.cancel()
        show()
        pager.release()
        endGoals()
        for listener in listeners.values { listener(nil) }
        listeners = [:]
    }

    // MARK: The subscription

    /// If the node cannot resume, the list should not become shorter under the user's eyes.
    private var firstLimit: Int? { query.limit.map { max($0, min(start?.window ?? rows.count, 1000)) } }

    var request: JSON.Fields {
        let next = query.limit == nil || subscription.at == nil ? nil : rows.comingNext
        return [
            ("state", "true"), ("filter", query.filter.map(JSON.quote)),
            ("conflate_ms", query.conflate > 0 ? "\(query.conflate)" : nil), ("limit", firstLimit.map(String.init)),
            ("order", query.limit == nil ? nil : JSON.quote(query.order.rawValue)),
            ("within", query.limit == nil ? nil : "true"), ("next", next.map(JSON.quote)),
            ("continues", continues ? "true" : nil),
        ]
    }

    /// Apple's WebSocket gets no compression, so the state comes over HTTP, and the `sub` resumes from there. If that
    /// fails, the `sub` brings the state, or says what is wrong.
    func preparation(on link: Link) -> (@Engine () async -> Void)? {
        { [self] in
            let page = try? await Page.load(query, limit: firstLimit, after: nil, on: link)
            guard let page, !Task.isCancelled else { return }
            rows.begin(isRecovered: false, next: page.next)
            for record in page.records { rows.receive(record) }
            subscription.at = page.at
        }
    }

    func subbed(_ answer: Op, gap: String?) {
        isBounded = answer.flag("within") == true && query.order != .changedDescending
        let keyAt = Int(answer["key_at"]?.integer.flatMap { Int16(exactly: $0) } ?? 0)
        rows.begin(isRecovered: answer.flag("recovered") == true, next: answer["next"]?.string, keyAt: keyAt)
    }

    func received(_ message: Message) {
        rows.receive(message)
        if isLive && !rows.isBehind { changed() }
    }

    func progressed(_ op: Op) {
        if isLive {
            if op.kind != "gap" { rows.settle() }
            return changed()
        }
        guard op.kind == "live" else { return }
        rows.settle()
        staleSince = subscription.staleSince
        asOf = staleSince ?? Date()
        if isForbidden { links.permitted() }
        error = nil
        isForbidden = false
        isPurged = false
        tokenRefusedAt = nil
        backoff.reset()
        if isOvergrown {
            start = Start()
            cut()
            show()
            return subscription.restart()
        }
        start = nil
        isLive = true
        changed(atOnce: true)
    }

    func freshnessChanged() {
        guard subscription.staleSince != staleSince else { return }
        if isLive {
            staleSince = subscription.staleSince
            changed(atOnce: true)
        } else if latest?.isLive == true {
            // The list has stayed live on the screen while it subscribes again, as after a page.
            asOf = subscription.staleSince ?? asOf
            show()
        }
    }

    func broke() {
        // To resume in the middle of a first page would bring all keys that have changed after that record.
        if query.limit != nil && rows.isWhole { subscription.at = nil }
        pager.interrupt()
        if isAsking { show() }
        save()  // from the next `subbed` on, the vector is ahead of the rows
        isLive = false
        if latest?.isLive == true && !isAsking { show() }
    }

    func offline() { stopWaitingForNode() }

    func delayed(by error: TidewireError) {
        // Apps give up at a list's error, so it does not get what a healthy cluster does routinely.
        guard error != self.error, error.code != .unavailable else { return }
        if error.code == .unauthenticated {
            let since = tokenRefusedAt ?? uptime()
            tokenRefusedAt = since
            guard uptime() - since >= Self.tokenGrace else { return }
        }
        self.error = error
        show()
    }

    func refused(_ error: TidewireError) {
        self.error = error
        if error.code == .forbidden || error.code == .topicGone {
            isForbidden = true
            clear()
            if !isPurged { lost() }  // not at each repeat: narrower lists may have proved since that they are allowed
            isPurged = userStore.isOpen
        }
        retryLater(error.code)
        show()
        pager.release()
        endGoals()
    }

    private func retryLater(_ code: TidewireError.Code) {
        retrying = after(backoff.next()) { [self] in
            if links.mayRepeat(code) { retry() } else { retryLater(code) }
        }
    }

    /// Asks again, if the cluster has refused the list.
    func retry() {
        guard let alarm = retrying else { return }
        alarm.cancel()
        retrying = nil
        subscription.attach(self, withFreshToken: error?.code == .forbidden || error?.code == .unauthenticated)
    }

    // MARK: Showing and saving

    /// A page was added, which the list has asked for when it had this vector.
    func paged(asked: Cursor) {
        guard isBounded else { return changed() }
        // The page's keys may have changed since it was made, and the node has left that out.
        subscription.at = asked
        rowsAt = asked
        (isAsking, continues) = (true, true)
        subscription.restart()
        (isAsking, continues) = (false, false)
    }

    /// The rows or the vector of the live list have changed.
    func changed(atOnce: Bool = false) {
        if isLive && !rows.isBehind { rowsAt = subscription.at }
        saving = saving ?? after(Self.saveEvery) { self.save() }
        pager.advance()
        let reached = goals.filter { rowsAt?.has($0.value.position) == true }
        guard atOnce || showing == nil || !reached.isEmpty else { return }
        // The first change is shown at once, those that follow it together.
        show()
        for id in reached.keys { goals.removeValue(forKey: id)?.done() }
        showing = after(Self.showEvery) { [self] in
            showing = nil
            subscription.link?.lateness?.check()
            if rows.haveChanged || latest?.hasMore != (rows.next != nil) || latest?.error != error { changed() }
        }
    }

    func show() {
        showing?.cancel()
        showing = nil
        if isLive { asOf = staleSince ?? subscription.link?.heardOn }
        var snapshot = Snapshot()
        if start?.isWithheld != true {
            snapshot.records = start?.fallback?.records ?? rows.records()
            snapshot.hasMore = start?.fallback?.hasMore ?? (rows.next != nil)
            snapshot.asOf = start?.fallback?.asOf ?? asOf
        }
        if let window = start?.window, snapshot.records.count > window {
            snapshot.records = Array(snapshot.records.prefix(window))
            snapshot.hasMore = true
        }
        snapshot.isLive = isLive && staleSince == nil
        snapshot.error = error
        latest = snapshot
        for listener in listeners.values { listener(snapshot) }
    }

    /// Returns the part of a snapshot that has one key.
    func part(of snapshot: Snapshot, with subject: Subject) -> Snapshot {
        var part = snapshot
        if start == nil {
            part.records = rows.all[subject.sortKey].map { [$0.message] } ?? []
        } else {
            part.records.removeAll { $0.id.subject != subject }
        }
        return part
    }

    private func save() {
        saving?.cancel()
        saving = nil
        guard isLive, let at = rowsAt, let time = staleSince ?? subscription.link?.heardOn else { return }
        asOf = time
        let list = StoredList(rows: rows.all, next: rows.next, at: at, asOf: time)
        cache.save(list, changed: rows.takeUnsaved()) { [weak self] in self?.save() }
    }

    // MARK: Calls of the app

    /// Shows more of the rows that it has, or loads the next page as soon as the list is connected.
    func more(then done: @escaping Engine.Job) {
        let count = start?.fallback?.records.count ?? rows.count
        if let window = start?.window, let limit = query.limit, window < count {
            start?.window = min(window + limit, count)
            show()
            return done()
        }
        if retrying == nil { pager.more(then: done) } else { done() }
    }

    /// Calls `done` when a snapshot has everything up to a position, or the list is refused or over.
    func reach(_ position: Position, then done: @escaping Engine.Job) {
        guard retrying == nil else { return done() }
        let id = UUID()
        goals[id] = (position, done)
        if isLive { changed() }
        ask(for: id, in: 0.5)
    }

    /// No frame comes for a record that does not match the filter, so the list must ask how far the node is.
    private func ask(for goal: UUID, in wait: TimeInterval) {
        after(wait) { [self] in
            guard goals[goal] != nil else { return }
            isAsking = true
            if isLive { subscription.restart() }
            isAsking = false
            ask(for: goal, in: min(2 * wait, 10))
        }
    }

    private func endGoals() {
        for goal in goals.values { goal.done() }
        goals = [:]
    }
}
