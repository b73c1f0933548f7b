import Foundation

/// Loads and saves one open list. After ``close()`` it starts no write and delivers no rows.
///
/// A cached row may crash the app at every launch, before the network can replace it. So a list is marked as
/// unconfirmed before it is shown, and confirmed once the app has survived that. A list that is loaded as unconfirmed
/// waits for the network before it shows its rows.
@Engine
final class CacheHandle {
    private static let confirmAfter: TimeInterval = 2

    private let userStore: UserStore
    private let query: Query
    private let id = UUID()
    private var confirming: Alarm?
    private var retrying: Alarm?
    private var backoff = Backoff(from: 0.5, to: 24)
    private var isClosed = false

    init(_ userStore: UserStore, _ query: Query) {
        self.userStore = userStore
        self.query = query
    }

    func load(then: @escaping @Engine @Sendable (_ list: StoredList?, _ wasUnconfirmed: Bool) -> Void) {
        guard !isClosed else { return }
        userStore.use { [query, id] storage in
            let found = query.isStored ? try storage.lists.load(query, for: id) : nil
            if found != nil { try? storage.writing { storage.lists.touch(query, isUnconfirmed: true) } }
            return found
        } then: { [self] result in
            let found = (try? result.get()) ?? nil
            if !isClosed { then(found?.list, found?.wasUnconfirmed == true) }
        }
    }

    /// Looks for fallback rows in all stored lists. That includes this list itself, whose load may have failed.
    func findFallback(then: @escaping @Engine @Sendable (Fallback) -> Void) {
        guard !isClosed, query.isStored else { return }
        userStore.use { [query] in
            try $0.lists.findFallback(to: query)
        } then: { [self] result in
            if result.failure != nil { after(backoff.next()) { self.findFallback(then: then) } }
            if case .success(let fallback??) = result, !isClosed { then(fallback) }
        }
    }

    /// Is called when the stored rows are shown. It confirms them if the app is still running a little later.
    func confirmLater() { confirming = after(Self.confirmAfter) { self.confirm() } }

    func confirm() {
        guard !isClosed, confirming != nil else { return }
        confirming = nil
        userStore.use { [query] storage in try storage.writing { storage.lists.touch(query, isUnconfirmed: false) } }
    }

    /// Saves the list. After a failure it calls `again` with a backoff.
    func save(_ list: StoredList, changed: Set<String>?, again: @escaping Engine.Job) {
        guard !isClosed, query.isStored else { return }
        userStore.use { [query, id] storage in
            do {
                try storage.writing { try storage.lists.save(list, changed: changed, of: query, by: id) }
            } catch {
                // A later layer must not build on layers that lack these changes.
                storage.lists.release(query, by: id)
                throw error
            }
        } then: { [self] result in
            retrying?.cancel()
            if result.failure == nil { backoff.reset() } else { retrying = after(backoff.next(), again) }
        }
    }

    func close() {
        isClosed = true
        userStore.note { [query, id] in $0.lists.release(query, by: id) }
    }
}
