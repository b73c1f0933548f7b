/// The publishes that were handed back, until the app has taken them.
@Engine
final class Refusals {
    /// The store is closed, or may be another user's by now.
    var isOver = false

    private let userStore: UserStore
    private var entries: [OutboxEntry] = []  // in the order in which they were published

    init(_ userStore: UserStore) { self.userStore = userStore }

    var all: [Refused] { entries.compactMap(\.refused) }

    /// An app may never dismiss any, so the oldest make room.
    func add(_ entry: OutboxEntry) {
        entries.insert(entry, at: entries.lastIndex { $0.key < entry.key }.map { $0 + 1 } ?? 0)
        while !isOver, !OutboxEntry.fit(entries), let oldest = entries.first {
            let message =
                "too many refused publishes are kept, so this one is dropped: dismiss those that you have shown"
            userStore.report(oldest.error(oldest.refusal?.code ?? .storage, message))
            discard(oldest)
        }
    }

    /// Returns the attempts of the publish that a new one repeats. The node must look for them.
    func attempts(before entry: OutboxEntry) -> OutboxEntry.Tried? {
        entries.last { $0.has(entry.mid) && $0.subject == entry.subject }?.tried
    }

    /// Drops what the app has published again.
    func replace(by entry: OutboxEntry) {
        for old in entries where !isOver && old.key < entry.key && old.has(entry.mid) { discard(old) }
    }

    func dismiss(_ mid: String, then done: @escaping @Engine @Sendable (TidewireError?) -> Void) {
        guard !isOver else { return done(TidewireError(.closed, "the client is closed, or its user has changed")) }
        let keys = entries.filter { $0.has(mid) }.map(\.key)
        userStore.use { outboxStore in
            for key in keys { try outboxStore.remove(key) }
        } then: { [self] result in
            if result.failure == nil { entries.removeAll { keys.contains($0.key) } }
            done(result.failure)
        }
    }

    /// Empties the memory, not the store.
    func unload() { entries = [] }

    private func discard(_ entry: OutboxEntry) {
        entries.removeAll { $0 === entry }
        userStore.use { [key = entry.key] in try $0.discard(key) }
    }
}
