import Foundation

/// What a subscription to records reports.
public struct Event: Sendable {
    public enum Kind: Sendable {
        case message(Message)
        /// The subscription has caught up.
        case live
        /// The subscription continues after a break, and nothing is missing.
        case recovered
        /// Records are lost for good. The reason is the protocol's, such as `evicted`; or `refused` if the cursor does
        /// not fit the topic any more. `since_limit`, `since_retention` and `since_unsupported` say why a subscription
        /// starts later than ``Records/since(_:)`` has asked. One that begins with `last_`, such as `last_index`,
        /// says why it starts with fewer records than its `last`.
        case gap(reason: String)
    }

    public let kind: Kind
    /// A subscription that resumes from here gets all that follows this event.
    public let cursor: Cursor

    /// The record, if this event is one.
    public var message: Message? {
        if case .message(let message) = kind { message } else { nil }
    }
}

/// Every record of a subject. Each loop has its own subscription, which ends with it.
public struct Records: AsyncSequence, Sendable {
    let client: Tidewire
    let subject: Subject
    let fields: JSON.Fields
    let history: Int
    let resume: Cursor?
    var delayed: @Sendable (TidewireError) -> Void = { _ in }
    var sinceField: String?
    var lastField: String?
    var latest = LatestLoop()

    /// Returns the records from a time on, unless they have a cursor to resume from. If the node cannot start that
    /// early, the first event is a gap.
    public func since(_ date: Date) -> Records {
        let seconds = date.timeIntervalSince1970
        var records = self
        records.sinceField = seconds > 0 ? "\(Int64((Swift.min(seconds, 1e11) * 1000).rounded()))" : "0"
        records.latest = LatestLoop()
        return records
    }

    /// The same from so many seconds before a node accepts the subscription, by the node's clock. The sign does not
    /// matter, because Foundation writes an hour ago as -3600.
    public func since(secondsAgo: TimeInterval) -> Records {
        let seconds = (Tidewire.milliseconds(abs(secondsAgo)) + 999) / 1000
        var records = self
        records.sinceField = JSON.quote("\(Swift.max(seconds, 1))s")
        records.latest = LatestLoop()
        return records
    }

    /// Returns the same records with a listener for refusals that do not end a loop, since the client asks again: too
    /// many connections, a bad token, or a permission that cannot be checked now. It must not block.
    public func onDelay(_ listener: @escaping @Sendable (TidewireError) -> Void) -> Records {
        var records = self
        records.delayed = listener
        return records
    }

    public struct AsyncIterator: AsyncIteratorProtocol {
        fileprivate let client: Tidewire  // stays open
        fileprivate let reader: Reader
        fileprivate var events: AsyncThrowingStream<Event, any Error>.Iterator
        fileprivate var last: Event?  // it takes room until the loop asks for the next

        /// Throws a ``TidewireError`` if the cluster refuses the subscription.
        public mutating func next() async throws -> Event? {
            if let last { Engine.post { [reader] in reader.taken(last) } }
            last = nil
            guard let event = try await events.next(), !Task.isCancelled else { return nil }
            last = event
            return event
        }
    }

    public func makeAsyncIterator() -> AsyncIterator {
        let (events, out) = AsyncThrowingStream.makeStream(of: Event.self)
        let reader = Reader(fields: fields, history: history, out: out)
        let id = UUID()
        // Not in the job: a stream that has ended by then would never call it.
        out.onTermination = { [client] _ in client.post { $0.readers.removeValue(forKey: id)?.close() } }
        client.post { parts in
            guard !parts.isClosed else { return out.finish() }
            parts.readers[id] = reader
            reader.onDelay = delayed
            reader.since = sinceField
            reader.last = lastField
            let subscription = Subscription(parts.links, subject)
            latest.scrollback = Scrollback(parts.links, subscription)
            reader.scrollback = latest.scrollback
            reader.start(subscription, from: resume)
            parts.links.changes.signal()
        }
        return AsyncIterator(client: client, reader: reader, events: events.makeAsyncIterator())
    }
}

/// Feeds one loop. If too much waits for that, it leaves the node, and resumes when half of it is taken.
@Engine
final class Reader: Subscriber {
    private static let maxWaiting = 8 << 20  // as `size` counts

    var onDelay: (TidewireError) -> Void = { _ in }
    /// These are the JSON texts of those fields of a `sub`.
    var since, last: String?
    var scrollback: Scrollback?

    private let fields: JSON.Fields
    private let history: Int
    private let out: AsyncThrowingStream<Event, any Error>.Continuation
    private var subscription: Subscription?  // nil when it is over
    private var waiting = 0
    private var asked: String?  // The first `subbed` must confirm this field.

    nonisolated init(fields: JSON.Fields, history: Int, out: AsyncThrowingStream<Event, any Error>.Continuation) {
        self.fields = fields
        self.history = history
        self.out = out
    }

    func start(_ subscription: Subscription, from cursor: Cursor?) {
        self.subscription = subscription
        if cursor == nil { asked = since != nil ? "since" : last != nil ? "last" : nil }
        subscription.at = cursor
        if cursor == nil && since == nil { subscription.precedeWrites() }
        subscription.attach(self)
    }

    func taken(_ event: Event) {
        waiting -= size(of: event)
        if subscription?.link == nil && waiting <= Self.maxWaiting / 2 { subscription?.attach(self) }
    }

    func close() {
        subscription?.detach()
        subscription = nil
        scrollback?.end(with: Scrollback.closed)
        out.finish()
    }

    private func size(of event: Event) -> Int { 1024 + (event.message?.op.json.bytes.count ?? 0) }

    private func emit(_ kind: Event.Kind) {
        guard let cursor = subscription?.at else { return }
        let event = Event(kind: kind, cursor: cursor)
        out.yield(event)
        waiting += size(of: event)
        if waiting > Self.maxWaiting { subscription?.detach() }
    }

    var request: JSON.Fields {
        let start: JSON.Fields = [("history", history != 0 ? "\(history)" : nil), ("since", since), ("last", last)]
        return subscription?.at == nil ? fields + start : fields
    }

    func preparation(on link: Link) -> (@Engine () async -> Void)? { nil }

    func subbed(_ answer: Op, gap: String?) {
        scrollback?.begin(at: subscription?.at, answer: answer, isRestart: gap == "refused")
        let reason = asked.flatMap { startGap($0, answer) } ?? gap
        asked = nil
        if let reason { return emit(.gap(reason: reason)) }
        if answer.flag("recovered") == true { emit(.recovered) }
    }

    private func startGap(_ field: String, _ answer: Op) -> String? {
        if let reason = answer["\(field)_limited"]?.string {
            // These reasons name the start of what the cluster serves, so nothing is lost.
            return field == "last" && ["start", "limit"].contains(reason) ? nil : "\(field)_\(reason)"
        }
        // A node ignores a time that it cannot read, and says why in a warning.
        return field == "since" && answer[field] == nil ? "since_unsupported" : nil
    }

    func received(_ message: Message) { emit(.message(message)) }

    func progressed(_ op: Op) {
        if op.kind == "live" { emit(.live) }
        if op.kind == "gap" { emit(.gap(reason: op["reason"]?.string ?? "")) }
    }

    func broke() {}

    func offline() {}

    func delayed(by error: TidewireError) { onDelay(error) }

    func refused(_ error: TidewireError) {
        out.finish(throwing: error)
        scrollback?.end(with: error)
        close()
    }
}
