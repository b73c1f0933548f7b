import Foundation

/// What one run of a list does with the store. After ``close()`` nothing is written, and no answer comes.
///
/// A stored row may crash the screen before the network can replace it, at each start again. So a list is marked
/// before it is shown, and one that is found marked gives the network a head start.
@Engine
final class Copy {
    private static let survival: TimeInterval = 2

    private let shelf: Shelf
    private let query: Query
    private let id = UUID()
    private var unmarking: Alarm?
    private var retrying: Alarm?
    private var backoff = Backoff(from: 0.5, to: 24)
    private var isClosed = false

    init(_ shelf: Shelf, _ query: Query) {
        self.shelf = shelf
        self.query = query
    }

    func load(then: @escaping @Engine @Sendable (_ list: StoredList?, _ wasMarked: Bool) -> Void) {
        guard !isClosed else { return }
        shelf.use { [query, id] vault in
            let found = query.isStored ? try vault.lists.load(query, for: id) : nil
            if found != nil { try? vault.writing { vault.lists.touch(query, isMarked: true) } }
            return found
        } then: { [self] result in
            let found = (try? result.get()) ?? nil
            if !isClosed { then(found?.list, found?.wasMarked == true) }
        }
    }

    /// Looks for rows in all stored lists. That includes the list's own copy, whose load may have failed.
    func borrow(then: @escaping @Engine @Sendable (Loan) -> Void) {
        guard !isClosed, query.isStored else { return }
        shelf.use { [query] in
            try $0.lists.lend(to: query)
        } then: { [self] result in
            if result.failure != nil { after(backoff.next()) { self.borrow(then: then) } }
            if case .success(let loan??) = result, !isClosed { then(loan) }
        }
    }

    /// The stored rows go to the screen now.
    func shown() { unmarking = after(Self.survival) { self.survived() } }

    func survived() {
        guard !isClosed, unmarking != nil else { return }
        unmarking = nil
        shelf.use { [query] vault in try vault.writing { vault.lists.touch(query, isMarked: false) } }
    }

    /// Calls `again` some time after a failure.
    func save(_ list: StoredList, changed: Set<String>?, again: @escaping Engine.Job) {
        guard !isClosed, query.isStored else { return }
        shelf.use { [query, id] vault in
            do {
                try vault.writing { try vault.lists.save(list, changed: changed, of: query, by: id) }
            } catch {
                vault.lists.release(query, by: id)  // no later layer may build on a stack that lacks these changes
                throw error
            }
        } then: { [self] result in
            retrying?.cancel()
            if result.failure == nil { backoff.reset() } else { retrying = after(backoff.next(), again) }
        }
    }

    func close() {
        isClosed = true
        shelf.note { [query, id] in $0.lists.release(query, by: id) }
    }
}
