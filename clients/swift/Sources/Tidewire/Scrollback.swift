/// Loads the records before the start of one subscription, one page at a time.
///
/// It rides a link itself, because a subscription leaves its link while its loop is too slow.
@Engine
final class Scrollback: Rider {
    static let closed = TidewireError(.closed, "the subscription has ended: call earlier while its loop runs")

    private typealias Step = (page: Earlier, before: Cursor)

    /// A node has last said these about the records up to the cursor.
    private(set) var hasMore: Bool?
    private(set) var limited: String?

    private let links: Links
    private let subscription: Subscription
    private var before: Cursor?
    private var starts = 0
    private var failure: TidewireError?
    private var isBusy = false
    private var result: Result<Step, any Error>?  // The current request has ended with this.

    init(_ links: Links, _ subscription: Subscription) {
        self.links = links
        self.subscription = subscription
    }

    /// A resume keeps the cursor, because the app has the records after it. A new start replaces it.
    func begin(at start: Cursor?, answer: Op, isRestart: Bool) {
        guard before == nil || isRestart else { return }
        (before, hasMore, limited) = (start, answer.flag("last_more"), answer["last_limited"]?.string)
        starts += 1
        links.changes.signal()
    }

    func end(with error: TidewireError) {
        failure = failure ?? error
        links.changes.signal()
    }

    func next(limit: Int) async throws -> Earlier {
        repeat { try await wait { !isBusy && before != nil } } while isBusy
        isBusy = true
        defer {
            isBusy = false
            links.changes.signal()
        }
        while let cursor = before, !cursor.isStart, hasMore != false {
            let start = starts
            let (page, next) = try await search(before: cursor, limit: limit)
            guard start == starts else { continue }  // The page's cursor belongs to the old start.
            (before, hasMore, limited) = (next, page.hasMore, page.limited)
            return page
        }
        hasMore = false
        return Earlier(records: [], hasMore: false, limited: limited)
    }

    private func search(before: Cursor, limit: Int) async throws -> Step {
        var cursor = before
        while true {
            let (page, next) = try await fetch(before: cursor, limit: limit)
            if !page.records.isEmpty || !page.hasMore || next.reaches(cursor) { return (page, next) }
            cursor = next
        }
    }

    /// A page counts only while its connection lasts, because the next connection may be another user's.
    private func fetch(before: Cursor, limit: Int) async throws -> Step {
        let link = subscription.link ?? links.first
        link.add(self)
        defer { links.leave(link, self) }
        while true {
            try await wait { link.isReady }
            let generation = link.generation
            result = nil
            let task = link.run { await self.request(before: before, limit: limit, on: link) }
            defer { task.cancel() }
            try await wait { result != nil || link.generation != generation }
            if link.generation == generation, let result { return try result.get() }
        }
    }

    private func request(before: Cursor, limit: Int, on link: Link) async {
        let query = [("before", before.description), ("limit", "\(limit)")]
        var outcome: Result<Step, any Error>?
        while outcome == nil && !Task.isCancelled {
            do {
                let (records, answer) = try await Page.get("history", subscription.subject, query, on: link)
                outcome = .success(try step(records, answer))
            } catch let busy as Page.Busy {
                await delay(busy.retryAfter)
            } catch {
                outcome = .failure(error)
            }
        }
        guard !Task.isCancelled else { return }
        result = outcome
        links.changes.signal()
    }

    private func step(_ records: [Message], _ answer: HTTPAnswer) throws -> Step {
        guard let next = answer.header("Tidewire-Before").flatMap(Cursor.init) else {
            throw TidewireError(.unavailable, "Tidewire-Before is missing: let proxies pass that header")
        }
        if let text = answer.header("Tidewire-Warning") { subscription.warn(text) }
        let hasMore = answer.header("Tidewire-More") == "true"
        return (Earlier(records: records, hasMore: hasMore, limited: answer.header("Tidewire-Last-Limited")), next)
    }

    private func wait(until isTrue: @Engine () -> Bool) async throws {
        try await links.changes.wait { failure != nil || isTrue() }
        if let failure { throw failure }
    }

    func opened() { links.changes.signal() }

    func broke(closeCode: Int?) { links.changes.signal() }
}
