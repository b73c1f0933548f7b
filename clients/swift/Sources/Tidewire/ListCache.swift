import Foundation

/// Caches lists in a store, and evicts them when space runs out. It is only used on the queue of ``UserStore``.
final class ListCache {
    /// A purge deletes the cached lists that a subject covers.
    struct Purge: Hashable, Sendable {
        let subject: Subject
        /// The purge also deletes the lists that cover the subject.
        let includesWider: Bool
        /// The lists with these names are kept.
        var spared: Set<String> = []

        func hits(_ other: Subject) -> Bool { includesWider ? subject.overlaps(other) : subject.covers(other) }
    }

    private static let maxLists = 500

    /// The lists with these names have listeners.
    var open: Set<String> = []

    private let store: any Store
    private var usages: [String: ListUsage] = [:]  // The usages are cached here once they have been read.
    private var used: Set<String> = []  // This launch of the app has used these stored lists.
    private var stacks: [String: (writer: UUID, stack: Layers)] = [:]
    private var purges: Set<Purge> = []  // These purges have not succeeded yet.

    init(_ store: any Store) { self.store = store }

    var needsRepair: Bool { !purges.isEmpty }

    /// Loads a list whose rows are about to be shown. The next save by `writer` may add a layer to it.
    func load(_ query: Query, for writer: UUID) throws -> (list: StoredList, wasUnconfirmed: Bool)? {
        try repair()
        guard let (list, stack) = try Layers.load(query, from: store) else { return nil }
        stacks[query.name] = (writer, stack)
        return (list, usage(of: query.name)?.isUnconfirmed == true)
    }

    /// Records a use of a list, if the list is stored.
    func touch(_ query: Query, isUnconfirmed: Bool) {
        guard var usage = usage(of: query.name) else { return }
        let now = Date().milliseconds
        let isFirstUse = used.insert(query.name).inserted
        guard isFirstUse || usage.isUnconfirmed != isUnconfirmed || abs(now - usage.used) > 60_000 else { return }
        if isFirstUse { usage.earlierLaunches += 1 }
        usage.used = now
        usage.isUnconfirmed = isUnconfirmed
        write(usage)
    }

    /// Frees the memory that was kept for a writer's next save.
    func release(_ query: Query, by writer: UUID) {
        if stacks[query.name]?.writer == writer { stacks[query.name] = nil }
    }

    /// Saves a list. `changed` has the keys that have changed since the writer's last save or load, or is nil if any
    /// may have.
    func save(_ list: StoredList, changed: Set<String>?, of query: Query, by writer: UUID) throws {
        let name = query.name
        let known = stacks.removeValue(forKey: name)  // If this save fails, the next one writes the whole list.
        try repair()
        let all = try items()
        let present = all[name] ?? []
        var stack = Layers(query)
        if let known, known.writer == writer, changed != nil, known.stack.names.allSatisfy(present.contains) {
            stack = known.stack
        }
        touch(query, isUnconfirmed: false)
        var usage = usage(of: name) ?? ListUsage(query)
        usage.used = Date().milliseconds
        if present.isEmpty && all.count >= Self.maxLists {
            let victims = evictionCandidates(of: all, below: usage).prefix(all.count + 1 - Self.maxLists)
            guard !victims.isEmpty else { return }
            for victim in victims { try delete(victim, of: all) }
        }
        let item = stack.push(list, changed: changed ?? [])
        do {
            try withEviction(for: usage) { try put(item.data, at: item.name) }
        } catch is FileStore.Full {
            return try delete(name, of: all)
        }
        stacks[name] = (writer, stack)
        used.insert(name)
        if !present.contains(name + ListUsage.suffix) { write(usage) }
        for stale in present.subtracting(stack.names + [name + ListUsage.suffix]) { try store.delete(stale) }
    }

    /// Returns fallback rows for a query from the newest stored list that can answer it.
    func findFallback(to query: Query) throws -> Fallback? {
        try repair()
        var best: Fallback?
        for name in try items().keys {
            guard let source = try readUsage(of: name)?.query, source.filterBytes == query.filterBytes,
                source.subject.covers(query.subject), let (list, _) = try Layers.load(source, from: store),
                list.asOf > best?.asOf ?? .distantPast
            else { continue }
            best = Fallback(from: list, in: source.order, to: query) ?? best
        }
        return best
    }

    /// Deletes lists. If that fails, no list is loaded or saved until a retry has succeeded.
    func purge(_ purge: Purge) throws {
        purges.insert(purge)
        try repair()
    }

    func repair() throws {
        for purge in purges {
            let all = try items()
            for name in all.keys where !purge.spared.contains(name) {
                // A list whose subject cannot be read may be affected, so it is deleted too.
                if usage(of: name).map({ purge.hits($0.query.subject) }) ?? true { try delete(name, of: all) }
            }
            purges.remove(purge)
        }
    }

    /// Runs a write, and evicts one list after another until it succeeds. If the write is for a list, `usage` describes
    /// it, and lists with a higher eviction score are kept.
    func withEviction(for usage: ListUsage? = nil, _ write: () throws -> Void) throws {
        guard let failure = Result(catching: { try retryOnce(write) }).failure else { return }
        if (failure as? FileStore.Full)?.canFit == false { throw failure }
        let all = try items()
        for victim in evictionCandidates(of: all, below: usage) {
            try delete(victim, of: all)
            if (try? write()) != nil { return }
        }
        throw failure
    }

    /// Returns the names of the items of each stored list.
    private func items() throws -> [String: Set<String>] {
        var all: [String: Set<String>] = [:]
        for name in try retryOnce(store.names) {
            if let list = Layers.list(of: name) { all[list, default: []].insert(name) }
        }
        usages = usages.filter { all[$0.key] != nil }  // A store may evict lists by itself.
        used.formIntersection(all.keys)
        return all
    }

    private func evictionCandidates(of all: [String: Set<String>], below incoming: ListUsage?) -> [String] {
        let own = incoming?.query.name
        let maxScore = incoming?.evictionScore(isOpen: false) ?? .max
        let scores = all.keys.map { (name: $0, score: usage(of: $0)?.evictionScore(isOpen: open.contains($0)) ?? 0) }
        return scores.filter { $0.name != own && $0.score <= maxScore }.sorted { $0.score < $1.score }.map(\.name)
    }

    private func delete(_ name: String, of all: [String: Set<String>]) throws {
        usages[name] = nil
        stacks[name] = nil
        // The item on which the others build is deleted first, so the rest is never shown if the process is killed.
        for item in all[name]?.sorted() ?? [] { try retryOnce { try store.delete(item) } }
    }

    private func usage(of name: String) -> ListUsage? { try? readUsage(of: name) }

    /// Format 1 stored no ``ListUsage``, so the usage of such a list is derived from the item that has its rows.
    private func readUsage(of name: String) throws -> ListUsage? {
        for item in [name + ListUsage.suffix, name] where usages[name] == nil {
            usages[name] = try retryOnce { try store.read(item) }.flatMap(ListUsage.init(stored:))
        }
        return usages[name]
    }

    private func put(_ data: Data, at name: String) throws {
        let part = store as? StorePart ?? StorePart(store, key: nil)
        guard let files = part.store as? FileStore else { return try store.write(data, to: name) }
        try files.writeIfFits(data, to: part.tagged(name))
    }

    private func write(_ usage: ListUsage) {
        usages[usage.query.name] = usage
        // A list is still valid without its stored ListUsage.
        try? retryOnce { try put(usage.stored, at: usage.query.name + ListUsage.suffix) }
    }
}
