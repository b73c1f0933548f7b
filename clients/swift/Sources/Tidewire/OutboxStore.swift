import Foundation

/// Keeps the owner and the publishes in a store that may fail, be full or vanish at any call.
///
/// 1. Only the queue of ``Shelf`` uses it.
/// 2. Nothing is written unless the entry `meta` names the owner.
/// 3. A call that has failed may have taken effect. Its entry is doubtful until it is as `letters` says again.
final class OutboxStore: @unchecked Sendable {
    enum Meta: Equatable {
        case missing, broken, newer
        case owned(Identity)
    }

    static let format: Int64 = 2
    static let metaName = "meta"
    static let newer = TidewireError(.storage, "the store has a newer format, and is left alone: update the app")
    static let broken = TidewireError(.storage, "the store has lost its owner: its publishes stay unsent in unowned-*")
    private static let unreadableTimeout: TimeInterval = 5  // with an entry that fails in a store that works

    let lists: ListCache

    private let store: any Store
    private var owner = Identity()
    private var isMetaDirty = false
    private var expected: [String: Data] = [:]  // what the entries of publishes should have, by their names
    private var dirty: Set<String> = []
    private var failingSince: [String: TimeInterval] = [:]  // by the names of entries that cannot be read

    init(_ store: any Store) {
        self.store = store
        lists = ListCache(store)
    }

    var needsRepair: Bool { isMetaDirty || !dirty.isEmpty || lists.needsRepair }

    func readMeta() throws -> Meta {
        guard let data = try retryOnce({ try store.read(Self.metaName) }) else { return .missing }
        guard let meta = try? Op(JSON(ArraySlice(data))), let format = meta["format"]?.integer else { return .broken }
        guard format <= Self.format else { return .newer }
        let stored = Identity(user: meta["user"]?.string, sub: meta["sub"]?.string)
        if owner.isUnknown { owner = stored }
        return .owned(stored)
    }

    /// Reads the owner. If that entry is broken, lists go, and publishes get names under which nobody sends them.
    func open() throws -> Meta {
        let meta = try readMeta()
        guard meta == .broken else { return meta }
        let names = try store.names()
        for name in names where Layers.list(of: name) != nil { try store.delete(name) }
        for name in names where OutboxEntry.Key(name: name) != nil {
            if let data = try store.read(name) { try store.write(data, to: "unowned-" + name) }
            try store.delete(name)
        }
        try store.delete(Self.metaName)
        return meta
    }

    func claim(for identity: Identity) throws {
        owner = identity
        try ensureMeta()
        try flushDirty()
    }

    /// Runs a job that writes. If the store vanishes meanwhile, what the job wrote must not stay without an owner.
    func writing<T>(_ job: () throws -> T) throws -> T {
        try ensureMeta()
        defer {
            try? ensureMeta()
            try? flushDirty()
        }
        return try job()
    }

    /// Makes up for calls that have failed, and fills a store that has vanished.
    func repair() throws {
        guard needsRepair || !expected.isEmpty else { return }
        try ensureMeta()
        try flushDirty()
        try lists.repair()
    }

    /// Returns the entries of all publishes that can be read, and why others cannot.
    func loadEntries() throws -> (items: [String: Data], lastNumber: Int, failure: TidewireError?) {
        try? repair()
        var failure: TidewireError?
        var damaged: [String: Data] = [:]  // they count as empty, so as broken
        let names = Set(try retryOnce(store.names))
        for name in names where expected[name] == nil && !dirty.contains(name) {
            guard let key = OutboxEntry.Key(name: name) else { continue }
            if name != key.names.last(where: { names.contains($0) && !dirty.contains($0) }) {
                dirty.insert(name)  // a process has ended in the middle of `move` or `handBack`
                continue
            }
            do {
                expected[name] = try retryOnce { try store.read(name) }
            } catch _ where isDamaged(name) {
                damaged[name] = Data()
            } catch {
                failure = TidewireError(.storage, "cannot read a stored publish, so the others wait: \(error)")
            }
        }
        let numbers = names.union(expected.keys).compactMap { OutboxEntry.Key(name: $0)?.number }
        return (expected.merging(damaged) { read, _ in read }, numbers.max() ?? 0, failure)
    }

    /// Notes a failed read. Returns whether the entry keeps failing although the store works, unlike a locked phone's.
    private func isDamaged(_ name: String) -> Bool {
        guard (try? ensureMeta()) != nil else { return false }
        let since = failingSince[name] ?? uptime()
        failingSince[name] = since
        return uptime() - since >= Self.unreadableTimeout
    }

    func save(_ data: Data, as key: OutboxEntry.Key) throws { try writing { try set(key.out, to: data) } }

    /// Turns a queued request into one that is sent.
    func markSent(_ key: OutboxEntry.Key, as data: Data) throws {
        try writing {
            try set(key.wait, to: data)
            scheduleDelete(key.out)
        }
    }

    /// Turns a waiting publish into a refused one. A store with no room for both gets `brief` in the old place.
    func markRefused(_ key: OutboxEntry.Key, as data: Data, orAs brief: Data) throws {
        try writing {
            do {
                try set(key.back, to: data)
                scheduleDelete(key.out)
                if isUsed(key.wait) { scheduleDelete(key.wait) }
            } catch {
                try set(expected[key.wait] == nil ? key.out : key.wait, to: brief)
            }
        }
    }

    /// Deletes a publish, or throws and keeps it.
    func remove(_ key: OutboxEntry.Key) throws {
        try writing {
            for name in key.names where isUsed(name) { try set(name, to: nil) }
        }
    }

    /// Deletes a publish, now or when the store works again.
    func discard(_ key: OutboxEntry.Key) throws {
        for name in key.names where isUsed(name) { scheduleDelete(name) }
        try writing(flushDirty)
    }

    func wipe(as user: Identity) throws {
        try check(readMeta(), allows: user)
        expected = [:]
        dirty = []
        for name in Self.inSafeOrder(try retryOnce(store.names)) where name != Self.metaName {
            try retryOnce { try store.delete(name) }
        }
        try retryOnce { try store.delete(Self.metaName) }
    }

    /// Puts `out` before `wait` and `back`: a publish that has only its first entry left would be sent again.
    private static func inSafeOrder(_ names: some Sequence<String>) -> [String] {
        let all = names.sorted(by: >)
        return all.filter { $0.hasPrefix("out-") } + all.filter { !$0.hasPrefix("out-") }
    }

    private func check(_ meta: Meta, allows user: Identity) throws {
        if meta == .newer { throw Self.newer }
        if case .owned(let stored) = meta, !stored.isSame(as: user) { throw Account.otherUser }
    }

    private func ensureMeta() throws {
        isMetaDirty = true
        let meta = try readMeta()
        try check(meta, allows: owner)
        if meta != .owned(owner) {
            // Also if it was there: the store may vanish just now, and the new entry would hide that.
            dirty.formUnion(expected.keys)
            try put(Data(JSON.object([("format", "\(Self.format)")] + owner.fields).utf8), at: Self.metaName)
        }
        isMetaDirty = false
    }

    private func flushDirty() throws {
        for name in Self.inSafeOrder(dirty) where expected[name] == nil { try set(name, to: nil) }
        guard !dirty.isEmpty, !isMetaDirty else { return }
        for name in dirty.sorted() { try set(name, to: expected[name]) }
        try ensureMeta()
    }

    private func isUsed(_ name: String) -> Bool { expected[name] != nil || dirty.contains(name) }

    private func scheduleDelete(_ name: String) {
        expected[name] = nil
        dirty.insert(name)
    }

    private func set(_ name: String, to data: Data?) throws {
        dirty.insert(name)
        try put(data, at: name)
        expected[name] = data
        dirty.remove(name)
    }

    private func put(_ data: Data?, at name: String) throws {
        guard let data else { return try retryOnce { try store.delete(name) } }
        try lists.withEviction { try store.write(data, to: name) }
    }
}
