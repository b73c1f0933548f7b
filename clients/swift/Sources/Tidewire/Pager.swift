import Foundation

/// Loads the pages of a live list: those that the app asks for, and those that it takes to reach the limit.
@Engine
final class Pager {
    private static let maxInARow = 20

    private weak var feed: Feed?
    private var loading: Task<Void, Never>?
    private var resting: Alarm?
    private var callers: [Engine.Job] = []
    private var inARow = 0  // the pages that nobody has asked for, since the list was last full or at rest
    private var backoff = Backoff(from: 1, to: 24)

    init(_ feed: Feed) { self.feed = feed }

    func more(then done: @escaping Engine.Job) {
        callers.append(done)
        advance()
    }

    /// Gives up the current request. The next ``advance()`` starts it again.
    func interrupt() {
        loading?.cancel()
        loading = nil
        feed?.rows.during = nil
    }

    /// Ends the waiting of all callers.
    func release() {
        for done in callers { done() }
        callers = []
    }

    func advance() {
        guard let feed, feed.isLive, loading == nil, let link = feed.subscription.link, let asked = feed.rowsAt
        else { return }
        guard let next = feed.rows.next else { return answer(nil) }
        if callers.isEmpty {
            guard feed.rows.count < feed.query.limit ?? 0 else {
                inARow = 0
                return backoff.reset()
            }
            guard resting == nil else { return }
            guard inARow < Self.maxInARow else { return rest() }
            inARow += 1
        }
        feed.rows.during = [:]
        loading = link.run { [self, query = feed.query] in
            while !Task.isCancelled {
                var wait: TimeInterval = 0.25
                do {
                    let page = try await Page.load(query, limit: query.limit, after: next, on: link)
                    // Otherwise that node may not know a deletion yet.
                    if page.at.reaches(asked) && !Task.isCancelled { return add(page, asked: asked) }
                } catch let busy as Page.Busy {
                    wait = busy.retryAfter
                } catch {
                    if !Task.isCancelled { return fail(error as? TidewireError) }
                }
                await delay(wait)
            }
        }
    }

    private func add(_ page: Page, asked: Cursor) {
        loading = nil
        feed?.rows.add(page: page.records.map { Row($0) }, next: page.next)
        feed?.error = nil
        if !page.records.isEmpty { answer(nil) }  // with a filter, a page may be empty
        feed?.paged(asked: asked)
    }

    private func fail(_ error: TidewireError?) {
        interrupt()
        rest()
        if callers.isEmpty, let error { feed?.userStore.report(error) }
        answer(error)
    }

    private func answer(_ error: TidewireError?) {
        guard !callers.isEmpty else { return }
        feed?.error = error
        feed?.show()
        release()
    }

    private func rest() {
        inARow = 0
        resting?.cancel()
        resting = after(backoff.next()) { [self] in
            resting = nil
            advance()
        }
    }
}
