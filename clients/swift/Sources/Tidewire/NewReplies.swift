import Foundation

/// A subscription to all new replies of the user. It tells which of many requests must be watched next. That only saves
/// time, so a refusal just ends it.
@Engine
final class NewReplies: Subscriber {
    private let subscription: Subscription
    private let mayHaveCome: (Subject?) -> Void

    /// `mayHaveCome` is called with the subject of each new reply, or with nil if any reply may have been missed.
    init(_ links: Links, like request: OutboxEntry, mayHaveCome: @escaping (Subject?) -> Void) {
        // The pattern has a wildcard where the subject of a reply has the message id.
        let slash = UInt8(ascii: "/")
        let segments = Array((request.reply?.text ?? "").utf8).split(separator: slash, omittingEmptySubsequences: false)
        let stem = segments.dropLast(request.mid.utf8.filter { $0 == slash }.count + 1).joined(separator: [slash])
        subscription = Subscription(links, Subject(String(decoding: Array(stem), as: UTF8.self) + "/*"))
        self.mayHaveCome = mayHaveCome
        subscription.attach(self)
    }

    func close() { subscription.detach() }

    var request: JSON.Fields { [] }

    func preparation(on link: Link) -> (@Engine () async -> Void)? { nil }

    func subbed(_ answer: Op, gap: String?) {}

    func received(_ message: Message) { mayHaveCome(Subject(message.subject)) }

    func progressed(_ op: Op) {
        if op.kind != "at" { mayHaveCome(nil) }
    }

    func broke() {}

    func offline() {}

    func delayed(by error: TidewireError) {}

    func refused(_ error: TidewireError) {}
}
