import Foundation

/// An outbox entry is one publish, with its attempts and its state. With a ``reply`` it is a request.
@Engine
final class OutboxEntry {
    /// These are the send times of the first and the last attempt that may have been written, in unix milliseconds by
    /// the cluster's clock. If the first is 0, it is unknown, and the last is by the device's clock.
    typealias Tried = (first: Int64, last: Int64)

    /// An entry is in one of these stages.
    enum Stage {
        /// The entry is not stored yet.
        case new
        case idle
        /// The next attempt on this connection is scheduled.
        case waiting
        /// The time of an attempt is being stored.
        case storing
        case sent
        /// The entry is ending. A refusal or a withdrawal must be stored before the app learns of it.
        case ending
        /// The entry is a request that may have been written, and waits for its reply.
        case awaitingReply
        /// The reply is on its way to the app.
        case delivering
    }

    /// A key names the items of an entry in the store. Keys sort in the order of the calls.
    struct Key: Hashable, Comparable, Sendable {
        /// The name of an entry's item starts with one of these prefixes. If an entry has several items, the later
        /// prefix wins.
        static let prefixes = ["out-", "wait-", "back-"]

        private let text: String

        init(number: Int) { text = "\(String(format: "%012ld", number))-\(randomID())" }

        init?(name: String) {
            guard let prefix = Self.prefixes.first(where: name.hasPrefix) else { return nil }
            text = String(name.dropFirst(prefix.count))
        }

        var number: Int? { Int(text.prefix(12)) }
        /// The entry is stored under this name while it waits to be sent.
        var out: String { "out-" + text }
        /// A request that has been sent is stored under this name, which earlier releases ignore.
        var wait: String { "wait-" + text }
        /// A refused entry is stored under this name.
        var back: String { "back-" + text }
        var names: [String] { [out, wait, back] }

        static func < (a: Key, b: Key) -> Bool { a.text < b.text }
    }

    private static let maxCount = 1000
    static let maxBytes = 32 << 20
    private static let reserve = 72  // An item is padded to the size of its op plus this many bytes.

    var key = Key(number: 0)
    let subject: Subject
    let mid: String
    /// No attempt starts from this time on, in unix milliseconds by the device's clock.
    let expires: Int64?
    var stage = Stage.new
    var refusal: TidewireError?
    /// The entry was loaded from the store, and not published through this outbox.
    private(set) var isLoaded = false
    /// The publish was made while the client was paused.
    var waitsForResume = false
    /// The publish waits for these subscriptions. One from the store waits for none.
    var wait: Wait?
    /// The publish has no author: nobody was logged in when it was made, and there is no store that has an owner.
    var isAnonymous = false
    /// It receives the result. The default does nothing, because a publish from an earlier process has no caller.
    var done: (Result<Acked, any Error>) -> Void = { _ in }
    var tried: Tried?
    /// The latest attempt has this id on its connection.
    var opID = 0
    /// A loop over the client's errors has made the publish in answer to a failed one, so its loss is not reported.
    var isFromErrorLoop = false

    /// The reply to the request will have this subject.
    var reply: Subject?
    /// The request waits this long for its reply once it has been sent. It is 0 for one that is no longer sent and was
    /// never acknowledged, which gets one check for its reply.
    var replyMilliseconds: Int64 = 0
    /// The request waits for the earlier one with this message id.
    var earlierMid: String?
    /// A request with ``earlierMid`` has been retried this often after `forbidden`.
    var forbiddenRetries = 0
    /// The reply has been seen. The request may still wait for a listener.
    var isAnswered = false
    /// The reply may have come since the last watch began, or there was none yet.
    var isUrgent = true
    /// When the limit of subscriptions first kept this request from being sent, by ``uptime()``.
    var limitedSince: TimeInterval?
    /// If this is set, the request has been sent, and waits for its reply until this time, in unix milliseconds by the
    /// device's clock.
    var until: Int64?
    /// The request is stored as sent, so it no longer blocks later publishes to its subject.
    var isStoredAsSent = false
    /// The app is certain to receive the reply.
    var isDelivered = false
    /// This caller waits for the reply. Failures go to ``done``.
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

    /// Parses the result of ``stored``.
    convenience init(stored: Data, key: Key) throws {
        let all = try Op(JSON(ArraySlice(stored)))
        try self.init(all["op"], expires: all["expires"]?.integer)
        self.key = key
        stage = .idle
        isLoaded = true
        reply = all["reply"]?.string.map(Subject.init)
        replyMilliseconds = all["replyMs"]?.integer ?? 0
        earlierMid = all["after"]?.string
        until = reply == nil ? nil : all["until"]?.integer
        isStoredAsSent = until != nil
        if isStoredAsSent { stage = .awaitingReply }
        refusal = all["code"]?.string.map { error(.init(rawValue: $0), all["message"]?.string ?? $0) }
        guard let times = try all["tried"]?.elements().compactMap(\.integer) else { return }
        guard times.count == 2 else { throw Malformed("two times") }
        tried = (times[0], times[1])
    }

    /// Returns whether these entries are within the limits. Waiting and refused entries are limited separately.
    static func fit(_ entries: [OutboxEntry]) -> Bool {
        entries.count <= maxCount && entries.reduce(0) { $0 + $1.size } <= maxBytes
    }

    var size: Int { op.json.bytes.count }
    /// A later publish of its subject was sent before the answer, so this one is not retried.
    var isOvertaken = false

    var isBetweenAttempts: Bool { stage == .idle || stage == .waiting }
    /// An attempt is unanswered, or will be sent as soon as its time is stored.
    var isInFlight: Bool { stage == .storing || stage == .sent }
    var isExpired: Bool { expires.map { $0 <= Date().milliseconds } ?? false }
    var mayBeWritten: Bool { tried != nil || until != nil }

    var pending: Pending {
        let state: Pending.State = isStoredAsSent && replyMilliseconds != 0 ? .sent : .queued
        return Pending(mid: mid, subject: subject.text, value: Value(in: op), state: reply == nil ? nil : state)
    }

    /// Returns whether the deadline for the reply has passed at `time`, which is by the device's clock.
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

    /// This form of a refused entry omits the message, so that it fits into the space that the waiting entry took.
    var storedWithoutMessage: Data { item([("code", refusal.map { JSON.quote($0.code.rawValue) })]) }

    private var requestFields: JSON.Fields {
        guard let reply else { return [] }
        return [
            ("reply", JSON.quote(reply.text)), ("replyMs", "\(replyMilliseconds)"), ("until", until.map { "\($0)" }),
            ("after", earlierMid.map { JSON.quote($0) }),
        ]
    }

    /// The item is padded with spaces, so that attempts can be recorded without growing it. Otherwise a store that is
    /// full of publishes could never send one.
    private func item(_ fields: JSON.Fields, request: JSON.Fields = []) -> Data {
        let all: JSON.Fields = [("op", op.json.text), ("tried", Self.text(tried))] + fields
        let padding = size + Self.reserve - JSON.object(all).utf8.count
        return Data(JSON.object(all + request).utf8) + Data(repeating: UInt8(ascii: " "), count: max(0, padding))
    }

    func has(_ mid: String) -> Bool { self.mid.utf8.elementsEqual(mid.utf8) }

    /// Records an attempt and returns the op to send. `sent` is its time by the cluster's clock.
    func attempt(sent: Int64) -> JSON.Fields {
        let fields = ["op", "subject", "mid", "headers", "ack", "data", "text", "b64"].map { ($0, op[$0]?.text) }
        triedBefore = tried
        let (first, last) = tried ?? (sent, sent)
        if first != 0 { tried = (min(first, sent), max(last, sent)) }
        return fields + [("sent", "\(sent)"), ("tried", Self.text(triedBefore))]
    }

    /// Removes the latest attempt from ``tried``, because it is known to have written nothing.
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
