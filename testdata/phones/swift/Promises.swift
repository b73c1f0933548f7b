// What no driver can show. Nothing here uses the network.
import Foundation

@testable import Tidewire

/// It has two publishes, and cannot read the first.
private struct DamagedStore: Store {
    func names() -> [String] { ["out-000000000001-a", "out-000000000002-b"] }

    func read(_ name: String) throws -> Data? {
        guard names().contains(name) else { return nil }
        if name.hasSuffix("a") { throw POSIXError(.EIO) }
        return Data(#"{"op":{"op":"pub","subject":"/chat","mid":"b"}}"#.utf8)
    }

    func write(_ data: Data, to name: String) {}

    func delete(_ name: String) {}
}

private struct NoNetwork: Transport {
    func connect(to url: URL, subprotocol: String) -> any TextSocket { fatalError("a paused client connects") }

    func get(_ url: URL, headers: [String: String]) -> HTTPAnswer { fatalError("a paused client asks") }
}

/// A node that has too many connections.
private struct Crowded: Transport, TextSocket {
    var closeCode: Int? { nil }

    func connect(to url: URL, subprotocol: String) -> any TextSocket { self }

    func get(_ url: URL, headers: [String: String]) -> HTTPAnswer { fatalError("a refused client asks") }

    func receive() throws -> String { throw TidewireError(handshakeStatus: 429) ?? CancellationError() }

    func send(_ frame: String) {}

    func close() {}
}

/// A node whose clock is an hour ahead, and that says nothing after its `welcome`.
private actor Ahead: Transport, TextSocket {
    private var hasGreeted = false

    nonisolated var closeCode: Int? { nil }

    nonisolated func connect(to url: URL, subprotocol: String) -> any TextSocket { self }

    func get(_ url: URL, headers: [String: String]) throws -> HTTPAnswer { throw CancellationError() }

    func receive() async throws -> String {
        if hasGreeted { try await Task.sleep(nanoseconds: 600_000_000_000) }
        hasGreeted = true
        let now = Date().milliseconds + 3_600_000
        return #"{"op":"welcome","version":1,"heartbeat_ms":25000,"max_frame_bytes":1000,"now":\#(now)}"#
    }

    func send(_ frame: String) {}

    nonisolated func close() {}
}

/// The client's jobs run only while these functions wait.
@Engine
enum Promises {
    private static func paused(store: (any Store)? = nil) throws -> Tidewire {
        let client = try Tidewire(["ws://127.0.0.1/ws"], store: store, transport: NoNetwork())
        client.parts.links.pause()
        return client
    }

    /// A view may disappear before the engine has started its loop. The subscription then stayed for ever.
    static func loopsThatEndAtOnceLeaveNothing() async throws {
        let client = try paused()
        _ = client.list("/orders/*").makeAsyncIterator()
        _ = client.records("/chat/*").makeAsyncIterator()
        for _ in 0..<2 { await client.pause().value }  // the second one follows the store's answer
        precondition(client.parts.links.first.riders.isEmpty, "\(client.parts.links.first.riders) are left")
    }

    static func aDeadlinePassesDuringAFreezeOrASleep() async throws {
        let frozen = Lateness(clock: { .distantPast }, changed: {})
        try frozen.heartbeat(Op(JSON(text: #"{"op":"hb","elapsed_ms":3600000,"timeout_ms":20}"#)))
        usleep(30_000)
        frozen.check()
        precondition(frozen.since != nil, "the connection is not late after a freeze")

        var slept: TimeInterval = 0
        let asleep = Lateness(clock: { Date() + slept }, changed: {})
        try asleep.heartbeat(Op(JSON(text: #"{"op":"hb","elapsed_ms":3600000,"timeout_ms":600000}"#)))
        precondition(asleep.since == nil, "the connection is late before the sleep")
        slept = 3600
        for _ in 0..<1000 where asleep.since == nil { await delay(0.01) }
        precondition(asleep.since != nil, "the connection is not late after a sleep")
    }

    static func aRefusedConnectionReachesItsListeners() async throws {
        let client = try Tidewire(["ws://127.0.0.1/ws"], transport: Crowded(), maxBackoff: 0.01)
        let (delays, out) = AsyncStream.makeStream(of: TidewireError.self)
        let loop = client.records("/chat/*").onDelay { out.yield($0) }.makeAsyncIterator()
        for await snapshot in client.list("/chat/*") where snapshot.error?.code == .limit { break }
        for await error in delays.prefix(2) { precondition(error.code == .limit, "it hears \(error)") }
        withExtendedLifetime(loop) { precondition(client.parts.readers.count == 1, "the loop has ended") }
        await client.close()
    }

    static func theClientShowsTheNodesTime() async throws {
        let client = try Tidewire(["ws://127.0.0.1/ws"], transport: Ahead())
        precondition(client.nodeTime == nil, "it has a time before a connection")
        client.enqueue("/chat", value: .text("a"))
        while client.nodeTime == nil { await delay(0.01) }
        let ahead = client.nodeTime?.timeIntervalSinceNow ?? 0
        precondition(abs(ahead - 3600) < 60, "the node's time is \(ahead) s ahead")
        await client.close()
    }

    static func rowsAreWithheldAfterACrash() async throws {
        let store = MemoryStore()
        let row = Row(try Message(frame: #"{"subject":"/t/1","pos":[0,1,1],"ts":1,"data":1}"#))
        try ListCache(store).save(Stores.list([row.key: row]), changed: nil, of: Stores.query(), by: UUID())
        // A client that is offline shows withheld rows in its second snapshot.
        for (survives, expected) in [(false, [1]), (true, [0, 1]), (true, [1])] {
            let client = try paused(store: store)
            let feed = Feed(client.parts.links, client.parts.userStore, Stores.query())
            var counts: [Int] = []
            var atCrash: [String: Data] = [:]
            await withCheckedContinuation { shown in
                feed.listeners[UUID()] = { snapshot in
                    counts.append(snapshot?.records.count ?? 0)
                    guard counts.last == 1 else { return }
                    atCrash = store.entries
                    feed.listeners = [:]
                    shown.resume()
                }
            }
            precondition(counts == expected, "the snapshots have \(counts) rows, not \(expected)")
            feed.checkpoint()
            feed.close()
            await client.close()
            if !survives { store.entries = atCrash }
        }
    }

    /// Ben publishes into Anna's store before a node has said whom his token names. That was later written as Anna's.
    static func anotherUsersPublishIsRemoved() async throws {
        let store = MemoryStore()
        let part = StorePart(store, key: "anna")
        try part.write(Data(#"{"op":{"op":"pub","subject":"/chat","mid":"a"}}"#.utf8), to: "out-000000000001-a")
        try OutboxStore(part).claim(for: Identity(user: "anna"))
        let before = store.entries
        let client = try Tidewire(["ws://127.0.0.1/ws"], store: store, storeKey: "anna", transport: NoNetwork()) { "t" }
        client.parts.links.pause()
        let answer = client.enqueue("/chat", value: .text("by Ben"))
        for await pending in client.pending where pending.count == 2 { break }
        client.parts.account.authenticated("t", answer: try Op(JSON(ArraySlice(#"{"user":"ben"}"#.utf8))))
        let error = await answer.result.failure as? TidewireError
        await client.close()
        precondition(error?.code == .otherUser && error?.value == .text("by Ben"), "it is not refused with its content")
        precondition(store.entries == before, "the store has \(store.entries)")
    }

    /// A marker of 0.12.0 has only the key's tag.
    static func aBegunMoveKeepsItsVerdict() async throws {
        let cases: [(verdict: String, owner: String?, code: TidewireError.Code?)] = [
            ("", "anna", nil), ("", nil, .otherUser), (" outdated", "anna", .expired),
        ]
        for (verdict, owner, code) in cases {
            let store = MemoryStore()
            let part = StorePart(store, key: "anna")
            if let owner { try OutboxStore(part).claim(for: Identity(user: owner)) }
            store.entries["moving"] = Data((part.tag + verdict).utf8)
            store.entries["out-000000000001-a"] = Data(#"{"op":{"subject":"/t/1","mid":"a","text":"draft"}}"#.utf8)
            let client = try Tidewire(["ws://127.0.0.1/ws"], store: store, storeKey: "anna", transport: NoNetwork())
            client.parts.links.pause()
            for await _ in client.pending.prefix(1) {}
            let (pending, refused) = (client.parts.outbox.pending, client.parts.outbox.refused)
            precondition(pending.map(\.value) + refused.map(\.value) == [.text("draft")], "\(pending), \(refused)")
            precondition(refused.first?.code == code, "the marker '\(verdict)' gives \(refused)")
            await client.close()
            precondition(store.entries.keys.allSatisfy { $0.hasPrefix(part.tag) }, "\(store.entries.keys) are left")
        }
    }

    static func keysWriteAtTheSameTime() {
        let folder = FileManager.default.temporaryDirectory.appendingPathComponent(UUID().uuidString)
        defer { try? FileManager.default.removeItem(at: folder) }
        DispatchQueue.concurrentPerform(iterations: 2) { number in
            let part = StorePart(FileStore(folder), key: "\(number)")
            let data = Data(repeating: UInt8(number), count: 40_000)
            for _ in 0..<50 {
                precondition((try? part.write(data, to: "meta")) != nil, "a write has failed")
                precondition((try? part.read("meta")) == data, "a key does not read what it has written")
            }
        }
    }

    /// An app's own store may pass its calls on to a `FileStore`, and rely on that to make room.
    static func encryptedListsAreEvictedByLastUse() throws {
        let files = FileManager.default
        let folder = files.temporaryDirectory.appendingPathComponent(UUID().uuidString)
        defer { try? files.removeItem(at: folder) }
        let store = FileStore(folder, maxBytes: 25)
        for number in 0..<9 {
            _ = try store.read("list-0")
            try store.write(Data(count: 10), to: "list-\(number)")
            let longAgo = Date(timeIntervalSince1970: 1e6)
            try files.setAttributes([.modificationDate: longAgo], ofItemAtPath: "\(folder.path)/list-\(number)")
        }
        let names = try store.names().sorted()
        precondition(names == ["list-0", "list-8"], "the store has \(names)")
    }

    static func noPublishFailsInSilence() async throws {
        for store in [nil, MemoryStore()] {
            let client = try paused(store: store)
            let notJSON = Value.json(Data("{".utf8))
            client.enqueue("/t/1", value: notJSON, options: PublishOptions(mid: "malformed"))
            for mid in ["withdrawn", "waiting"] { client.enqueue("/t/1", value: .text(mid), options: .init(mid: mid)) }
            for await pending in client.pending where pending.count == 2 { break }
            _ = await client.withdraw("withdrawn")
            try await client.logout()
            _ = await client.enqueue("/t/1", value: .text("late")).result
            var values: [Value?] = []
            for await error in client.errors { values.append(error.value) }
            let unstored: [Value] = store == nil ? [.text("waiting")] : []
            precondition(values == [notJSON] + unstored + [.text("late")], "it reports \(values)")
        }
    }

    static func aLoopThatPublishesEachErrorHearsNoneOfItsOwn() async throws {
        let client = try paused()
        for _ in 0..<1000 { client.enqueue("/t/1", value: .text("waiting")) }
        client.enqueue("/t/1", value: .text("lost"), options: PublishOptions(mid: "first"))
        var mids: [String?] = []
        for await error in client.errors {
            mids.append(error.mid)
            if mids.count == 2 { break }
            _ = await client.enqueue("/t/log", value: .text(error.message)).result
            // The losses of other tasks are still reported meanwhile.
            Task { _ = try? await client.publish("/t/1", value: .text("lost"), options: PublishOptions(mid: "second")) }
        }
        precondition(mids == ["first", "second"], "it reports \(mids)")
        await client.close()
    }

    /// Released apps never dismiss.
    static func theOldestRefusalIsEvicted() async throws {
        let (errors, out) = AsyncStream.makeStream(of: TidewireError.self)
        let refusals = Refusals(UserStore(nil) { out.yield($0) })
        for number in 0...1000 {
            let entry = #"{"op":{"subject":"/t","mid":"\#(number)","text":"note"},"code":"forbidden"}"#
            refusals.add(try OutboxEntry(stored: Data(entry.utf8), key: OutboxEntry.Key(number: number)))
        }
        out.finish()
        var dropped: [TidewireError] = []
        for await error in errors { dropped.append(error) }
        precondition(dropped.map(\.mid) == ["0"] && dropped[0].value == .text("note"), "it reports \(dropped)")
        precondition(refusals.all.map(\.mid) == (1...1000).map(String.init), "others are missing")
    }

    static func anUnreadablePublishHidesNoOther() async throws {
        let client = try paused(store: DamagedStore())
        var pending = client.pending.makeAsyncIterator()
        let mids = await pending.next()?.map(\.mid)
        precondition(mids == ["b"], "the outbox has \(mids ?? [])")
        await client.close()
        var codes: [TidewireError.Code] = []
        for await error in client.errors { codes.append(error.code) }
        precondition(codes == [.storage], "it reports \(codes)")
    }
}
