import Foundation

/// A publish in the outbox. With a ``reply`` it is a request.
@Engine
final class OutboxEntry {
    /// The times of the first and the last attempt that may have been written, in unix milliseconds by the cluster's
    /// clock. A first of 0 is unknown, and then the last is by the device's clock.
    typealias Tried = (first: Int64, last: Int64)

    /// How far a publish is.
    enum Stage {
        /// It is not in the store yet.
        case new
        case idle
        /// Its next attempt on this connection is planned.
        case waiting
        /// The time of an attempt is being stored.
        case storing
        case sent
        /// It is refused or withdrawn, which the store must learn first.
        case ending
        /// It is a request that may have been written, and waits for its reply.
        case awaitingReply
        /// Its reply is on the way to the app.
        case delivering
    }

    /// Names the entries of a publish. Keys sort in the order of the calls.
    struct Key: Hashable, Comparable, Sendable {
        /// How the names of its entries begin. If there are several, the last one counts.
        static let prefixes = ["out-", "wait-", "back-"]

        private let text: String

        init(number: Int) { text = "\(String(format: "%012ld", number))-\(randomID())" }

        init?(name: String) {
            guard let prefix = Self.prefixes.first(where: name.hasPrefix) else { return nil }
            text = String(name.dropFirst(prefix.count))
        }

        var number: Int? { Int(text.prefix(12)) }
        /// The entry while it waits.
        var out: String { "out-" + text }
        /// The entry of a request that is sent. Earlier releases do not send that again.
        var wait: String { "wait-" + text }
        /// The entry when it is refused.
        var back: String { "back-" + text }
        var names: [String] { [out, wait, back] }

        static func < (a: Key, b: Key) -> Bool { a.text < b.text }
    }

    private static let maxCount = 1000
    private static let maxBytes = 32 << 20
    private static let reserve = 72  // what an entry has besides its op, at most

    var key = Key(number: 0)
    let subject: Subject
    let mid: String
    /// From when no attempt starts, in unix milliseconds by the device's clock.
    let expires: Int64?
    var stage = Stage.new
    var refusal: TidewireError?
    /// It was found in the store, not published through this outbox.
    private(set) var isLoaded = false
    /// It was published during a pause.
    var waitsForResume = false
    /// Nobody was logged in when it was published, and there is no store whose owner would be its author.
    var isAnonymous = false
    /// Nobody waits for a publish of an earlier process.
    var done: (Result<Acked, any Error>) -> Void = { _ in }
    var tried: Tried?

    /// The subject of the reply.
    var reply: Subject?
    /// For how long the request waits for its reply, once it is sent.
    var replyMilliseconds: Int64 = 0
    /// The request is sent, and waits for its reply until then: unix milliseconds by the device's clock.
    var until: Int64?
    /// The store has it as sent, so it no longer holds up its subject.
    var isStoredAsSent = false
    /// Nothing can keep its reply from the app any more.
    var isDelivered = false
    /// Who waits for the reply. Failures go to ``done``.
    var caller: (id: UUID, give: (Message) -> Void)?

    private let op: Op
    private var triedBefore: Tried?

    init(_ json: JSON?, expires: Int64?) throws {
        guard let op = try json.map(Op.init), let subject = op.subject, let mid = op["mid"]?.string else {
            throw Malformed("a publish")
        }
        (self.op, self.subject, self.mid) = (op, subject, mid)
        self.expires = expires
    }

    /// Reads what ``stored`` has returned.
    convenience init(stored: Data, key: Key) throws {
        let all = try Op(JSON(ArraySlice(stored)))
        try self.init(all["op"], expires: all["expires"]?.integer)
        self.key = key
        stage = .idle
        isLoaded = true
        reply = all["reply"]?.string.map(Subject.init)
        replyMilliseconds = all["replyMs"]?.integer ?? 0
        until = reply == nil ? nil : all["until"]?.integer
        isStoredAsSent = until != nil
        if isStoredAsSent { stage = .awaitingReply }
        refusal = all["code"]?.string.map { error(.init(rawValue: $0), all["message"]?.string ?? $0) }
        guard let times = try all["tried"]?.elements().compactMap(\.integer) else { return }
        guard times.count == 2 else { throw Malformed("two times") }
        tried = (times[0], times[1])
    }

    /// Returns whether these are within the limits, which waiting and refused publishes each have for themselves.
    static func fit(_ entries: [OutboxEntry]) -> Bool {
        entries.count <= maxCount && entries.reduce(0) { $0 + $1.size } <= maxBytes
    }

    var size: Int { op.json.bytes.count }
    var isBetweenAttempts: Bool { stage == .idle || stage == .waiting }
    var isExpired: Bool { expires.map { $0 <= Date().milliseconds } ?? false }
    var mayBeWritten: Bool { tried != nil || until != nil }

    var pending: Pending {
        let state: Pending.State = isStoredAsSent ? .sent : .queued
        return Pending(mid: mid, subject: subject.text, value: Value(in: op), state: reply == nil ? nil : state)
    }

    /// Returns whether the time for its reply is over at a time of the device.
    func isLate(at time: Int64) -> Bool { time >= until ?? .max }

    var refused: Refused? {
        guard let refusal else { return nil }
        let headers = (try? op["headers"]?.fields())?.compactMapValues(\.string) ?? [:]
        return Refused(
            mid: mid, subject: subject.text, value: refusal.value ?? .null, headers: headers, code: refusal.code,
            message: refusal.message)
    }

    var stored: Data {
        guard let refusal else { return item([("expires", expires.map(String.init))], request: requestFields) }
        return item([("code", JSON.quote(refusal.code.rawValue)), ("message", JSON.quote(refusal.message))])
    }

    /// The refused publish in no more room than it took while it waited.
    var storedWithoutMessage: Data { item([("code", refusal.map { JSON.quote($0.code.rawValue) })]) }

    private var requestFields: JSON.Fields {
        guard let reply else { return [] }
        return [
            ("reply", JSON.quote(reply.text)), ("replyMs", "\(replyMilliseconds)"), ("until", until.map { "\($0)" }),
        ]
    }

    /// Spaces keep room for the times of attempts, or a store that is full of publishes could never send one.
    private func item(_ fields: JSON.Fields, request: JSON.Fields = []) -> Data {
        let all: JSON.Fields = [("op", op.json.text), ("tried", Self.text(tried))] + fields
        let padding = size + Self.reserve - JSON.object(all).utf8.count
        return Data(JSON.object(all + request).utf8) + Data(repeating: UInt8(ascii: " "), count: max(0, padding))
    }

    func has(_ mid: String) -> Bool { self.mid.utf8.elementsEqual(mid.utf8) }

    /// Notes an attempt and returns its op; nil if the node could not tell it from a new publish.
    ///
    /// `skew` is nil for a node of a release that does not search Kafka for earlier attempts. It remembers ids only for
    /// a short time.
    func attempt(now: Int64, skew: Int64?) -> JSON.Fields? {
        let fields = ["op", "subject", "mid", "headers", "ack", "data", "text", "b64"].map { ($0, op[$0]?.text) }
        triedBefore = tried
        guard let skew else {
            let (first, last) = tried ?? (0, now)
            tried = (first, last)
            return first == 0 && abs(now - last) < 60_000 ? fields : nil
        }
        let sent = now + skew
        let (first, last) = tried ?? (sent, sent)
        if first != 0 { tried = (min(first, sent), max(last, sent)) }
        return fields + [("sent", "\(sent)"), ("tried", Self.text(triedBefore))]
    }

    /// The latest attempt has written nothing.
    func undoAttempt() { tried = triedBefore }

    func fail(_ code: TidewireError.Code, _ message: String) { done(.failure(error(code, message))) }

    func error(_ code: TidewireError.Code, _ message: String) -> TidewireError {
        var error = TidewireError(code, message, mid: mid)
        error.subject = subject.text
        error.value = Value(in: op)
        return error
    }

    private static func text(_ tried: Tried?) -> String? { tried.map { "[\($0.first),\($0.last)]" } }
}
