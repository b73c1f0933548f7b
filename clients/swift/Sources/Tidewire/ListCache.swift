import Foundation

/// The lists in a store: which there are, and which go first. Only the queue of ``Shelf`` uses it.
final class ListCache {
    /// An order to delete the lists that a subject covers.
    struct Purge: Hashable, Sendable {
        let subject: Subject
        /// Also those that cover the subject.
        let includesWider: Bool
        /// The names of lists that stay.
        var spared: Set<String> = []

        func hits(_ other: Subject) -> Bool { includesWider ? subject.overlaps(other) : subject.covers(other) }
    }

    private static let maxLists = 500

    /// The names of the lists that have listeners.
    var open: Set<String> = []

    private let store: any Store
    private var usages: [String: ListUsage] = [:]  // those that have been read
    private var used: Set<String> = []  // the stored lists that this start of the app has used
    private var stacks: [String: (writer: UUID, stack: Layers)] = [:]
    private var purges: Set<Purge> = []  // not carried out yet

    init(_ store: any Store) { self.store = store }

    var needsRepair: Bool { !purges.isEmpty }

    /// Loads a list whose rows are about to be shown. The next save of `writer` may build on it.
    func load(_ query: Query, for writer: UUID) throws -> (list: StoredList, wasUnconfirmed: Bool)? {
        try repair()
        guard let (list, stack) = try Layers.load(query, from: store) else { return nil }
        stacks[query.name] = (writer, stack)
        return (list, usage(of: query.name)?.isUnconfirmed == true)
    }

    /// Notes a use of a list, if that is stored.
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

    /// Frees the memory of a writer that saves no more.
    func release(_ query: Query, by writer: UUID) {
        if stacks[query.name]?.writer == writer { stacks[query.name] = nil }
    }

    /// Saves a list in which these keys have changed since the writer's last save or load. Nil: any may have.
    func save(_ list: StoredList, changed: Set<String>?, of query: Query, by writer: UUID) throws {
        let name = query.name
        let known = stacks.removeValue(forKey: name)  // after a failure the next save starts from nothing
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

    /// Returns the rows for a query from the newest list that has them.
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

    /// Deletes lists. If that fails, no list is loaded or saved until it has succeeded.
    func purge(_ purge: Purge) throws {
        purges.insert(purge)
        try repair()
    }

    func repair() throws {
        for purge in purges {
            let all = try items()
            for name in all.keys where !purge.spared.contains(name) {
                // A list that cannot be read may be one of them.
                if usage(of: name).map({ purge.hits($0.query.subject) }) ?? true { try delete(name, of: all) }
            }
            purges.remove(purge)
        }
    }

    /// Gives up one list after the other until a write succeeds. For a list, only less valuable ones go.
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

    /// Returns the names of all entries by the name of their list.
    private func items() throws -> [String: Set<String>] {
        var all: [String: Set<String>] = [:]
        for name in try retryOnce(store.names) {
            if let list = Layers.list(of: name) { all[list, default: []].insert(name) }
        }
        usages = usages.filter { all[$0.key] != nil }  // a store may drop lists by itself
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
        // Layer 0 is first, and without it the others are never shown.
        for item in all[name]?.sorted() ?? [] { try retryOnce { try store.delete(item) } }
    }

    private func usage(of name: String) -> ListUsage? { try? readUsage(of: name) }

    /// A list of format 1 has no card, but its head says enough.
    private func readUsage(of name: String) throws -> ListUsage? {
        for item in [name + ListUsage.suffix, name] where usages[name] == nil {
            usages[name] = try retryOnce { try store.read(item) }.flatMap(ListUsage.init(stored:))
        }
        return usages[name]
    }

    private func put(_ data: Data, at name: String) throws {
        guard let files = store as? FileStore else { return try store.write(data, to: name) }
        try files.writeIfFits(data, to: name)
    }

    private func write(_ usage: ListUsage) {
        usages[usage.query.name] = usage
        try? retryOnce { try put(usage.stored, at: usage.query.name + ListUsage.suffix) }  // a list is right without it
    }
}
