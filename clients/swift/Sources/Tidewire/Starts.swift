import Foundation

/// A subscription that would miss a record which is written before a node has set its vector.
@Engine
protocol Starter: AnyObject {
    /// This is true while writes must wait for this subscription.
    var delaysWrites: Bool { get }
}

/// Keeps a write (a publish, a request or a hold's value) behind the subscriptions that the app has begun before it.
///
/// The subjects do not matter, because a mapping or a backend may turn the write into a record of any subject.
@Engine
final class Starts {
    private static let maxWait: TimeInterval = 3

    /// It must offer each waiting write to ``mustWait(after:)`` again.
    var resend: () -> Void = {}
    /// This many subscriptions have begun. A write notes the number when the app makes it.
    private(set) var count = 0

    private let link: Link  // This link carries the writes.
    private var starting: [(starter: any Starter, number: Int)] = []
    private var isAwaited = false
    // On the connection of this generation, the subscriptions up to these numbers have a timer, or have used up their
    // time.
    private var waits = (generation: 0, timed: 0, expired: 0)

    /// Nothing waits during a pause, because that has only seconds to send.
    var isPaused = false {
        didSet { wake() }
    }

    init(_ link: Link) { self.link = link }

    func add(_ starter: any Starter) {
        count += 1
        starting.append((starter, count))
    }

    func remove(_ starter: any Starter) {
        starting.removeAll { $0.starter === starter }
        wake()
    }

    /// Lets the waiting writes try again. A job of its own keeps them out of the middle of a subscription's step.
    func wake() {
        if isAwaited { Engine.post { self.resend() } }
        isAwaited = false
    }

    /// Returns whether a write that was made after so many subscriptions must not be sent yet. The link must be ready.
    func mustWait(after earlier: Int) -> Bool {
        if waits.generation != link.generation { waits = (link.generation, 0, 0) }
        let isDelayed = starting.contains {
            $0.number > waits.expired && $0.number <= earlier && $0.starter.delaysWrites
        }
        guard isDelayed, !isPaused else { return false }
        isAwaited = true
        if earlier > waits.timed { limitWait(upTo: count) }
        return true
    }

    private func limitWait(upTo last: Int) {
        waits.timed = last
        link.later(Self.maxWait) { [self] in
            waits.expired = max(waits.expired, last)
            wake()
        }
    }
}
