import Foundation

/// The lists of a client that have listeners.
@Engine
final class Lists {
    private let links: Links
    private let userStore: UserStore
    private var feeds: [Query: Feed] = [:]

    init(_ links: Links, _ userStore: UserStore) {
        self.links = links
        self.userStore = userStore
    }

    /// Adds a listener. Without a stream it only keeps the list running.
    func serve(_ query: Query, to out: AsyncStream<Snapshot>.Continuation?, id: UUID) {
        let feed = feeds[query] ?? covering(query) ?? open(query)
        func give(_ snapshot: Snapshot?) {
            guard let out else { return }
            guard let snapshot else { return out.finish() }
            if feed.query != query && feed.isRefused {
                return Engine.post { self.separate(query, to: out, id: id) }
            }
            out.yield(feed.query == query ? snapshot : feed.part(of: snapshot, with: query.subject))
        }
        feed.listeners[id] = give
        feed.retry()
        if let latest = feed.latest { give(latest) }
    }

    /// The user may have the permission for one key, and not for the list that it was taken from.
    private func separate(_ query: Query, to out: AsyncStream<Snapshot>.Continuation, id: UUID) {
        guard let wide = feed(of: id), wide.query != query else { return }
        leave(id)
        serve(query, to: out, id: id)
    }

    private func open(_ query: Query) -> Feed {
        let feed = Feed(links, userStore, query)
        feed.lost = { [weak self] in self?.lose(query.subject) }
        feeds[query] = feed
        userStore.note { $0.lists.open.insert(query.name) }
        return feed
    }

    func feed(of listener: UUID) -> Feed? { feeds.values.first { $0.listeners[listener] != nil } }

    func leave(_ id: UUID) {
        guard let feed = feed(of: id) else { return }
        feed.listeners[id] = nil
        guard feed.listeners.isEmpty else { return }
        feeds[feed.query] = nil
        feed.close()
        userStore.note { [query = feed.query] in $0.lists.open.remove(query.name) }
    }

    /// Returns a list that has the one key of a query. A detail screen then needs no second connection.
    private func covering(_ query: Query) -> Feed? {
        guard !query.subject.isPattern, query.subject.hasKey, query.filter == nil else { return nil }
        return feeds.first { wide, feed in
            wide.subject.covers(query.subject) && wide.filter == nil && wide.limit == nil
                && wide.isStored == query.isStored && wide.conflate <= query.conflate && feed.latest?.error == nil
        }?.value
    }

    func more(of query: Query, then done: @escaping Engine.Job) {
        if let feed = feeds[query] { feed.more(then: done) } else { done() }
    }

    func each(_ body: (Feed) -> Void) {
        for feed in feeds.values { body(feed) }
    }

    /// Deletes all copies that may have records of a refused subject. A live list shows that it is still allowed.
    private func lose(_ subject: Subject) {
        let live = Set(feeds.values.filter(\.isLive).map(\.query.name))
        let purge = ListCache.Purge(subject: subject, includesWider: true, spared: live)
        userStore.use { try $0.lists.purge(purge) }
        for feed in feeds.values where !feed.isLive && purge.hits(feed.query.subject) { feed.forget() }
    }

    func forget(_ subject: Subject, then done: @escaping @Engine @Sendable (TidewireError?) -> Void) {
        let purge = ListCache.Purge(subject: subject, includesWider: false)
        userStore.use {
            try $0.lists.purge(purge)
        } then: {
            done($0.failure)
        }
        for feed in feeds.values where purge.hits(feed.query.subject) { feed.forget() }
    }

    func close() {
        for feed in feeds.values { feed.close() }
        feeds = [:]
    }
}
