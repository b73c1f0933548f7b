import Foundation

/// Moves what was stored without a key into the part of its owner's key.
///
/// 1. The item `moving` is written first and deleted last. While it exists, only its key continues, so a crash loses
///    nothing. It also keeps the ``KeylessVerdict``, which the move itself would change.
/// 2. Each item is copied before it is deleted, and no copy replaces an item of the key.
/// 3. The store is not used until the move has ended, because a copy must not be sent while its original exists.
/// 4. It is only used on the queue of ``UserStore``, apart from ``plan(for:partOwner:)``.
final class KeylessMove: @unchecked Sendable {
    /// A claimant is the client's user, as far as tokens and nodes have shown that.
    struct Claimant: Sendable {
        let user: Identity
        /// A node has accepted a token of this user.
        let isConfirmed: Bool
    }

    static let left = TidewireError(
        .storage, "what was stored without a storeKey stays, because no key or node has shown that it is this user's")

    // This item of the keyless part has the tag of the key to which that part is being moved.
    private static let marker = "moving"
    private static let meta = OutboxStore.metaName
    // The id of a moved outbox entry begins with this, so that it sorts before the key's own entries and equals none.
    private static let moved = "000000000000-"
    // Clients with different keys may share a store, and only one of them may take the items.
    private static let lock = NSLock()

    /// The next call of ``finish()`` moves what belongs to this user.
    fileprivate var due: Claimant?
    let part: StorePart

    private let keyless: StorePart
    private let report: @Engine @Sendable (TidewireError) -> Void
    private var failingSince: [String: TimeInterval] = [:]  // Reading each of these items has failed since this time.
    private var isUsable: Bool?  // It is nil until the first move has ended.
    private var wasInUse: Bool?  // The key's part may have sent publishes before this client opened it.
    // The keyless part has this owner, and nothing has shown yet who that is. Only the first move writes it on the
    // queue, so the engine may use it afterwards.
    private var waiting: Identity?

    init(to part: StorePart, report: @escaping @Engine @Sendable (TidewireError) -> Void) {
        self.report = report
        self.part = part
        keyless = StorePart(part.store, key: nil)
    }

    /// Runs the move that is due. Returns false if the client has no key, and the keyless part is a user's.
    func finish() throws -> Bool {
        guard let claimant = due else { return isUsable == true }
        if part.key == nil {
            isUsable = try isUnowned()
        } else {
            let owner = try items().isEmpty ? nil : Self.lock.withLock { try move(for: claimant) }
            if isUsable == nil { waiting = owner }
            isUsable = true
        }
        due = nil
        return isUsable == true
    }

    /// Deletes the keyless part for a logout, if it is this key's. Returns whether items stay that may be the user's.
    func discard(for claimant: Claimant) throws -> Bool {
        guard part.key != nil else { return false }
        return try Self.lock.withLock {
            let names = try items().filter { $0 != Self.meta && $0 != Self.marker }
            if let marker = try read(Self.marker) {
                guard verdict(in: marker) != nil else { return false }
            } else {
                guard let owner = try owner(of: keyless), Self.isSomebody(owner) else { return false }
                let isOurs = belongsToKey(owner, claimant, try self.owner(of: part) ?? Identity())
                guard isOurs == true else { return isOurs == nil && !names.isEmpty }
            }
            // The owner and the marker go last, so that no other key gets what a crash leaves.
            try (OutboxStore.inSafeOrder(names) + [Self.meta, Self.marker]).forEach(delete)
            return false
        }
    }

    /// Returns whether a node has just shown a user to be the owner. Call it after the first move.
    @Engine fileprivate func plan(for claimant: Claimant, partOwner: Identity) -> Bool {
        guard let owner = waiting, belongsToKey(owner, claimant, partOwner) == true else { return false }
        waiting = nil
        return true
    }

    /// Returns whether only a node can tell if the keyless part is the claimant's. Call it after the first move.
    @Engine func needsNode(for claimant: Claimant, partOwner: Identity) -> Bool {
        waiting.map { belongsToKey($0, claimant, partOwner) == nil } ?? false
    }

    private func isUnowned() throws -> Bool {
        guard try read(Self.marker) == nil else { return false }
        let meta = try OutboxStore(keyless).readMeta()
        if meta == .broken { try quarantine() }
        if case .owned(let owner) = meta { return owner.isBlank }
        return true
    }

    /// Frees a keyless part whose owner is corrupt. It deletes the lists, and renames the publishes to `unowned-*`,
    /// where no client sends them.
    private func quarantine() throws {
        try items().filter(Self.isList).forEach(delete)
        for name in try items() where OutboxEntry.Key(name: name) != nil {
            if let data = try read(name) { try keyless.write(data, to: "unowned-" + name) }
            try delete(name)
        }
        try delete(Self.meta)
        let error = TidewireError(.storage, "the store has lost its owner: its publishes stay unsent in unowned-*")
        Engine.post { [report] in report(error) }
    }

    /// Returns the owner of the keyless part if a later token or answer could still start the move.
    private func move(for claimant: Claimant) throws -> Identity? {
        let marker = try read(Self.marker)
        let begun = marker.flatMap(verdict(in:))
        guard marker == nil || begun != nil, let owner = try owner(of: keyless) else { return nil }
        let present = Set(try retryOnce(part.names))
        let partOwner = try self.owner(of: part) ?? Identity()
        let hasOwner = Self.isSomebody(owner)
        // A part that has never reached a node has sent nothing, but only a cluster that names its users shows that.
        wasInUse = wasInUse ?? (!present.isEmpty && (partOwner.user != nil || owner.user == nil))
        var verdict = begun ?? (!hasOwner ? .ownerless : wasInUse == true ? .outdated : .send)
        // A move of 0.12.0 has no verdict, but it has copied any owner before it deleted the original.
        if begun == .send && !hasOwner && partOwner.isBlank { verdict = .ownerless }
        if marker == nil {
            // Items without an owner go only to a new key, because a client without a login may go on writing them.
            if !hasOwner && present.contains(Self.meta) { return nil }
            if hasOwner && belongsToKey(owner, claimant, partOwner) != true { return owner }
        }
        if verdict != begun { try put(markerItem(for: verdict), at: Self.marker, in: keyless) }
        if hasOwner && partOwner.isBlank { try put(OutboxStore.meta(naming: owner), at: Self.meta, in: part) }
        try delete(Self.meta)
        let names = try items().filter { $0 != Self.marker }
        // The lists go last, because they are dropped if the store is full.
        let ordered = names.filter { !Self.isList($0) } + names.filter(Self.isList)
        let copies = present.union(names.map(Self.copyName))
        let damaged = try ordered.filter { try !moveItem($0, verdict, present: present, expected: copies) }
        if damaged.isEmpty { try delete(Self.marker) }
        return nil
    }

    private func markerItem(for verdict: KeylessVerdict) -> Data { Data((part.tag + verdict.rawValue).utf8) }

    /// Returns nil if the marker is another key's.
    private func verdict(in marker: Data) -> KeylessVerdict? {
        KeylessVerdict.allCases.first { markerItem(for: $0) == marker }
    }

    /// Returns nil until the key or a node has shown the answer. A token can only rule the user out, because an app may
    /// still have the previous user's token when it already has the next one's key.
    private func belongsToKey(_ owner: Identity, _ claimant: Claimant, _ partOwner: Identity) -> Bool? {
        let user = claimant.user
        guard owner.isSame(as: user), owner.isSame(as: partOwner) else { return false }
        let id = owner.user ?? owner.sub
        if part.key.map({ Array($0.utf8) }) == id { return true }
        guard claimant.isConfirmed else { return nil }
        if user.user != nil && (owner.user != nil || user.user == id) { return true }
        let names = [owner.kept, user.kept, owner.user == nil ? Array(owner.digests.keys) : []].first { !$0.isEmpty }
        return names?.allSatisfy { owner.digests[$0] == user.digests[$0] } == true
    }

    /// Returns false if the item is damaged. It then stays with the marker, and the next client tries again.
    /// `present` has the names in the key's part before the move, and `expected` also those of all copies.
    private func moveItem(
        _ name: String, _ verdict: KeylessVerdict, present: Set<String>, expected: Set<String>
    ) throws -> Bool {
        let copy = Self.copyName(name)
        let data: Data?
        do {
            data = try read(name)
        } catch {
            let since = failingSince[name] ?? uptime()
            failingSince[name] = since
            if uptime() - since < 5 { throw error }
            return false
        }
        if let key = OutboxEntry.Key(name: copy), copy == key.out, let refusal = data.flatMap(verdict.refusal(of:)) {
            // A refusal or a sent request wins over the waiting item that a crash has left beside it.
            if expected.isDisjoint(with: [key.wait, key.back]) { try put(refusal, at: key.back, in: part) }
        } else if let data, !present.contains(copy) {
            try put(data, at: copy, in: part)
        }
        try delete(name)
        return true
    }

    /// A full store gets room from the old lists, because those can be downloaded again.
    private func put(_ data: Data, at name: String, in target: StorePart) throws {
        if (try? retryOnce { try target.write(data, to: name) }) != nil { return }
        try items().filter(Self.isList).forEach(keyless.delete)
        if !Self.isList(name) { try target.write(data, to: name) }
    }

    /// Returns nil if the owner is corrupt or of a newer format.
    private func owner(of store: StorePart) throws -> Identity? {
        switch try OutboxStore(store).readMeta() {
        case .missing: Identity()
        case .owned(let owner): owner
        case .broken, .newer: nil
        }
    }

    private func read(_ name: String) throws -> Data? { try retryOnce { try keyless.read(name) } }

    private func delete(_ name: String) throws { try retryOnce { try keyless.delete(name) } }

    private func items() throws -> [String] {
        let prefixes = OutboxEntry.Key.prefixes + ["list-", "unowned-", Self.meta, Self.marker]
        return try retryOnce(keyless.names).filter { prefixes.contains(where: $0.hasPrefix) }.sorted()
    }

    private static func copyName(_ name: String) -> String {
        OutboxEntry.Key.prefixes.first(where: name.hasPrefix).map { $0 + moved + name.dropFirst($0.count) } ?? name
    }

    private static func isSomebody(_ owner: Identity) -> Bool { owner.user != nil || !owner.digests.isEmpty }

    private static func isList(_ name: String) -> Bool { Layers.list(of: name) != nil }
}

extension UserStore {
    /// Makes the next job begin with the move of what a user has stored without a key.
    func scheduleMove(for user: KeylessMove.Claimant) { note { [move] _ in move?.due = user } }

    /// Schedules the move, and returns true, if a node has just shown that the old items are the user's.
    func planMove(for user: KeylessMove.Claimant, partOwner: Identity?) -> Bool {
        guard isOpen, let partOwner, move?.plan(for: user, partOwner: partOwner) == true else { return false }
        scheduleMove(for: user)
        return true
    }
}
