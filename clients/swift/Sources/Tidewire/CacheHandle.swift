import Foundation

/// What one run of a list does with the store. After ``close()`` nothing is written, and no answer comes.
///
/// A stored row may crash the screen before the network can replace it, at each start again. So a list is marked
/// before it is shown, and one that is found marked gives the network a head start.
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

    /// Looks for rows in all stored lists. That includes the list's own copy, whose load may have failed.
    func findFallback(then: @escaping @Engine @Sendable (Fallback) -> Void) {
        guard !isClosed, query.isStored else { return }
        userStore.use { [query] in
            try $0.lists.findFallback(to: query)
        } then: { [self] result in
            if result.failure != nil { after(backoff.next()) { self.findFallback(then: then) } }
            if case .success(let fallback??) = result, !isClosed { then(fallback) }
        }
    }

    /// The stored rows go to the screen now.
    func confirmLater() { confirming = after(Self.confirmAfter) { self.confirm() } }

    func confirm() {
        guard !isClosed, confirming != nil else { return }
        confirming = nil
        userStore.use { [query] storage in try storage.writing { storage.lists.touch(query, isUnconfirmed: false) } }
    }

    /// Calls `again` some time after a failure.
    func save(_ list: StoredList, changed: Set<String>?, again: @escaping Engine.Job) {
        guard !isClosed, query.isStored else { return }
        userStore.use { [query, id] storage in
            do {
                try storage.writing { try storage.lists.save(list, changed: changed, of: query, by: id) }
            } catch {
                storage.lists.release(query, by: id)  // no later layer may build on a stack that lacks these changes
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
