import Foundation

/// Persists the owner and the outbox entries in a store that may fail, be full or be wiped at any call. It also holds
/// the ``ListCache``, because writing an entry may evict lists.
///
/// 1. It is only used on the queue of ``UserStore``.
/// 2. An entry or a list is written only after the item `meta` names the owner.
/// 3. A failed call may have taken effect. Its item counts as dirty until it is known to match `expected` again.
final class OutboxStore: @unchecked Sendable {
    enum Meta: Equatable {
        case missing, broken, newer
        case owned(Identity)
    }

    static let format: Int64 = 2
    static let metaName = "meta"
    static let newer = TidewireError(.storage, "the store has a newer format, and is left alone: update the app")
    // An item counts as damaged if reading it fails for this long while the store works.
    private static let unreadableTimeout: TimeInterval = 5

    let lists: ListCache

    private let store: any Store
    private var owner = Identity()
    private var isMetaDirty = false
    private var expected: [String: Data] = [:]  // The outbox's items should have these contents, by name.
    private var dirty: Set<String> = []
    private var failingSince: [String: TimeInterval] = [:]  // Reading each of these items has failed since this time.

    init(_ store: any Store) {
        self.store = store
        lists = ListCache(store)
    }

    var needsRepair: Bool { isMetaDirty || !dirty.isEmpty || lists.needsRepair }

    static func meta(naming owner: Identity) -> Data {
        Data(JSON.object([("format", "\(format)")] + owner.fields).utf8)
    }

    func readMeta() throws -> Meta {
        guard let data = try retryOnce({ try store.read(Self.metaName) }) else { return .missing }
        guard let meta = try? Op(JSON(ArraySlice(data))), let format = meta["format"]?.integer else { return .broken }
        guard format <= Self.format else { return .newer }
        let stored = Identity(stored: meta)
        if owner.isBlank { owner = stored }
        return .owned(stored)
    }

    /// Works like ``readMeta()``, but deletes the owner of an otherwise empty part, unless the key or a node has
    /// confirmed that owner. The app may have had the previous user's token for one start, which must not lock the
    /// key's user out for good.
    func openMeta(key: String?) throws -> Meta {
        let meta = try readMeta()
        guard let key, case .owned(let stored) = meta, !stored.isBlank else { return meta }
        guard stored.user == nil, stored.sub != Array(key.utf8) else { return meta }
        guard try retryOnce(store.names) == [Self.metaName] else { return meta }
        owner = Identity()
        try retryOnce { try store.delete(Self.metaName) }
        return .missing
    }

    func claim(for identity: Identity) throws {
        owner = identity
        try ensureMeta()
        try flushDirty()
    }

    /// Runs a job that writes. The owner is checked before and after, so that a wipe in between leaves no data without
    /// an owner.
    func writing<T>(_ job: () throws -> T) throws -> T {
        try ensureMeta()
        defer {
            try? ensureMeta()
            try? flushDirty()
        }
        return try job()
    }

    /// Retries the calls that have failed, and writes the entries again if the store was wiped.
    func repair() throws {
        guard needsRepair || !expected.isEmpty else { return }
        try ensureMeta()
        try flushDirty()
        try lists.repair()
    }

    /// Returns the outbox's items that can be read, the highest sequence number, and the error if some item cannot be
    /// read yet.
    func loadEntries() throws -> (items: [String: Data], lastNumber: Int, failure: TidewireError?) {
        try? repair()
        var failure: TidewireError?
        var damaged: [String: Data] = [:]  // These items are returned as empty, so the outbox treats them as corrupt.
        let names = Set(try retryOnce(store.names))
        for name in names where expected[name] == nil && !dirty.contains(name) {
            guard let key = OutboxEntry.Key(name: name) else { continue }
            if name != key.names.last(where: { names.contains($0) && !dirty.contains($0) }) {
                dirty.insert(name)  // A process was killed in the middle of `markSent` or `markRefused`.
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

    /// Records a failed read. Returns whether the item keeps failing although the store works. On a locked phone the
    /// whole store fails, and no item counts as damaged.
    private func isDamaged(_ name: String) -> Bool {
        guard (try? ensureMeta()) != nil else { return false }
        let since = failingSince[name] ?? uptime()
        failingSince[name] = since
        return uptime() - since >= Self.unreadableTimeout
    }

    func save(_ data: Data, as key: OutboxEntry.Key) throws { try writing { try set(key.out, to: data) } }

    /// Stores a request as sent instead of queued.
    func markSent(_ key: OutboxEntry.Key, as data: Data) throws {
        try writing {
            try set(key.wait, to: data)
            scheduleDelete(key.out)
        }
    }

    /// Stores an entry as refused instead of waiting. If that write fails, as in a full store, `brief` overwrites the
    /// waiting item.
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

    /// Deletes an entry now. If this throws, the entry is kept.
    func remove(_ key: OutboxEntry.Key) throws {
        try writing {
            for name in key.names where isUsed(name) { try set(name, to: nil) }
        }
    }

    /// Deletes an entry now, or later when the store works again.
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

    /// Orders `out` items before `wait` and `back` items for deletion. If the process were killed midway and only an
    /// entry's `out` item remained, the entry would be sent again.
    static func inSafeOrder(_ names: some Sequence<String>) -> [String] {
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
            // The entries become dirty even if `meta` existed: the store may be wiped right now, and once `meta` is
            // written again, nothing shows that the entries are gone.
            dirty.formUnion(expected.keys)
            try put(Self.meta(naming: owner), at: Self.metaName)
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
