/// Keeps refused publishes until the app dismisses them.
@Engine
final class Refusals {
    /// The outbox has stopped, because the client is closed or its user has changed.
    var isOver = false

    private let userStore: UserStore
    private var entries: [OutboxEntry] = []  // They are in the order in which they were published.

    init(_ userStore: UserStore) { self.userStore = userStore }

    var all: [Refused] { entries.compactMap(\.refused) }

    var keys: [OutboxEntry.Key] { entries.map(\.key) }

    /// Adds an entry. An app may never dismiss any, so the oldest are dropped at the limits.
    func add(_ entry: OutboxEntry) {
        entries.insert(entry, at: entries.lastIndex { $0.key < entry.key }.map { $0 + 1 } ?? 0)
        while !isOver, !OutboxEntry.fit(entries), let oldest = entries.first {
            let message =
                "too many refused publishes are kept, so this one is dropped: dismiss those that you have shown"
            userStore.report(oldest.error(oldest.refusal?.code ?? .storage, message))
            discard(oldest)
        }
    }

    /// Returns the attempts of the refused entry that a new one retries, so that the node checks them for a duplicate.
    func attempts(before entry: OutboxEntry) -> OutboxEntry.Tried? {
        entries.last { $0.has(entry.mid) && $0.subject == entry.subject }?.tried
    }

    /// Drops the refused entries whose message id the app has published again to the same subject.
    func replace(by entry: OutboxEntry) {
        for old in entries where !isOver && old.key < entry.key && old.has(entry.mid) && old.subject == entry.subject {
            discard(old)
        }
    }

    func dismiss(_ mid: String, then done: @escaping @Engine @Sendable (TidewireError?) -> Void) {
        guard !isOver else { return done(TidewireError(.closed, "the client is closed, or its user has changed")) }
        let keys = entries.filter { $0.has(mid) }.map(\.key)
        userStore.use(forOutbox: true) { outboxStore in
            for key in keys { try outboxStore.remove(key) }
        } then: { [self] result in
            if result.failure == nil { entries.removeAll { keys.contains($0.key) } }
            done(result.failure)
        }
    }

    /// Removes all entries from memory, but not from the store.
    func unload() { entries = [] }

    private func discard(_ entry: OutboxEntry) {
        entries.removeAll { $0 === entry }
        userStore.use(forOutbox: true) { [key = entry.key] in try $0.discard(key) }
    }
}
