import Foundation

/// What a subscription asks and tells the list or the records that own it.
@Engine
protocol Subscriber: AnyObject {
    /// The fields of the next `sub`, except subject and vector.
    var request: JSON.Fields { get }

    /// Returns work to do before a `sub` without a vector, if there is any. It may set the vector.
    func preparation(on link: Link) -> (@Engine () async -> Void)?

    /// The node has accepted the `sub`. `gap` says why it does not continue from the vector.
    func subbed(_ answer: Op, gap: String?)

    func received(_ message: Message)

    /// `live`, `at` or `gap` has moved the vector.
    func progressed(_ op: Op)

    /// Nothing comes until the next ``subbed(_:gap:)``.
    func broke()

    /// The client is paused, or an attempt to connect has failed.
    func offline()

    /// The cluster refuses the subscription or its connection for now. It is asked again.
    func delayed(by error: TidewireError)

    /// The cluster has refused or ended the subscription, which is detached now.
    func refused(_ error: TidewireError)

    /// ``Subscription/staleSince`` may have changed.
    func freshnessChanged()
}

extension Subscriber {
    func freshnessChanged() {}
}

/// A `sub` that is sent on each connection, and its vector.
@Engine
final class Subscription: Rider, Starter {
    let subject: Subject
    /// Everything up to here has arrived. Nil: the next `sub` starts anew.
    var at: Cursor?
    /// It asks again after any `limit`, also after that of a session, which has no `retry_ms`.
    var outlastsLimit = false
    /// Nil while it is detached.
    private(set) var link: Link?

    private let links: Links
    private var owner: (any Subscriber)?  // while it is attached
    private var preparing: Task<Void, Never>?
    private var id: Int?  // of the `sub` that counts
    private var isAccepted = false  // until then, what comes for the subject belongs to an earlier `sub`
    private var awaitsToken = false
    private var callsAtRefusal = 0  // Only a later call of the token function gives a fresh token.
    private var wasRefused = false  // the node did not take the vector
    private var isPutOff = false  // A node has refused the subscription or its connection since the last `sub`.
    private var reportedStale: Date?  // The node has reported this time for the current `sub`.

    /// What has arrived may lack the changes after this time. It is nil while the subscription is fresh.
    var staleSince: Date? { [reportedStale, link?.lateness?.since].compactMap { $0 }.min() }

    /// It is not enough that the `sub` is sent first: if its answer is lost, the next one starts later.
    var delaysWrites: Bool { !isPutOff && link?.isRefused != true }

    init(_ links: Links, _ subject: Subject) {
        self.links = links
        self.subject = subject
    }

    /// Makes the writes that follow wait until the subscription has its start.
    func precedeWrites() { links.starts.add(self) }

    private func note(isPutOff: Bool) {
        self.isPutOff = isPutOff
        links.starts.wake()
    }

    func attach(_ owner: any Subscriber, withFreshToken: Bool = false) {
        let link = links.take(for: subject)
        self.owner = owner
        self.link = link
        awaitsToken = withFreshToken
        link.add(self, tokenSince: withFreshToken ? callsAtRefusal : nil)
        guard withFreshToken else { return }
        link.renew(since: callsAtRefusal) { [self] in
            awaitsToken = false
            opened()
        }
    }

    func warn(_ text: String) { links.settings.warnings.add(text, about: subject) }

    func detach() {
        guard let link else { return }
        unsubscribe()
        (self.link, owner) = (nil, nil)
        links.starts.remove(self)
        links.leave(link, self)
    }

    /// Subscribes again on the same connection.
    func restart() {
        unsubscribe()
        opened()
    }

    private func unsubscribe() {
        if id != nil { link?.ask([("op", #""unsub""#), ("subject", JSON.quote(subject.text))]) { _ in } }
        broke(closeCode: nil)
    }

    func offline(refusal: TidewireError?) {
        // If the connection of the writes is refused, they lose nothing by waiting.
        if refusal != nil && link !== links.first { note(isPutOff: true) }
        if let refusal { owner?.delayed(by: refusal) }
        owner?.offline()
    }

    func opened() {
        guard let link, link.isReady, id == nil, preparing == nil, !awaitsToken else { return }
        guard at == nil, !wasRefused, let prepare = owner?.preparation(on: link) else { return subscribe(on: link) }
        preparing = link.run { [self] in
            await prepare()
            guard !Task.isCancelled else { return }
            preparing = nil
            subscribe(on: link)
        }
    }

    private func subscribe(on link: Link) {
        note(isPutOff: false)
        let request = owner?.request ?? []
        let op = [("op", #""sub""#), ("subject", JSON.quote(subject.text)), ("resume", at?.description)] + request
        id = link.ask(op) { [self] answer in
            guard link === self.link, answer["id"]?.integer == id.map(Int64.init) else { return }
            guard answer.kind == "subbed" else { return failed(answer) }
            at = try Cursor(json: answer["at"])
            let gap = wasRefused ? "refused" : answer.flag("recovered") == false ? answer["gap"]?.string ?? "" : nil
            (isAccepted, wasRefused) = (true, false)
            reportedStale = nil
            links.starts.remove(self)
            owner?.subbed(answer, gap: gap)
        }
    }

    private func failed(_ answer: Op) {
        id = nil
        // A token that was good has just expired, and the next connection gets a fresh one.
        let isExpired = answer.error.code == .unauthenticated && link?.hasToken == true
        let isLimit = answer.error.code == .limit
        var wait = answer.retryAfter
        if isExpired || (wait == nil && isLimit && outlastsLimit) { wait = 5 }
        if let wait {
            putOff(for: wait, answer.error)
        } else if answer.error.code == .badRequest && at != nil {
            at = nil  // the topic was created again with fewer partitions
            wasRefused = true
            opened()
        } else {
            end(answer.error)
        }
        if isLimit { links.limited(subject, wait != nil) }
    }

    private func putOff(for wait: TimeInterval, _ error: TidewireError) {
        note(isPutOff: true)
        links.settings.report(error)
        owner?.delayed(by: error)
        link?.later(wait) { self.opened() }
    }

    private func end(_ error: TidewireError) {
        let owner = owner
        callsAtRefusal = links.account.tokens.calls
        detach()
        owner?.refused(error)
    }

    func broke(closeCode: Int?) {
        preparing?.cancel()
        (preparing, id, isAccepted) = (nil, nil, false)
        awaitsToken = false
        owner?.broke()
    }

    func latenessChanged() { owner?.freshnessChanged() }

    func heard(_ op: Op) throws {
        guard isAccepted, let named = op.subject else { return }
        switch op.kind {
        case "msg" where subject.covers(named):
            let message = try Message(op)
            guard at?.has(message.position) == false else { return }
            at?.put(message.position)
            owner?.received(message)
        case "live" where named == subject, "at" where named == subject, "gap" where named == subject:
            try at?.move(by: op)
            owner?.progressed(op)
        case "stale" where named == subject, "fresh" where named == subject:
            reportedStale = op.kind == "stale" ? Date(ago: op.interval("behind_ms") ?? 0) : nil
            owner?.freshnessChanged()
        case "unsubbed" where named == subject:
            broke(closeCode: nil)
            let reason = op["reason"]?.string ?? ""
            let error = TidewireError(.init(rawValue: reason), "the node has ended the subscription to \(subject.text)")
            if let wait = op.retryAfter { return putOff(for: wait, TidewireError(.unavailable, error.message)) }
            if reason == "state" { opened() } else { end(error) }
        default: break
        }
    }
}
