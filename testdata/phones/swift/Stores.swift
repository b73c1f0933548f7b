// The rules of stored lists and publishes, without a client: no clock, no network, and a fault at a chosen call.
import Foundation

@testable import Tidewire

/// Only one thread at a time uses it.
final class MemoryStore: Store, @unchecked Sendable {
    var entries: [String: Data] = [:]
    var room = Int.max
    /// Is called with the entry's name before each call, and again after each change.
    var fault: (String) throws -> Void = { _ in }

    var size: Int { entries.values.reduce(0) { $0 + $1.count } }

    func names() throws -> [String] {
        try fault("")
        return Array(entries.keys)
    }

    func read(_ name: String) throws -> Data? {
        try fault(name)
        return entries[name]
    }

    func write(_ data: Data, to name: String) throws {
        try fault(name)
        guard size - (entries[name]?.count ?? 0) + data.count <= room else { throw POSIXError(.ENOSPC) }
        entries[name] = data
        try fault(name)
    }

    func delete(_ name: String) throws {
        try fault(name)
        entries[name] = nil
        try fault(name)
    }
}

enum Stores {
    static func query(filter: String = "", order: Order = .key) -> Query {
        Query(subject: Subject("/t/*"), filterBytes: Array(filter.utf8), order: order, limit: nil, conflate: 0)
    }

    static func list(_ rows: [String: Row] = [:], step: Int = 0) throws -> StoredList {
        StoredList(rows: rows, next: "kff\(step)", at: try Cursor(json: JSON(text: "[[0,1,\(step)]]")), asOf: Date())
    }

    /// Whatever fails or is dropped, a load gives a list as it once was, and after a good save the newest.
    static func layersAreAlwaysRight(in order: Order, random: inout Parsers) throws {
        let store = MemoryStore()
        let query = query(order: order)
        let listCache = ListCache(store)
        let writer = UUID()
        var rows = Rows(order)
        var history: [String?: [String: Message]] = [:]
        for step in 1...300 {
            for change in 0..<random.below(4) {
                let value = random.below(4) == 0 ? #""null":true"# : #""data":1"#
                let place = #""pos":[0,1,\#(4 * step + change)],"ts":\#(1 + random.below(9))"#
                rows.receive(try Message(frame: #"{"subject":"/t/\#(random.below(40))",\#(place),\#(value)}"#))
            }
            precondition(rows.records() == rows.all.values.sorted(by: order.precedes).map(\.message), "out of order")
            history["kff\(step)"] = rows.all.mapValues(\.message)
            if random.below(20) == 0, let name = store.entries.keys.sorted().randomElement(using: &random) {
                store.entries[name] = nil
            }
            var goodCalls = random.below(40)
            store.fault = { _ in
                goodCalls -= 1
                if goodCalls < 0 { throw POSIXError(.EIO) }
            }
            let now = try list(rows.all, step: step)
            let isSaved = (try? listCache.save(now, changed: rows.takeUnsaved(), of: query, by: writer)) != nil
            store.fault = { _ in }
            let loaded = try Layers.load(query, from: store)?.0
            precondition(loaded?.rows.mapValues(\.message) == history[loaded?.next], "wrong rows at step \(step)")
            precondition(!isSaved || loaded?.at == now.at, "an old list at step \(step)")
        }
    }

    static func searchesDoNotEvictADailyList() throws {
        let store = MemoryStore()
        let daily = query(filter: "state=open")
        for _ in 0..<2 { try ListCache(store).save(list(), changed: nil, of: daily, by: UUID()) }
        store.room = 4 * store.size
        let listCache = ListCache(store)
        for word in 0..<20 {
            let search = query(filter: "name^=\(word)")
            try listCache.save(list(), changed: nil, of: search, by: UUID())
            precondition(store.entries[search.name] != nil && store.entries[daily.name] != nil, "at search \(word)")
        }
    }

    /// A publish in a store without an owner would go to whoever comes next.
    static func aWipedStoreGetsItsOwnerBack() throws {
        for call in 0..<2 {  // before the look at the owner, and between that and the write
            let store = MemoryStore()
            let outboxStore = OutboxStore(store)
            try outboxStore.claim(for: Identity(user: "anna"))
            try outboxStore.save(Data(), as: OutboxEntry.Key(number: 1))
            var calls = 0
            store.fault = { [unowned store] _ in
                if calls == call { store.entries = [:] }
                calls += 1
            }
            try outboxStore.save(Data(), as: OutboxEntry.Key(number: 2))
            let meta = try OutboxStore(store).readMeta()
            precondition(meta == .owned(Identity(user: "anna")) && store.entries.count == 3, "\(store.entries)")
        }
    }

    static func aNewNameOfTheOwnerHidesNoLoss() throws {
        let store = MemoryStore()
        let outboxStore = OutboxStore(store)
        try outboxStore.save(Data(), as: OutboxEntry.Key(number: 1))
        var calls = 0
        store.fault = { [unowned store] _ in
            if calls == 1 { store.entries = [:] }  // between the read of the owner and the write
            calls += 1
        }
        try outboxStore.claim(for: Identity(user: "anna"))
        precondition(store.entries.count == 2, "the store has \(store.entries)")
    }

    @Engine
    static func aFullOutboxCanBeEmptied() throws {
        let store = MemoryStore()
        let outboxStore = OutboxStore(store)
        let now = Date().milliseconds
        let entry = try OutboxEntry(JSON(text: #"{"subject":"/t/1","mid":"a","text":"note"}"#), expires: now)
        try outboxStore.save(entry.stored, as: entry.key)
        store.room = store.size
        _ = entry.attempt(sent: now)
        try outboxStore.save(entry.stored, as: entry.key)
        entry.refusal = entry.error(.forbidden, "not you")
        try outboxStore.markRefused(entry.key, as: entry.stored, orAs: entry.storedWithoutMessage)
        let found = try OutboxStore(store).loadEntries().items.values.map {
            try OutboxEntry(stored: $0, key: entry.key).refused
        }
        precondition(found.count == 1 && found[0]?.code == .forbidden && found[0]?.value == .text("note"), "\(found)")
    }
}
