// Compares the client's own JSON code with Foundation's on seeded values, and feeds its parsers damaged texts.
import Foundation

@testable import Tidewire

@main
struct Parsers: RandomNumberGenerator {
    private var state: UInt64 = 40

    mutating func next() -> UInt64 {
        state = state &* 6_364_136_223_846_793_005 &+ 1_442_695_040_888_963_407
        return state ^ state >> 32
    }

    mutating func below(_ limit: Int) -> Int { Int.random(in: 0..<limit, using: &self) }

    private mutating func string() -> String {
        let pieces = ["a", "\"", "\\", ",", ":", "{", "]", "\n", "\u{1e}", "%", "%F", "/", "é", "e\u{301}", "😀", " "]
        return (0..<below(6)).map { _ in pieces[below(pieces.count)] }.joined()
    }

    private mutating func value(depth: Int) -> Any {
        switch below(depth == 0 ? 3 : 5) {
        case 0: string()
        case 1: below(1 << 60)
        case 2: NSNull()
        case 3: (0..<below(4)).map { _ in value(depth: depth - 1) }
        default: Dictionary((0..<below(4)).map { _ in (string(), value(depth: depth - 1)) }) { $1 }
        }
    }

    static func main() async throws {
        await after(600) { fatalError("a test waits for something that does not come") }
        try await Promises.aDeadlinePassesDuringAFreezeOrASleep()
        try await Promises.loopsThatEndAtOnceLeaveNothing()
        try await Promises.anUnreadablePublishHidesNoOther()
        try await Promises.aRefusedConnectionReachesItsListeners()
        try await Promises.theClientShowsTheNodesTime()
        try await Promises.rowsAreWithheldAfterACrash()
        try await Promises.aBegunMoveKeepsItsVerdict()
        try await Promises.anotherUsersPublishIsRemoved()
        try await Promises.noPublishFailsInSilence()
        try await Promises.aLoopThatPublishesEachErrorHearsNoneOfItsOwn()
        try await Promises.theOldestRefusalIsEvicted()
        try await Stores.aFullOutboxCanBeEmptied()
        try Stores.searchesDoNotEvictADailyList()
        try await Promises.encryptedListsAreEvictedByLastUse()
        await Promises.keysWriteAtTheSameTime()
        try Stores.aNewNameOfTheOwnerHidesNoLoss()
        try Stores.aWipedStoreGetsItsOwnerBack()
        await Publishes.theWindowFollowsTheLink()
        try await Publishes.allSubjectsShareTheWindow()
        Lifecycles.randomEventsKeepTheRules()
        Lifecycles.aRollingRestartSpreadsClients()
        var random = Parsers()
        for _ in 0..<1000 { try random.round() }
        for _ in 0..<1000 { try random.keyAndToken() }
        for order in [Tidewire.Order.key, .keyDescending, .changedDescending] {
            try Stores.layersAreAlwaysRight(in: order, random: &random)
        }
        for broken in ["", "1,2", "{", "1}", "\u{feff}1"] {
            precondition((try? Value.json(Data(broken.utf8)).field()) == nil, "\(broken) would be published")
        }
        try aMessageGivesItsBytes()
    }

    private static func aMessageGivesItsBytes() throws {
        let cases: [(field: String, bytes: [UInt8]?)] = [
            (#""data":[1.0, "\n"]"#, Array(#"[1.0, "\n"]"#.utf8)), (#""data":null"#, Array("null".utf8)),
            ("\"text\":\"\u{feff}\\u0000\\n\"", [0xef, 0xbb, 0xbf, 0, 10]), (#""text":"""#, []),
            (#""b64":"AP8=""#, [0, 255]), (#""null":true"#, nil),
            ("\"data\":\t[1]\r\n", Array("\t[1]\r\n".utf8)),
        ]
        for (field, bytes) in cases {
            let message = try Message(frame: #"{"subject":"/t/1","pos":[0,1,1],"ts":1,\#(field)}"#)
            precondition(message.bytes == bytes.map { Data($0) }, "\(field) gives other bytes")
        }
    }

    private mutating func round() throws {
        let options: JSONSerialization.WritingOptions =
            below(2) == 0 ? [.prettyPrinted, .fragmentsAllowed] : .fragmentsAllowed
        let data = try JSONSerialization.data(withJSONObject: value(depth: 3), options: options)
        let subject = "/t/\(string())"
        let frame = JSON.object([
            ("data", String(decoding: data, as: UTF8.self)), ("subject", JSON.quote(subject)), ("pos", "[1, 2,3]"),
            ("ts", "4"),
        ])
        let theirs = try JSONSerialization.jsonObject(with: Data(frame.utf8)) as? [String: Any]
        let message = try Message(frame: frame)
        precondition(theirs?["subject"] as? String == subject && message.id.subject == Subject(subject), frame)
        precondition(message.value == .json(data) && message.position.seqno == 3, frame)
        let published = try JSON.object(message.value.field())
        precondition(!published.utf8.contains(10), frame)

        let query = Query(
            subject: Subject("/t/*"), filterBytes: Array(string().utf8), order: .key, limit: nil, conflate: 0)
        let row = Row(message)
        let at = try Cursor(json: JSON(text: "[[1,2,3]]"))
        let list = StoredList(rows: [row.key: row], next: nil, at: at, asOf: Date())
        var stored = Layer(id: "b", below: "a", list: list, gone: ["k31"]).encode(for: query)
        let read = try Layer.decode(stored, for: query)
        precondition(read?.list.rows.values.map(\.message) == [message] && read?.list.at == at, frame)
        precondition(ListUsage(stored: stored)?.query == query, frame)

        for _ in 0..<8 {  // only a crash fails
            stored[below(stored.count)] = Array(#""\{}[],:-9"#.utf8)[below(10)]
            let damaged = stored.prefix(below(2 * stored.count))
            _ = ListUsage(stored: damaged)?.evictionScore(isOpen: true)
            for (_, row) in (try? Layer.decode(damaged, for: query))?.list.rows ?? [:] {
                _ = (row.message.value, row.message.headers)
            }
        }
    }

    private mutating func keyAndToken() throws {
        let key = Data(string().utf8) + (0..<below(4)).map { _ in UInt8(below(256)) } + Data("/*".utf8).prefix(below(3))
        let subject = try Tidewire.subject("t", key: key)
        precondition(Tidewire.parse(subject: subject) == ("t", key) && !Subject(subject).isPattern, subject)
        _ = Tidewire.parse(subject: string())

        let sub = string()
        let payload = try JSONEncoder().encode(["sub": sub]).base64EncodedString().filter { $0 != "=" }
            .replacingOccurrences(of: "+", with: "-").replacingOccurrences(of: "/", with: "_")
        precondition(Identity(token: "a.\(payload).b").sub == Identity(sub: sub).sub, payload)
        _ = Identity(token: "a.\(payload.prefix(below(30)))\(string()).b")
    }
}
