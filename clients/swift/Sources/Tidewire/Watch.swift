import Foundation

/// A subscription to the key of one reply.
@Engine
final class Watch: Subscriber {
    private static let loginPause: TimeInterval = 5

    /// In unix milliseconds by the device's clock.
    let begun = Date().milliseconds
    /// When it was first live, by ``uptime()``.
    private(set) var firstLive: TimeInterval?

    private let links: Links
    private let subscription: Subscription
    private let seen: (Message?) -> Void
    private let unreadable: () -> Void
    private let denied: (TidewireError) -> Void
    private var lastLink: Link?
    private var reply: Message?
    private(set) var isLive = false
    private var retrying: Alarm?

    /// `seen` is called at `live` and after each later record, with the reply if there is one. `unreadable` is called
    /// if the reply may be among records that the cluster cannot read.
    init(
        _ links: Links, _ subject: Subject, seen: @escaping (Message?) -> Void,
        unreadable: @escaping () -> Void, denied: @escaping (TidewireError) -> Void
    ) {
        self.links = links
        self.seen = seen
        self.unreadable = unreadable
        self.denied = denied
        subscription = Subscription(links, subject)
        subscription.outlastsLimit = true
        attach(withFreshToken: false)
    }

    func close() {
        retrying?.cancel()
        subscription.detach()
    }

    private func attach(withFreshToken: Bool) {
        subscription.attach(self, withFreshToken: withFreshToken)
        lastLink = subscription.link
    }

    var request: JSON.Fields { [("state", "true")] }

    func preparation(on link: Link) -> (@Engine () async -> Void)? { nil }

    func subbed(_ answer: Op, gap: String?) {}

    func received(_ message: Message) {
        reply = message.isNull ? nil : message
        if isLive { seen(reply) }
    }

    func progressed(_ op: Op) {
        if op.kind == "gap" && op["reason"]?.string == "unreadable" { unreadable() }
        guard op.kind == "live" else { return }
        isLive = true
        firstLive = firstLive ?? uptime()
        seen(reply)
    }

    func broke() {
        subscription.at = nil  // one key costs less than a vector
        reply = nil
        isLive = false
    }

    func offline() {}

    func delayed(by error: TidewireError) {}

    func refused(_ error: TidewireError) {
        let needsToken = error.code == .unauthenticated && links.account.tokens.exist
        guard needsToken || lastLink?.isAuthor != true else { return denied(error) }
        links.settings.report(error)
        retrying = after(Self.loginPause) { self.attach(withFreshToken: true) }
    }
}
