import Foundation

/// A subscription that would miss a record which is written before a node has set its vector.
@Engine
protocol Starter: AnyObject {
    /// This is true while writes must wait for this subscription.
    var delaysWrites: Bool { get }
}

/// A write waits for the subscriptions up to the number `mark`, until the client has been connected for `until` seconds.
struct Wait {
    let mark: Int
    let until: TimeInterval
}

/// Keeps a write (a publish, a request or a hold's value) behind the subscriptions that the app has begun before it.
///
/// The subjects do not matter, because a mapping or a backend may turn the write into a record of any subject. A
/// subscription takes the deadline of the first write after it, so one that never starts delays writes only once.
@Engine
final class Starts {
    private static let maxWait: TimeInterval = 3

    /// It must offer each waiting write to ``mustWait(_:)`` again.
    var resend: () -> Void = {}

    private let link: Link  // This link carries the writes.
    private var starting: [(starter: any Starter, mark: Int, until: TimeInterval?)] = []
    private var count = 0
    private var isAwaited = false
    private var timer: (generation: Int, until: TimeInterval)?

    /// Nothing waits during a pause or a close, because those have only seconds to send.
    var isEnding = false {
        didSet { wake() }
    }

    init(_ link: Link) { self.link = link }

    func add(_ starter: any Starter) {
        count += 1
        starting.append((starter, count, nil))
    }

    func remove(_ starter: any Starter) {
        starting.removeAll { $0.starter === starter }
        wake()
    }

    /// Returns the wait of a write that the app makes now. It keeps the deadline of a write that it replaces.
    func newWait(replacing earlier: Wait? = nil) -> Wait {
        let until = link.connectedTime + Self.maxWait
        starting = starting.map { ($0.starter, $0.mark, $0.until ?? until) }
        return Wait(mark: count, until: earlier?.until ?? until)
    }

    /// Lets the waiting writes try again. A job of its own keeps them out of the middle of a subscription's step.
    func wake() {
        if isAwaited { Engine.post { self.resend() } }
        isAwaited = false
    }

    /// Returns whether a write must not be sent yet. The link must be ready.
    func mustWait(_ wait: Wait?) -> Bool {
        guard let wait, !isEnding else { return false }
        for start in starting where start.mark <= wait.mark && start.starter.delaysWrites {
            let until = min(start.until ?? 0, wait.until)
            guard until > link.connectedTime else { continue }
            wake(by: until)
            return true
        }
        return false
    }

    private func wake(by until: TimeInterval) {
        isAwaited = true
        if let timer, timer.generation == link.generation, timer.until <= until { return }
        timer = (link.generation, until)
        link.later(until - link.connectedTime) { [self] in
            timer = nil
            wake()
        }
    }
}
